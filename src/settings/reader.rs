//! Reads the values of settings. The same code describes the settings: it also runs without any values, and
//! the list of the settings that it asked for becomes the flags and the help text.

pub(super) mod file;
pub(super) mod names;
pub(super) mod setting;
pub(super) mod source;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use kenger_types::{Share, parse};
use serde::de::DeserializeOwned;

use names::nearest;
use setting::{InForce, Kind, Setting};
use source::{Content, Given, Source, Value};

/// A duration without a unit that is this many times the default was probably meant as milliseconds, the unit of
/// such settings in etcd and OpenResty.
const IMPLAUSIBLE_SECONDS_FACTOR: u32 = 25;

/// Reads one configuration. The caller must ask for each setting exactly once, whatever the values of the
/// others are. Otherwise flags and help text would lack some settings.
///
/// A wrong value is reported, and the default is returned in its place, so that all mistakes are found at
/// once.
pub(crate) struct Reader {
    prefix: &'static str,
    given: Given,
    group: &'static str,
    pub(super) settings: Vec<Setting>,
    problems: Vec<Problem>,
    pub(super) warnings: Vec<String>,
}

struct Problem {
    key: String,
    text: String,
}

impl Reader {
    /// `prefix` begins the names of all variables.
    pub(super) fn new(prefix: &'static str, given: Given) -> Self {
        Self { prefix, given, group: "", settings: Vec::new(), problems: Vec::new(), warnings: Vec::new() }
    }

    /// Begins a group of the help text.
    pub(super) fn group(&mut self, name: &'static str) {
        self.group = name;
    }

    /// Asks for a setting. One of the methods of [`Entry`] then reads it.
    pub(super) fn setting(&mut self, key: &'static str) -> Entry<'_> {
        let variable = self.variable(key);
        let values = self.given.take(key, &variable);
        let setting = Setting { key, variable, group: self.group, ..Setting::default() };
        Entry { reader: self, setting, values }
    }

    fn variable(&self, key: &str) -> String {
        format!("{}{}", self.prefix, key.to_uppercase())
    }

    /// Returns a variable that no setting has read.
    pub(super) fn take_variable(&mut self, name: &str) -> Option<Value> {
        self.given.take_variable(name)
    }

    /// Returns the source of the value in force.
    pub(super) fn source(&self, key: &str) -> Source {
        self.in_force(key).map_or(Source::Default, |value| value.source)
    }

    fn in_force(&self, key: &str) -> Option<&InForce> {
        self.settings.iter().find(|setting| setting.key == key)?.in_force.first()
    }

    /// Lists a value that is in force for `--check`.
    pub(super) fn show(&mut self, key: &str, text: String, value: &Value) {
        if let Some(setting) = self.settings.iter_mut().find(|setting| setting.key == key) {
            setting.in_force.retain(|shown| shown.source != Source::Default);
            setting.in_force.push(InForce { text, source: value.source, place: value.place.clone() });
        }
    }

    /// Reports a mistake. Ignored if the setting has one already, which may be the cause.
    pub(super) fn wrong(&mut self, key: &str, what: &str) {
        if self.is_wrong(key) {
            return;
        }
        let place = match self.in_force(key) {
            Some(value) => value.place.clone(),
            None => {
                let (flag, variable) = (key.replace('_', "-"), self.variable(key));
                format!("set --{flag}, {variable}, or {key} in the file")
            }
        };
        self.report(key, what, Some(&place));
    }

    /// Reports that `key` does not fit `other`, unless one of them is wrong by itself.
    pub(super) fn conflict(&mut self, key: &str, other: &str, what: &str) {
        if !self.is_wrong(other) {
            self.wrong(key, what);
        }
    }

    pub(super) fn is_wrong(&self, key: &str) -> bool {
        self.problems.iter().any(|problem| problem.key == key)
    }

    pub(super) fn report(&mut self, key: &str, what: &str, place: Option<&str>) {
        let place = place.map(|place| format!(" ({place})")).unwrap_or_default();
        self.problems.push(Problem { key: key.to_owned(), text: format!("{key}: {what}{place}") });
    }

    /// Returns the settings, or all mistakes. Values in the file that belong to no setting are mistakes.
    pub(super) fn finish(mut self) -> Result<Vec<Setting>, Vec<String>> {
        for (key, values) in std::mem::take(&mut self.given.file) {
            let known = self.settings.iter().map(|setting| setting.key);
            let hint =
                nearest(&key, known).map(|known| format!("; did you mean {known}?")).unwrap_or_default();
            let place = values.first().map(|value| value.place.as_str());
            self.report(&key, &format!("there is no such setting{hint}"), place);
        }
        if self.problems.is_empty() {
            return Ok(self.settings);
        }
        Err(self.problems.into_iter().map(|problem| problem.text).collect())
    }
}

/// A setting that was asked for and is not read yet. The modifiers come first, then the method that reads it.
#[must_use]
pub(super) struct Entry<'r> {
    reader: &'r mut Reader,
    setting: Setting,
    /// From all sources.
    values: Vec<Value>,
}

