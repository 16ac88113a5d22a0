//! The type of all reasons, and its formats.

use std::collections::BTreeMap;

use derive_more::Display;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Why something has happened, for programs and for people.
///
/// Later releases add codes. If you do not know a code, show the text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Display)]
#[serde(from = "Unchecked")]
#[schemars(!from)]
#[display("{text}")]
pub struct Reason {
    /// The kind of reason, such as `no_node_online`.
    code: String,
    /// The whole reason in English.
    text: String,
    /// The values in the text, by name. All are left out if they are too large.
    #[serde(default)]
    args: BTreeMap<String, Argument>,
}

/// A value in a reason: a text, such as a version, a path or a number, or another reason.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema)]
#[schemars(untagged, rename = "ReasonArgument")]
#[non_exhaustive]
pub enum Argument {
    /// Is never translated, and may come from users or their clients.
    Text(String),
    /// A part of the reason that has a code too.
    Reason(Reason),
}

impl Reason {
    /// A reason with more levels loses its arguments. Members apply both bounds when they read their stores, so changing
    /// one needs a new schema.
    pub const DEPTH_MAX: usize = 12;
    /// The same for the bytes of all codes, names and texts.
    pub const BYTES_MAX: usize = 8 * 1024;

    /// Fills the placeholders of the English template.
    pub(super) fn new(code: &str, english: &str, args: BTreeMap<String, Argument>) -> Self {
        let text = fill(english, |name| args.get(name).map(Argument::text)).unwrap_or_default();
        Unchecked { code: code.to_owned(), text, args }.into()
    }

    /// Returns the code of the outermost reason, which may only add to an inner one: see [`Reason::has`].
    pub fn code(&self) -> &str {
        &self.code
    }

    /// Returns the whole reason in English.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the argument with this name.
    pub fn argument(&self, name: &str) -> Option<&Argument> {
        self.args.get(name)
    }

    /// Returns whether this reason or one inside it has the [code](super::code).
    pub fn has(&self, code: &str) -> bool {
        self.code == code || self.inner().any(|inner| inner.has(code))
    }

    /// Removes the last clause of the text, also from the arguments that end with it.
    pub(crate) fn drop_ending(&mut self, ending: &str) {
        let strip = |text: &mut String| text.truncate(text.strip_suffix(ending).unwrap_or(text).len());
        strip(&mut self.text);
        for argument in self.args.values_mut() {
            match argument {
                Argument::Text(text) => strip(text),
                Argument::Reason(reason) => reason.drop_ending(ending),
            }
        }
    }

    fn inner(&self) -> impl Iterator<Item = &Reason> {
        self.args.values().filter_map(|argument| match argument {
            Argument::Reason(reason) => Some(reason),
            Argument::Text(_) => None,
        })
    }

    fn depth(&self) -> usize {
        1 + self.inner().map(Self::depth).max().unwrap_or(0)
    }

    fn bytes(&self) -> usize {
        let args = self.args.iter().map(|(name, argument)| match argument {
            Argument::Text(text) => name.len() + text.len(),
            Argument::Reason(reason) => name.len() + reason.bytes(),
        });
        self.code.len() + self.text.len() + args.sum::<usize>()
    }
}

impl Argument {
    /// Returns the value as it stands in the English text.
    pub fn text(&self) -> &str {
        match self {
            Self::Text(text) => text,
            Self::Reason(reason) => reason.text(),
        }
    }
}

/// Replaces each `{name}` in a template. Returns `None` if a value is missing.
pub(super) fn fill<T: AsRef<str>>(template: &str, value: impl Fn(&str) -> Option<T>) -> Option<String> {
    let mut pieces = template.split('{');
    let mut text = pieces.next()?.to_owned();
    for piece in pieces {
        let (name, literal) = piece.split_once('}')?;
        text += value(name)?.as_ref();
        text += literal;
    }
    Some(text)
}

/// A [`Reason`] that may exceed the bounds.
#[derive(Deserialize)]
struct Unchecked {
    code: String,
    text: String,
    #[serde(default)]
    args: BTreeMap<String, Argument>,
}

impl From<Unchecked> for Reason {
    fn from(Unchecked { code, text, args }: Unchecked) -> Self {
        let mut reason = Self { code, text, args };
        if reason.depth() > Self::DEPTH_MAX || reason.bytes() > Self::BYTES_MAX {
            reason.args.clear();
            reason.code.truncate(reason.code.floor_char_boundary(CODE_MAX_BYTES));
            reason.text.truncate(reason.text.floor_char_boundary(Self::BYTES_MAX - CODE_MAX_BYTES));
        }
        reason
    }
}

/// No code of the catalog is longer.
const CODE_MAX_BYTES: usize = 64;

/// An [`Argument`] in JSON.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Argument", untagged)]
enum Untagged {
    Text(String),
    Reason(Reason),
}

/// An [`Argument`] in bincode, which cannot tell a string from a struct.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Argument")]
enum Tagged {
    Text(String),
    Reason(Reason),
}

impl Serialize for Argument {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match serializer.is_human_readable() {
            true => Untagged::serialize(self, serializer),
            false => Tagged::serialize(self, serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Argument {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match deserializer.is_human_readable() {
            true => Untagged::deserialize(deserializer),
            false => Tagged::deserialize(deserializer),
        }
    }
}
