//! Values as they were written, each with its place.

use std::collections::BTreeMap;

use kenger_types::parse;

/// Begins the names of all environment variables.
pub(crate) const PREFIX: &str = "KENGER_";

/// The origin of a value. The greater one wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    Default,
    File,
    Environment,
    Flag,
}

/// A value, or one element of a list.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Value {
    pub(crate) content: Content,
    pub(crate) source: Source,
    /// For messages, such as `flag --node-ttl` or `kenger.toml, line 3`.
    pub(crate) place: String,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Content {
    Text(String),
    /// Only in a file, such as `[[members]]`.
    Table(toml::Table),
}

/// All values that were given to a program, by the key of their setting.
#[derive(Debug, Default)]
pub(crate) struct Given {
    pub(crate) flags: BTreeMap<String, Vec<String>>,
    /// By the name of the variable.
    pub(crate) environment: BTreeMap<String, String>,
    pub(crate) file: BTreeMap<String, Vec<Value>>,
}

impl Given {
    /// Removes and returns the values of a setting.
    pub(crate) fn take(&mut self, key: &str, variable: &str) -> Vec<Value> {
        let flags = self.flags.remove(key).unwrap_or_default().into_iter().map(|text| Value {
            content: Content::Text(text),
            source: Source::Flag,
            place: format!("flag --{}", key.replace('_', "-")),
        });
        let flags: Vec<_> = flags.collect();
        let variable = self.take_variable(variable);
        flags.into_iter().chain(variable).chain(self.take_from_file(key)).collect()
    }

    pub(crate) fn take_variable(&mut self, name: &str) -> Option<Value> {
        let text = self.environment.remove(name)?;
        let place = format!("environment variable {name}");
        Some(Value { content: Content::Text(text), source: Source::Environment, place })
    }

    pub(crate) fn take_from_file(&mut self, key: &str) -> Vec<Value> {
        self.file.remove(key).unwrap_or_default()
    }
}

/// Returns the variables of this process whose names begin like those of settings. An empty variable counts
/// as unset: `KENGER_X: ${X:-}` in a Compose file makes one.
pub(crate) fn environment() -> BTreeMap<String, String> {
    let variables = std::env::vars_os().filter_map(|(name, value)| {
        let name = name.into_string().ok().filter(|name| name.starts_with(PREFIX))?;
        Some((name, value.to_string_lossy().into_owned()))
    });
    variables.filter(|(_, value)| !parse::trim(value).is_empty()).collect()
}