/// Modifiers.
impl Entry<'_> {
    /// Explains the setting, in the help text and on the reference page.
    pub(super) fn help(mut self, text: &'static str) -> Self {
        self.setting.help = text;
        self
    }

    /// Never shows the value.
    pub(super) fn secret(mut self) -> Self {
        self.setting.is_secret = true;
        self
    }

    /// Documents that SIGHUP puts a new value in force.
    pub(super) fn reloaded(mut self) -> Self {
        self.setting.is_reloaded = true;
        self
    }

    /// Documents a default that depends on the machine or on other settings.
    pub(super) fn default_text(mut self, text: &str) -> Self {
        self.setting.default = Some(text.to_owned());
        self
    }

    /// Replaces the name of the variable.
    pub(super) fn variable(mut self, name: &str) -> Self {
        self = self.or_variable(name);
        name.clone_into(&mut self.setting.variable);
        self
    }

    /// Also reads another variable if the setting's own one is not set.
    pub(super) fn or_variable(mut self, name: &str) -> Self {
        if self.values.iter().all(|value| value.source != Source::Environment) {
            self.values.extend(self.reader.given.take_variable(name));
        }
        self
    }

    /// Accepts tables in the file. `text` writes one as the flag has it.
    pub(super) fn tables<T: DeserializeOwned>(mut self, text: impl Fn(T) -> String) -> Self {
        let Self { reader, setting, values } = &mut self;
        values.retain_mut(|value| {
            let Content::Table(table) = &value.content else { return true };
            match table.clone().try_into().map(&text) {
                Ok(text) => value.content = Content::Text(text),
                Err(error) => {
                    reader.report(setting.key, error.message(), Some(&value.place));
                    return false;
                }
            }
            true
        });
        self
    }
}

