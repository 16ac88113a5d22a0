//! Nacos's configurations as text entries of the configuration store, with the key `nacos/TENANT/GROUP/DATA_ID`.

use std::collections::HashMap;

use kenger_api::adapter::{Freshness, Principal, Result, View};
use kenger_cluster::state::ConfigRecord;
use kenger_types::api::ConfigAdd;
use kenger_types::config::ValueType;
use kenger_types::limits::CONFIG_MAX_ENTRIES;
use kenger_types::{ApiError, ConfigId, ConfigKey, Description, ErrorCode, Revision};
use md5::{Digest, Md5};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::service::Service;
use super::{DEFAULT_GROUP, DEFAULT_TENANT, or_default};
use crate::dubbo;

/// The entry's description keeps the format, such as `yaml`.
const FORMAT_PREFIX: &str = "Nacos type: ";
/// A publication starts over if another client changes the entry meanwhile.
const ATTEMPTS_MAX: usize = 5;

/// As the client has spelled it, because it looks for that in notifications.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ConfigName {
    pub(super) data_id: String,
    pub(super) group: String,
    pub(super) tenant: String,
}

/// A configuration, with the hash of the content that a client has.
#[derive(Deserialize)]
pub(super) struct Listened {
    #[serde(flatten)]
    pub(super) name: ConfigName,
    #[serde(default)]
    pub(super) md5: String,
}

pub(super) struct Content {
    pub(super) text: String,
    pub(super) md5: String,
    pub(super) format: String,
    pub(super) modified_at_ms: u64,
    revision: Revision,
}

impl Content {
    /// An operator may have stored another type than text, which clients get as JSON.
    fn of(record: &ConfigRecord) -> Self {
        let text = match record.value.value() {
            Value::String(text) => text,
            other => other.to_string(),
        };
        Self {
            md5: format!("{:x}", Md5::digest(&text)),
            text,
            format: record.description.as_str().strip_prefix(FORMAT_PREFIX).unwrap_or("text").to_owned(),
            modified_at_ms: record.updated_at_ms,
            revision: record.mod_revision,
        }
    }
}

pub(super) struct Publication<'a> {
    pub(super) text: &'a str,
    pub(super) format: Option<&'a str>,
    /// Publishes only if the current content has this hash.
    pub(super) cas_md5: Option<&'a str>,
}

impl ConfigName {
    pub(super) fn key(&self) -> Result<ConfigKey> {
        let parts = [
            ("tenant", or_default(&self.tenant, DEFAULT_TENANT)),
            ("group", or_default(&self.group, DEFAULT_GROUP)),
            ("dataId", self.data_id.as_str()),
        ];
        if let Some((field, part)) = parts.iter().find(|(_, part)| part.is_empty() || part.contains('/')) {
            return Err(ApiError::invalid(*field, format!("{part:?} is empty or contains a slash")));
        }
        format!("nacos/{}", parts.map(|(_, part)| part).join("/"))
            .parse()
            .map_err(|error| ApiError::invalid("dataId", error))
    }

    /// Returns the readable configurations of the same tenant and group, ordered by data id.
    pub(super) fn whole_group(&self, view: &View) -> Result<Vec<Self>> {
        let tenant = or_default(&self.tenant, DEFAULT_TENANT);
        let prefix = format!("nacos/{tenant}/{}/", self.group);
        let records = view.configs(&crate::http::parsed("group", &prefix)?)?;
        let names = records
            .iter()
            .map(|record| Self { data_id: record.key.as_str()[prefix.len()..].to_owned(), ..self.clone() });
        Ok(names.filter(|name| name.key().is_ok()).collect())
    }

    pub(super) fn content(&self, view: &View) -> Result<Option<Content>> {
        Ok(view.config(&self.key()?)?.map(Content::of))
    }

    pub(super) async fn get(&self, principal: &Principal) -> Result<Content> {
        let content = self.content(&principal.read(Freshness::BestEffort).await?)?;
        content.ok_or_else(|| ApiError::new(ErrorCode::ConfigNotFound, "config data not exist"))
    }

