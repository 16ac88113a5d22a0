//! Requests by which `config import` and `apply` keep a file from undoing a later change.
//!
//! A client asks for [digests](paths::FILE_DIGEST) when it exports, has the file [checked](paths::FILE_CHECK) before it writes, and
//! [recorded](paths::FILE_RECORD) afterwards. Each write requires a revision that was read before the check, so no change
//! can come between the two.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::audit::AuditEntry;
use crate::config::ConfigValue;
use crate::resource::{ResourceKey, Spec};
use crate::{ConfigKey, Description, secret};

pub(crate) mod paths {
    /// `POST` [`FileRequest`](super::FileRequest): returns the [digests](super::FileDigests) for an export.
    pub const FILE_DIGEST: &str = "/api/file/digest";
    /// `POST` [`FileRequest`](super::FileRequest): returns the [conflicts](super::FileConflict) of a file.
    pub const FILE_CHECK: &str = "/api/file/check";
    /// `POST` [`FileRequest`](super::FileRequest): remembers what a file has written.
    pub const FILE_RECORD: &str = "/api/file/record";
}

/// Maximum number of objects in one request.
pub const FILE_MAX_OBJECTS: usize = 5_000;
/// Maximum number of digests in one request. That is twice as many as any export has.
pub const FILE_MAX_DIGESTS: usize = 40_000;

/// Some objects of a file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct FileRequest {
    /// The objects as the file wants them.
    #[schemars(length(max = FILE_MAX_OBJECTS))]
    pub objects: Vec<FileObject>,
    /// The digests that the file has from its export, in any order.
    #[schemars(length(max = FILE_MAX_DIGESTS))]
    pub digests: Vec<String>,
    /// What the export selects: `config/PREFIX`, `KIND/`, or `KIND/NAMESPACE/`. Only for digests.
    #[schemars(length(max = FILE_MAX_DIGESTS))]
    pub selection: Vec<String>,
    /// Use the member's own state, which works without a leader. Only for digests.
    pub stale: bool,
}

/// The digests for an export.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct FileDigests {
    /// One for each object of the request.
    pub objects: Vec<String>,
    /// Stands for all other selected objects. A file has it only if it keeps the digests of the objects that are removed from it.
    pub others: String,
}

impl FileDigests {
    /// Returns the response.
    pub const fn new(objects: Vec<String>, others: String) -> Self {
        Self { objects, others }
    }
}

/// A configuration entry or a resource, by the fingerprints of its parts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct FileObject {
    /// `config`, or a kind of resource.
    pub kind: String,
    /// The key or name.
    pub name: String,
    /// A part that the file hides or omits is left out. One that is to be empty or deleted has the empty fingerprint.
    pub parts: BTreeMap<String, String>,
}

impl FileObject {
    /// The kind of configuration entries.
    pub const CONFIG: &str = "config";
    /// The part of a resource that a file may hide.
    pub const SECRETS: &str = "secrets";
    /// The part of an entry that a file may hide.
    pub const VALUE: &str = "value";

    /// Describes an entry. `None` is a part that stays as it is.
    pub fn entry(
        key: &ConfigKey,
        value: Option<&ConfigValue>,
        description: Option<&Description>,
        is_secret: Option<bool>,
    ) -> Self {
        let parts = [
            // Another release may have stored the JSON in another form.
            (Self::VALUE, value.map(|value| json!([value.value_type(), value.value()]).to_string())),
            ("description", description.map(ToString::to_string)),
            ("mark", is_secret.map(|is_secret| if is_secret { "secret" } else { "" }.to_owned())),
        ];
        Self::new(
            Self::CONFIG,
            key.as_str(),
            parts.into_iter().filter_map(|(part, text)| Some((part, text?))),
        )
    }

    /// Describes a resource.
    pub fn resource(key: &ResourceKey, spec: &Spec) -> Self {
        let find = secret::of_kind(key.kind.as_str());
        let mut fields = spec.value();
        let secrets = find(&mut fields).iter().map(|(name, secret)| format!("{name}={secret}\n")).collect();
        secret::hide(find, &mut fields);

        let parts = [("spec", fields.to_string()), (Self::SECRETS, secrets)];
        Self::new(key.kind.as_str(), key.name.as_str(), parts)
    }

    /// Describes an object that does not exist.
    pub fn absent(kind: &str, name: &str) -> Self {
        let parts: &[_] = match kind {
            Self::CONFIG => &[Self::VALUE, "description", "mark"],
            _ => &["spec", Self::SECRETS],
        };
        Self::new(kind, name, parts.iter().map(|part| (*part, String::new())))
    }

    fn new<'a>(kind: &str, name: &str, parts: impl IntoIterator<Item = (&'a str, String)>) -> Self {
        let parts = parts.into_iter().map(|(part, text)| (part.to_owned(), fingerprint(&text))).collect();
        Self { kind: kind.to_owned(), name: name.to_owned(), parts }
    }
}

/// Returns the first 64 bits of SHA-256 in hexadecimal, or nothing for an empty text.
pub fn fingerprint(text: &str) -> String {
    let mut digits = format!("{:x}", Sha256::digest(text));
    digits.truncate(if text.is_empty() { 0 } else { 16 });
    digits
}

/// An object whose later change a file would undo.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct FileConflict {
    /// `config`, or a kind of resource.
    pub kind: String,
    /// The key or name.
    pub name: String,
    /// What has happened to the object.
    pub change: LaterChange,
    /// The last entry of the history about the object, without its changes.
    pub entry: Option<AuditEntry>,
}

impl FileConflict {
    /// Returns a conflict that the history knows nothing about.
    pub fn new(object: &FileObject, change: LaterChange) -> Self {
        Self { kind: object.kind.clone(), name: object.name.clone(), change, entry: None }
    }
}

/// What has happened to an object by other means than a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum LaterChange {
    /// It exists, but was not in the export.
    Added,
    /// It has another content.
    Changed,
    /// It no longer exists.
    Deleted,
}