/// Methods that read.
impl Entry<'_> {
    /// Reads a value. Returns `None` if it is wrong or not given.
    pub(super) fn optional<T>(self, name: &str, parse: impl Fn(&str) -> Result<T, String>) -> Option<T> {
        self.read(name, parse, None).pop()
    }

    /// Reads a value that has a default.
    pub(super) fn or<T: Display>(
        self,
        default: T,
        name: &str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> T {
        self.read(name, parse, Some(default.to_string())).pop().unwrap_or(default)
    }

    /// Reads a list: separated by commas, as an array in the file, or from a repeated flag. Returns an empty
    /// list if it is wrong or not given.
    pub(super) fn list<T>(mut self, name: &str, parse: impl Fn(&str) -> Result<T, String>) -> Vec<T> {
        self.setting.kind = Kind::List;
        let default = self.setting.default.clone();
        self.read(name, parse, default)
    }

    /// Reads `KEY=VALUE` pairs. The file may have them as a table of strings.
    pub(super) fn pairs(mut self) -> Vec<(String, String)> {
        self.setting.kind = Kind::Repeated;
        self.values.retain(|value| !matches!(&value.content, Content::Table(table) if table.is_empty()));
        let text = |table: BTreeMap<String, String>| {
            let pairs = table.iter().map(|(key, value)| format!("{key}={}", value.replace(',', "\\,")));
            // The space keeps a backslash at the end of a value from escaping the separator.
            pairs.collect::<Vec<_>>().join(" , ")
        };
        self.tables(text).read("LIST", |text| Ok(parse::pairs(text)?), None).concat()
    }

    pub(super) fn time(self, allowed: RangeInclusive<Duration>, default: Duration) -> Duration {
        let parse = |text: &str| {
            let time = duration(text, &allowed)?;
            let has_unit = text.ends_with(char::is_alphabetic);
            if !has_unit && !default.is_zero() && time >= default * IMPLAUSIBLE_SECONDS_FACTOR {
                return Err(format!("{text:?} is ambiguous: write {text}ms or {text}s"));
            }
            Ok(time)
        };
        self.read("TIME", parse, Some(time_text(default))).pop().unwrap_or(default)
    }

    /// Reads a number of bytes.
    pub(super) fn size<N>(self, allowed: RangeInclusive<N>, default: N) -> N
    where
        N: Copy + Display + TryFrom<u64> + PartialOrd,
    {
        self.or(default, "SIZE", |text| {
            N::try_from(parse::size(text)?).ok().filter(|size| allowed.contains(size)).ok_or_else(|| {
                format!("{text:?} is not a size from {} to {} bytes", allowed.start(), allowed.end())
            })
        })
    }

    /// Reads a whole percentage.
    pub(super) fn percent<N: Display + TryFrom<u16>>(self, default: N) -> N {
        self.or(default, "PERCENT", |text| {
            let share = text.parse::<Share>().ok().filter(|share| share.get().is_multiple_of(100));
            let percent = share.and_then(|share| N::try_from(share.get() / 100).ok());
            percent.ok_or_else(|| format!("{text:?} is not a whole percentage from 0 to 100"))
        })
    }

    pub(super) fn number<N>(self, allowed: RangeInclusive<N>, default: N) -> N
    where
        N: Copy + Display + FromStr + PartialOrd,
    {
        self.or(default, "N", |text| {
            parse::integer(text).filter(|number| allowed.contains(number)).ok_or_else(|| {
                format!("{text:?} is not a whole number from {} to {}", allowed.start(), allowed.end())
            })
        })
    }

    /// Reads `true` or `false`. The flag can stand alone for `true`.
    pub(super) fn switch(mut self, default: bool) -> bool {
        self.setting.kind = Kind::Switch;
        self.or(default, "true|false", |text| Ok(parse::boolean(text)?))
    }

    /// Reads one of the names in `choices`.
    pub(super) fn choice<T: Copy + PartialEq>(self, choices: &[(&str, T)], default: T) -> T {
        let names: Vec<_> = choices.iter().map(|(name, _)| *name).collect();
        let parse = |text: &str| Ok(parse::keyword(text, choices)?);
        let default_name =
            choices.iter().find(|(_, choice)| *choice == default).map(|(name, _)| (*name).into());
        self.read(&names.join("|"), parse, default_name).pop().unwrap_or(default)
    }

    /// Returns the values of all sources as they were written. The caller must pass the values in force to
    /// [`Reader::show`]; otherwise `--check` does not print them.
    pub(super) fn all_sources(mut self, name: &str) -> Vec<Value> {
        self.setting.kind = Kind::List;
        name.clone_into(&mut self.setting.value_name);
        self.reader.settings.push(self.setting);
        self.values
    }

    /// Parses the values of the source that wins, and puts the setting on the reader's list.
    fn read<T>(
        mut self,
        name: &str,
        parse: impl Fn(&str) -> Result<T, String>,
        default: Option<String>,
    ) -> Vec<T> {
        name.clone_into(&mut self.setting.value_name);
        let winners = self.winners();
        let Self { reader, mut setting, .. } = self;
        let (mut parsed, mut texts) = (Vec::new(), Vec::new());
        for Value { content, place, .. } in &winners {
            let Content::Text(text) = content else {
                reader.report(setting.key, "takes a string, not a table", Some(place));
                continue;
            };
            let parts =
                if setting.kind == Kind::List { parse::items(text).collect() } else { vec![text.as_str()] };
            for part in parts {
                let part = if setting.is_secret { part } else { parse::trim(part) };
                // `source::environment` writes this character in place of bytes that are not UTF-8.
                let is_text = !part.contains(char::REPLACEMENT_CHARACTER);
                match if is_text { parse(part) } else { Err("is not UTF-8".to_owned()) } {
                    Ok(value) => parsed.push(value),
                    Err(problem) => reader.report(setting.key, &problem, Some(place)),
                }
                texts.push(part);
            }
        }
        if let Some(first) = winners.first() {
            if matches!(setting.kind, Kind::One | Kind::Switch) && winners.len() > 1 {
                reader.report(setting.key, "takes one value, not a list", Some(&first.place));
            }
            let text = if setting.is_secret { "…".to_owned() } else { texts.join(",") };
            setting.in_force.push(InForce { text, source: first.source, place: first.place.clone() });
        } else if let Some(text) = &default {
            let (text, place) = (text.clone(), "default".to_owned());
            setting.in_force.push(InForce { text, source: Source::Default, place });
        }
        setting.default = setting.default.or(default);
        reader.settings.push(setting);
        parsed
    }

    /// Returns the values of the source that wins. Warns if the environment hides another value of the file:
    /// the variable may be left over in the shell.
    fn winners(&mut self) -> Vec<Value> {
        let values = std::mem::take(&mut self.values);
        let Some(source) = values.iter().map(|value| value.source).max() else { return values };
        let (winners, hidden): (Vec<_>, Vec<_>) =
            values.into_iter().partition(|value| value.source == source);
        if source == Source::Environment
            && let ([winner, ..], [first, ..]) = (winners.as_slice(), hidden.as_slice())
            && joined(&winners) != joined(&hidden)
        {
            self.reader.warnings.push(format!("the {} wins over {}", winner.place, first.place));
        }
        winners
    }
}

