//! One setting: its names, its meaning and its value.

use clap::{Arg, ArgAction};

use super::source::Source;

/// A setting of a program, and the value that is in force.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Setting {
    /// The name in the file. Flag and variable are spelt after it.
    pub(crate) key: &'static str,
    pub(crate) variable: String,
    /// The heading in the help text.
    pub(crate) group: &'static str,
    /// The first sentence is also the summary.
    pub(crate) help: &'static str,
    pub(crate) value_name: String,
    pub(crate) default: Option<String>,
    pub(crate) kind: Kind,
    pub(crate) is_secret: bool,
    /// SIGHUP puts a new value in force.
    pub(crate) is_reloaded: bool,
    /// Empty if there is neither a value nor a default.
    pub(crate) in_force: Vec<InForce>,
}

/// The number of values that a setting takes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Kind {
    #[default]
    One,
    /// `true` or `false`; the flag alone means `true`.
    Switch,
    /// The flag can be repeated.
    List,
    /// Like a list, but the setting's parser splits each value.
    Repeated,
}

/// A value that is in force. Secrets are replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct InForce {
    pub(crate) text: String,
    pub(crate) source: Source,
    pub(crate) place: String,
}

impl Setting {
    pub(crate) fn flag(&self) -> Arg {
        let flag = Arg::new(self.key)
            .long(self.key.replace('_', "-"))
            .value_name(self.value_name.clone())
            .help_heading(self.group)
            .help(self.with_default(self.help.split(". ").next().unwrap_or_default()))
            .long_help(self.with_default(self.help));
        match self.kind {
            Kind::One => flag,
            Kind::Switch => flag.num_args(0..=1).default_missing_value("true"),
            Kind::List | Kind::Repeated => flag.action(ArgAction::Append),
        }
    }

    fn with_default(&self, help: &str) -> String {
        self.default
            .as_ref()
            .map_or_else(|| help.to_owned(), |default| format!("{help} [default: {default}]"))
    }

    /// Returns true if the value differs from that at the start, and only a restart puts it in force. Secrets
    /// are not compared.
    pub(crate) fn needs_restart(&self, at_start: &Self) -> bool {
        let texts =
            |setting: &Self| setting.in_force.iter().map(|value| value.text.clone()).collect::<Vec<_>>();
        !self.is_reloaded && texts(self) != texts(at_start)
    }

    /// Returns the lines of `--check`.
    pub(crate) fn describe(&self) -> Vec<String> {
        if self.in_force.is_empty() {
            return vec![format!("{} is not set", self.key)];
        }
        let line = |value: &InForce| format!("{} = {} ({})", self.key, value.text, value.place);
        self.in_force.iter().map(line).collect()
    }
}
