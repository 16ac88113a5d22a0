//! Settings of the log, which all programs have.

use kenger_types::parse;

use super::reader::Reader;

const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LogConfig {
    pub(crate) format: LogFormat,
    /// In the syntax of `tracing-subscriber`.
    pub(crate) filter: String,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self { format: LogFormat::Text, filter: "info".to_owned() }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogFormat {
    Text,
    /// One JSON object a line.
    Json,
}

/// Reads the settings of the log. One variable can set them for all programs.
pub(super) fn read(r: &mut Reader) -> LogConfig {
    let default = LogConfig::default();
    r.group("Program");
    LogConfig {
        format: r
            .setting("log_format")
            .help("Format of the log on standard error: text or json")
            .or_variable("KENGER_LOG_FORMAT")
            .choice(&[("text", LogFormat::Text), ("json", LogFormat::Json)], default.format),
        filter: r
            .setting("log_level")
            .help(
                "Log level: off, error, warn, info, debug or trace. Levels can be set per module: \
                 info,kenger_cluster=debug",
            )
            .or_variable("KENGER_LOG_LEVEL")
            .or(default.filter, "LEVEL", filter),
    }
}

/// Validates and normalizes a filter, because `tracing-subscriber` takes an unknown level for a module name.
fn filter(text: &str) -> Result<String, String> {
    let directives = parse::items(text).map(|text| {
        directive(text)
            .ok_or_else(|| format!("{text:?} is neither one of {} nor MODULE=LEVEL", LEVELS.join(", ")))
    });
    Ok(directives.collect::<Result<Vec<_>, _>>()?.join(","))
}

fn directive(text: &str) -> Option<String> {
    let Some((module, name)) = text.split_once('=') else { return level(text).map(str::to_owned) };
    let module = parse::trim(module);
    let is_identifier =
        |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
    module.split("::").all(is_identifier).then_some(format!("{module}={}", level(name)?))
}

fn level(text: &str) -> Option<&'static str> {
    // The name in Python and syslog.
    if parse::is_keyword(text, "warning") {
        return Some("warn");
    }
    LEVELS.into_iter().find(|level| parse::is_keyword(text, level))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_is_normalized() {
        assert_eq!(filter("WARNING, kenger::run = Debug,").unwrap(), "warn,kenger::run=debug");
    }
}