    pub(super) async fn publish(&self, principal: &Principal, publication: &Publication<'_>) -> Result<()> {
        let mut attempts = 1;
        loop {
            match self.try_publish(principal, publication).await {
                Err(ApiError {
                    error: ErrorCode::ConfigExists | ErrorCode::ConfigNotFound | ErrorCode::RevisionMismatch,
                    ..
                }) if attempts < ATTEMPTS_MAX => {
                    attempts += 1;
                }
                result => return result,
            }
        }
    }

    async fn try_publish(&self, principal: &Principal, publication: &Publication<'_>) -> Result<()> {
        let Publication { text, format, cas_md5 } = *publication;
        let description = format.map(|format| format!("{FORMAT_PREFIX}{format}").parse::<Description>());
        let description = description.transpose().map_err(|error| ApiError::invalid("type", error))?;

        let current = self.content(&principal.read_for_write(Freshness::Linearizable).await?)?;
        let granted = self.dubbo_grant(principal, current.as_ref(), Some(text));
        let principal = granted.as_ref().unwrap_or(principal);

        if cas_md5.zip(current.as_ref()).is_some_and(|(md5, current)| md5 != current.md5) {
            let message = "casMd5 is not the hash of the current content";
            return Err(ApiError::new(ErrorCode::RevisionMismatch, message));
        }
        let entry = ConfigAdd { description, ..ConfigAdd::new(self.key()?, text.into(), ValueType::Str) };
        let revision = current.map(|current| current.revision);
        let if_revision = revision.filter(|_| cas_md5.is_some() || granted.is_some());
        principal.put_config(entry, revision.is_some(), if_revision).await
    }

    /// A token that may register an application needs no grant to publish Dubbo's records of it, where it may read them.
    fn dubbo_grant(
        &self,
        principal: &Principal,
        before: Option<&Content>,
        after: Option<&str>,
    ) -> Option<Principal> {
        let application =
            dubbo::publisher(&self.group, &self.data_id, before.map(|it| it.text.as_str()), after)?;
        principal.granted(self.key().ok()?, &Service::new(&self.tenant, "", application).ok()?.ns)
    }

    /// Also succeeds if there is no such entry.
    pub(super) async fn remove(&self, principal: &Principal) -> Result<()> {
        let current = self.content(&principal.read_for_write(Freshness::Linearizable).await?)?;
        let granted = self.dubbo_grant(principal, current.as_ref(), None);
        let if_revision = granted.as_ref().map(|_| current.map_or(Revision(0), |it| it.revision));
        granted.as_ref().unwrap_or(principal).delete_config(self.key()?, if_revision).await
    }
}

/// The hashes of contents, which all listeners share.
#[derive(Default)]
pub(super) struct Hashes(Mutex<HashMap<ConfigId, (Revision, String)>>);

impl Hashes {
    /// Returns the configurations whose content does not have the client's hash, which is empty for no content.
    pub(super) fn changed<'a>(&self, view: &View, listened: &'a [Listened]) -> Result<Vec<&'a ConfigName>> {
        let mut changed = Vec::new();
        for Listened { name, md5 } in listened {
            let current = view.config(&name.key()?)?.map(|record| self.of(record)).unwrap_or_default();
            changed.extend((current != *md5).then_some(name));
        }
        Ok(changed)
    }

    fn of(&self, record: &ConfigRecord) -> String {
        let mut hashes = self.0.lock();
        if let Some((_, md5)) =
            hashes.get(&record.id).filter(|(revision, _)| *revision == record.mod_revision)
        {
            return md5.clone();
        }

        // By then, at least half are of deleted entries.
        if hashes.len() as u64 >= 2 * CONFIG_MAX_ENTRIES {
            hashes.clear();
        }
        let md5 = Content::of(record).md5;
        hashes.insert(record.id, (record.mod_revision, md5.clone()));
        md5
    }
}
