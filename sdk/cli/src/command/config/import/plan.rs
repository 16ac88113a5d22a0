//! Compares the entries of a file with the stored ones, and divides the changes into batches.

use std::collections::BTreeMap;

use kenger_types::api::{ConfigBatch, ConfigPut, ConfigRemoval};
use kenger_types::config::{ConfigEntry, ConfigValue};
use kenger_types::limits::{CONFIG_BATCH_MAX_BYTES, CONFIG_MAX_BYTES, CONFIG_MAX_ENTRIES};
use kenger_types::token::KeyPrefix;
use kenger_types::{ConfigKey, Description, Invalid, Revision};

use crate::command::config::draft::{Draft, stored_value};

pub(super) type Stored = BTreeMap<ConfigKey, StoredEntry>;

pub(super) struct StoredEntry {
    pub(super) content: Content,
    mod_revision: Revision,
}

impl StoredEntry {
    pub(super) fn new(entry: ConfigEntry) -> Result<(ConfigKey, Self), Invalid> {
        let content =
            Content { value: stored_value(&entry)?, description: entry.description, is_secret: entry.secret };
        Ok((entry.key, Self { content, mod_revision: entry.mod_revision }))
    }
}

#[derive(PartialEq)]
pub(super) struct Content {
    pub(super) value: ConfigValue,
    pub(super) description: Description,
    pub(super) is_secret: bool,
}

impl Content {
    fn bytes(&self) -> usize {
        self.value.json().len() + self.description.as_str().len()
    }
}

pub(super) struct Change<'a> {
    pub(super) key: &'a ConfigKey,
    pub(super) before: Option<&'a Content>,
    /// `None` deletes the entry.
    pub(super) after: Option<Content>,
    revision: Revision,
}

/// What an import does.
pub(super) struct Plan<'a> {
    /// Ordered by key.
    pub(super) changes: Vec<Change<'a>>,
    pub(super) unchanged: usize,
    /// The hidden entries that are not stored.
    pub(super) missing: Vec<&'a ConfigKey>,
}

impl<'a> Plan<'a> {
    /// Fails unless the result fits into the store.
    pub(super) fn new(
        drafts: &'a [Draft],
        stored: &'a Stored,
        prune: Option<&KeyPrefix>,
    ) -> Result<Self, Invalid> {
        let mut wanted = BTreeMap::new();
        for draft in drafts {
            if wanted.insert(&draft.key, Some(draft)).is_some() {
                return Err(Invalid(format!("{:?} appears twice", draft.key)));
            }
        }
        for key in stored.keys().filter(|key| prune.is_some_and(|prefix| prefix.covers(key.as_str()))) {
            wanted.entry(key).or_default();
        }

        let mut plan = Self { changes: Vec::new(), unchanged: 0, missing: Vec::new() };
        for (key, draft) in wanted {
            let before = stored.get(key).map(|entry| &entry.content);
            let revision = stored.get(key).map_or(Revision(0), |entry| entry.mod_revision);
            match draft.map(|draft| complete(draft, before)) {
                Some(None) => plan.missing.push(key),
                Some(after) if after.as_ref() == before => plan.unchanged += 1,
                after => plan.changes.push(Change { key, before, after: after.flatten(), revision }),
            }
        }
        plan.check_limits(stored).map(|()| plan)
    }

    fn check_limits(&self, stored: &Stored) -> Result<(), Invalid> {
        let mut contents: BTreeMap<_, _> =
            stored.iter().map(|(key, entry)| (key, Some(&entry.content))).collect();
        contents.extend(self.changes.iter().map(|change| (change.key, change.after.as_ref())));
        let sizes = Vec::from_iter(
            contents.into_iter().filter_map(|(key, content)| Some(key.as_str().len() + content?.bytes())),
        );

        for (total, max, unit) in
            [(sizes.len(), CONFIG_MAX_ENTRIES, "entries"), (sizes.iter().sum(), CONFIG_MAX_BYTES, "bytes")]
        {
            if total as u64 > max {
                return Err(Invalid(format!(
                    "the configuration would have {total} {unit}; the limit is {max}"
                )));
            }
        }
        Ok(())
    }

    /// Each batch fails if one of its entries has changed since it was listed.
    pub(super) fn batches(&self) -> Vec<ConfigBatch> {
        // Entries that go or shrink make room for the others.
        let mut changes = Vec::from_iter(&self.changes);
        changes.sort_by_key(|change| {
            change.after.as_ref().map(Content::bytes) > change.before.map(Content::bytes)
        });

        let mut batches = Vec::new();
        let mut batch = ConfigBatch::default();
        let mut batch_bytes = 0;
        for Change { key, before, after, revision } in changes {
            let versions = before.iter().copied().chain(after);
            let bytes = ConfigBatch::write_bytes(key, versions.map(|it| (&it.value, &it.description)));
            if batch_bytes + bytes > CONFIG_BATCH_MAX_BYTES {
                batches.push(std::mem::take(&mut batch));
                batch_bytes = 0;
            }

            batch_bytes += bytes;
            let key = ConfigKey::clone(key);
            let if_revision = Some(*revision);
            match after {
                Some(Content { value, description, is_secret }) => {
                    // Members of 0.13 reject the field.
                    let secret =
                        Some(*is_secret).filter(|mark| *mark != before.is_some_and(|it| it.is_secret));
                    let description = Some(description.clone());
                    batch.put.push(ConfigPut { key, value: value.clone(), description, secret, if_revision });
                }
                None => batch.delete.push(ConfigRemoval { key, if_revision }),
            }
        }
        batches.extend((batch_bytes > 0).then_some(batch));
        batches
    }
}

/// Takes what the file does not say from the stored entry. Returns `None` if neither has a value.
fn complete(draft: &Draft, before: Option<&Content>) -> Option<Content> {
    Some(Content {
        value: draft.value.clone().or_else(|| Some(before?.value.clone()))?,
        description: draft
            .description
            .clone()
            .or_else(|| Some(before?.description.clone()))
            .unwrap_or_default(),
        is_secret: draft.is_secret.unwrap_or(before.is_some_and(|before| before.is_secret)),
    })
}
