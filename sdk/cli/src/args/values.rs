//! Values and options that several commands share.

use std::fmt;
use std::str::FromStr;

use clap::builder::ValueParser;
use clap::{Arg, Args};
use kenger_types::{Host, Invalid, Port, Revision, ServiceVersion, parse};

/// The comma-separated items of one argument. The alias keeps clap from treating them as separate values.
pub(crate) type List<T> = Vec<T>;

#[derive(Debug, Args)]
pub(crate) struct Condition {
    /// Fail unless this is the current revision (column REVISION of `-o wide`, mod_revision in JSON)
    #[arg(long, value_name = "REVISION")]
    pub(crate) if_revision: Option<Revision>,
}

#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct WaitOption {
    /// Wait until every gateway has applied the change, up to --timeout; exits with code 75 if one has not
    #[arg(long)]
    pub(crate) wait: bool,
}

/// The flag of a change that no hazard stops.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct DryRun {
    /// Show the errors, hazards and remarks, and exit as the change would, but change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// The flags of a change that can have hazards.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct ChangeFlags {
    #[command(flatten)]
    pub(crate) dry_run: DryRun,
    /// Confirm all hazards of the change without asking
    #[arg(short, long)]
    pub(crate) yes: bool,
}

impl From<DryRun> for ChangeFlags {
    fn from(dry_run: DryRun) -> Self {
        Self { dry_run, yes: false }
    }
}

#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct ForceConflicts {
    /// Also undo what was changed by other means since the file was exported or last applied
    #[arg(long)]
    pub(crate) force_conflicts: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Stale {
    /// Accept stale data; works without a leader
    #[arg(long)]
    pub(crate) stale: bool,
}

/// The attribute `#[arg(switch = PARSER)]`: `--flag` is short for `--flag=true`.
pub(crate) trait Switch {
    fn switch(self, parser: impl Into<ValueParser>) -> Self;
}

impl Switch for Arg {
    fn switch(self, parser: impl Into<ValueParser>) -> Self {
        self.value_name("BOOL")
            .value_parser(parser.into())
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
    }
}

/// Reads a version as tables show it: `(none)` stands for nodes without one.
pub(crate) fn version(text: &str) -> Result<ServiceVersion, Invalid> {
    ServiceVersion::from_label(text)
}

/// The address of a node: `HOST:PORT`, with an IPv6 address in brackets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) host: Host,
    pub(crate) port: Port,
}

impl FromStr for Address {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let (host, port) = parse::host_port(text)
            .map_err(|error| Invalid(format!("{error}; write 192.0.2.17:8080 or [fd00::7]:8080")))?;
        Ok(Self { host, port })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.host.authority(self.port))
    }
}

/// A value, or the word `default` to remove it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OrDefault<T> {
    Value(T),
    Default,
}

impl<T> OrDefault<T> {
    pub(crate) fn parse_with(text: &str, parse: fn(&str) -> Result<T, Invalid>) -> Result<Self, Invalid> {
        if parse::is_keyword(text, "default") {
            return Ok(OrDefault::Default);
        }
        parse(text).map(OrDefault::Value).map_err(|Invalid(why)| {
            let means_removal =
                ["", "none", "null", "off", "unset"].iter().any(|word| parse::is_keyword(text, word));
            Invalid(if means_removal { format!("{why}; to remove the setting, pass `default`") } else { why })
        })
    }

    pub(crate) fn value(self) -> Option<T> {
        match self {
            OrDefault::Value(value) => Some(value),
            OrDefault::Default => None,
        }
    }
}

impl<T: FromStr<Err = Invalid>> FromStr for OrDefault<T> {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        Self::parse_with(text, str::parse)
    }
}

/// Returns the parser of an option that is off by default.
pub(super) fn or_off<T>(
    parse: fn(&str) -> Result<T, Invalid>,
) -> impl Fn(&str) -> Result<OrDefault<T>, Invalid> + Clone {
    move |text| {
        if parse::is_keyword(text, "off") {
            Ok(OrDefault::Default)
        } else {
            OrDefault::parse_with(text, parse)
        }
    }
}

/// Reads one value of a repeatable flag, which may contain commas, or the word `none`.
pub(super) fn one_or_none<T: FromStr<Err = Invalid>>(text: &str) -> Result<List<T>, Invalid> {
    if parse::is_keyword(text, "none") { Ok(Vec::new()) } else { Ok(vec![text.parse()?]) }
}

#[cfg(test)]
mod tests {
    use kenger_types::Weight;

    use super::*;

    #[test]
    fn an_address_is_a_host_and_a_port() {
        for text in ["192.0.2.17:8080", "[fd00::7]:8080", "web-1.example:1"] {
            assert_eq!(text.parse::<Address>().unwrap().to_string(), text);
        }
        for (text, why) in [
            ("192.0.2.17", "port is missing"),
            ("fd00::7:8080", "brackets"),
            ("[192.0.2.17]:8080", "brackets"),
            ("192.0.2.17:0", "port"),
            ("bad host:80", "host name"),
        ] {
            let Invalid(message) = text.parse::<Address>().unwrap_err();
            assert!(message.contains(why), "{text}: {message}");
        }
    }

    #[test]
    fn the_word_default_means_no_value() {
        assert_eq!("default".parse(), Ok(OrDefault::<Weight>::Default));
        assert_eq!("0".parse(), Ok(OrDefault::Value(Weight::ZERO)));
        for (text, has_hint) in [("many", false), ("-1", false), ("", true), ("None", true)] {
            let Invalid(message) = text.parse::<OrDefault<Weight>>().unwrap_err();
            assert_eq!(message.contains("default"), has_hint, "{message}");
        }
    }
}
