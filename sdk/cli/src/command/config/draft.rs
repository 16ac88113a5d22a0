//! An entry as a file describes it.

use kenger_types::api::{ConfigPut, FileObject};
use kenger_types::config::{ConfigEntry, ConfigValue};
use kenger_types::{ConfigKey, Description, Invalid};

/// A property that is `None` stays as it is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Draft {
    pub(super) key: ConfigKey,
    /// `None` if the file hides it.
    pub(super) value: Option<ConfigValue>,
    pub(super) description: Option<Description>,
    pub(super) is_secret: Option<bool>,
}

impl Draft {
    /// Returns all properties of a stored entry.
    pub(super) fn of(entry: &ConfigEntry) -> Result<Self, Invalid> {
        Ok(Self {
            key: entry.key.clone(),
            value: Some(stored_value(entry)?),
            description: Some(entry.description.clone()),
            is_secret: Some(entry.secret),
        })
    }

    pub(super) fn object(&self) -> FileObject {
        FileObject::entry(&self.key, self.value.as_ref(), self.description.as_ref(), self.is_secret)
    }
}

impl From<ConfigPut> for Draft {
    fn from(put: ConfigPut) -> Self {
        Self { key: put.key, value: Some(put.value), description: put.description, is_secret: put.secret }
    }
}

pub(super) fn stored_value(entry: &ConfigEntry) -> Result<ConfigValue, Invalid> {
    ConfigValue::try_from((entry.value_type, entry.value.to_string()))
}

/// Returns the value of an item, unless that is hidden. A deleted line must not read as hidden.
pub(super) fn unless_hidden<T>(value: Option<T>, is_hidden: bool) -> Result<Option<T>, Invalid> {
    match (value, is_hidden) {
        (Some(_), true) => {
            Err(Invalid("the entry has a value, but is hidden; remove one of the two".to_owned()))
        }
        (None, false) => Err(Invalid("the entry has no value, and is not hidden".to_owned())),
        (value, _) => Ok(value),
    }
}