fn joined(values: &[Value]) -> String {
    let text = |value: &Value| match &value.content {
        Content::Text(text) => text.clone(),
        Content::Table(table) => table.to_string(),
    };
    values.iter().map(text).collect::<Vec<_>>().join(",")
}

/// Writes a time as a user would: without spaces, which a shell needs quotes for.
fn time_text(time: Duration) -> String {
    humantime::format_duration(time).to_string().replace(' ', "")
}

/// Parses a duration within a range.
pub(super) fn duration(text: &str, allowed: &RangeInclusive<Duration>) -> Result<Duration, String> {
    let duration = parse::duration(text)?;
    if !allowed.contains(&duration) {
        let min = time_text(*allowed.start());
        let max = time_text(*allowed.end());
        return Err(format!("{text:?} is not a duration from {min} to {max}"));
    }
    Ok(duration)
}

pub(super) fn non_empty(text: &str) -> Result<String, String> {
    if text.is_empty() { Err("must not be empty".to_owned()) } else { Ok(text.to_owned()) }
}

/// Returns true if a path disables its feature: `cache_file = false` does not name a file.
pub(super) fn is_off(path: &str) -> bool {
    ["off", "false", "no", "none"].iter().any(|keyword| parse::is_keyword(path, keyword))
}

/// Parses a value whose type has good error messages.
pub(super) fn parse<T: FromStr<Err: Display>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|error: T::Err| error.to_string())
}
