//! Decides whether a file may replace an object.
//!
//! A file may change a part that is still as its export has seen it, or as a file has written it since. If neither is known,
//! it may too. Parts count separately, so that a file which hides a password does not conflict with its rotation.

use std::collections::{BTreeMap, HashMap};

use hmac::{Hmac, Mac};
use kenger_types::Revision;
use kenger_types::api::{FileObject, FileRequest, LaterChange, fingerprint};
use serde::{Deserialize, Serialize};
use sha2::Sha256;

/// Fingerprints by the name of their part.
pub(super) type Parts = BTreeMap<String, String>;

/// What files have last written, by the name of the part.
pub(super) type Writes = BTreeMap<String, Write>;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Write {
    fingerprint: String,
    /// Tells two writes of the same content apart.
    revision: Revision,
}

/// Identifies an object in digests and records.
pub(super) fn object_id(kind: &str, name: &str) -> String {
    fingerprint(&format!("{kind}\n{name}"))
}

/// What the members know about the object of a file.
pub(super) struct Known {
    pub(super) id: String,
    /// Has all parts.
    pub(super) stored: Parts,
    pub(super) recorded: Writes,
}

/// Makes digests. Without the cluster's key, nobody can test guesses of a secret against one.
pub(super) struct Signer {
    mac: Hmac<Sha256>,
    /// Begins each digest.
    cluster: String,
}

impl Signer {
    #[expect(clippy::expect_used, reason = "HMAC accepts keys of any length")]
    pub(super) fn new(key: &str) -> Self {
        let mac = Hmac::new_from_slice(key.as_bytes()).expect("any key is valid");
        let signer = Self { mac, cluster: String::new() };
        Self { cluster: signer.tag(""), ..signer }
    }

    /// Returns `CLUSTER-REVISION`, which stands for the objects that an export lacks. `deleted` are the records of those that do not exist.
    /// With the revision of the last one, a file tells a name that was free from one that it has added and a command has deleted.
    pub(super) fn others(&self, deleted: impl Iterator<Item = Writes>) -> String {
        let writes = deleted.flat_map(BTreeMap::into_values).filter(|write| !write.fingerprint.is_empty());
        format!("{}-{}", self.cluster, writes.map(|write| write.revision).max().unwrap_or_default())
    }

    /// Returns `CLUSTER-OBJECT-PART-PART…`, for the object as an export has listed it.
    pub(super) fn digest(&self, known: &Known, listed: &FileObject) -> String {
        let parts = known
            .stored
            .iter()
            .map(|(part, stored)| self.part(known, part, listed.parts.get(part).unwrap_or(stored)));
        Vec::from_iter([self.cluster.clone(), known.id.clone()].into_iter().chain(parts)).join("-")
    }

    /// Returns the tag of the content. If that has overwritten what a file wrote, a dot and the tag of that write follow. So a
    /// command that returns to an earlier content does not make it match again, whether an export or a write had it.
    fn part(&self, known: &Known, part: &str, content: &str) -> String {
        let overwritten = known.recorded.get(part).filter(|write| write.fingerprint != content);
        self.tag(&[&known.id, part, content].join("\n"))
            + &overwritten.map(|it| self.suffix(it)).unwrap_or_default()
    }

    fn suffix(&self, overwritten: &Write) -> String {
        format!(".{}", self.tag(&overwritten.revision.to_string()))
    }

    fn tag(&self, text: &str) -> String {
        const DIGITS: usize = 8;

        let mut tag = format!("{:x}", self.mac.clone().chain_update(text).finalize().into_bytes());
        tag.truncate(DIGITS);
        tag
    }
}

/// What a file knows about this cluster. The digests of another cluster say nothing.
pub(super) struct Export<'a> {
    signer: Signer,
    /// The tags of the parts, by the id of their object.
    tags: HashMap<&'a str, Vec<&'a str>>,
    /// From [`Signer::others`]. Without it, nothing is known about an object without a digest.
    others: Option<Revision>,
}

impl<'a> Export<'a> {
    pub(super) fn new(signer: Signer, request: &'a FileRequest) -> Self {
        let own = request
            .digests
            .iter()
            .filter_map(|digest| digest.strip_prefix(&signer.cluster)?.strip_prefix('-'));
        let others = own.clone().filter_map(|digest| digest.parse().ok()).min().map(Revision);
        let objects = own.filter_map(|digest| digest.split_once('-'));
        let tags = objects.map(|(id, tags)| (id, tags.splitn(4, '-').collect())).collect();
        Self { signer, tags, others }
    }

    /// Returns the change that the file would undo.
    pub(super) fn conflict(&self, known: &Known, wanted: &FileObject) -> Option<LaterChange> {
        let is_exported = self.tags.contains_key(known.id.as_str());
        let may_replace = |part: &str, stored: &String| {
            let recorded = known.recorded.get(part);
            let is_free = match self.others {
                Some(others) => stored.is_empty() && recorded.is_none_or(|write| write.revision <= others),
                None => recorded.is_none(),
            };
            self.accounts_for(known, part) || (is_free && !is_exported)
        };

        let mut changed = known
            .stored
            .iter()
            .filter(|(part, stored)| wanted.parts.get(*part).is_some_and(|it| it != *stored));
        if changed.all(|(part, stored)| may_replace(part, stored)) {
            return None;
        }
        Some(if known.stored.values().all(String::is_empty) {
            LaterChange::Deleted
        } else if is_exported || known.recorded.values().any(|write| !write.fingerprint.is_empty()) {
            LaterChange::Changed
        } else {
            LaterChange::Added
        })
    }

    /// Returns the record after the file was applied. A part that its digest covers needs none, and with one, an older file
    /// could replace it.
    pub(super) fn record(&self, known: &Known, wanted: &FileObject, revision: Revision) -> Writes {
        let mut recorded = known.recorded.clone();
        for (part, stored) in &known.stored {
            // The same content again must not look like the write of a name that was free at the export.
            let is_earlier = !self.tags.contains_key(known.id.as_str())
                && known.recorded.get(part).is_some_and(|write| Some(write.revision) <= self.others);
            if wanted.parts.get(part) == Some(stored) && (is_earlier || !self.accounts_for(known, part)) {
                recorded.insert(part.clone(), Write { fingerprint: stored.clone(), revision });
            }
        }
        recorded
    }

    /// Returns whether a part is stored as the export has seen it, or as a file has written it since.
    fn accounts_for(&self, known: &Known, part: &str) -> bool {
        let Some(stored) = known.stored.get(part) else { return false };
        let tags = self.tags.get(known.id.as_str()).into_iter().flatten();
        let tag = known.stored.keys().zip(tags).find(|(name, _)| *name == part).map_or("", |(_, tag)| tag);

        let is_later = |write: &Write| !tag.ends_with(&self.signer.suffix(write));
        let is_written =
            known.recorded.get(part).is_some_and(|write| write.fingerprint == *stored && is_later(write));
        is_written || self.signer.part(known, part, stored) == tag
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One object with one part. The empty text stands for its absence.
    struct Cluster {
        key: &'static str,
        known: Known,
        revision: Revision,
    }

    fn object(content: &str) -> FileObject {
        let mut object = FileObject::absent("route", "a");
        object.parts = [("spec".to_owned(), content.to_owned())].into();
        object
    }

    impl Cluster {
        fn new(key: &'static str, content: &str) -> Self {
            Self {
                key,
                revision: Revision(0),
                known: Known {
                    id: object_id("route", "a"),
                    stored: object(content).parts,
                    recorded: Writes::new(),
                },
            }
        }

        fn command(&mut self, content: &str) {
            self.known.stored = object(content).parts;
        }

        fn export(&self) -> FileRequest {
            let signer = Signer::new(self.key);
            let content = &self.known.stored["spec"];
            let mut file = FileRequest::default();
            file.digests
                .push(signer.others(content.is_empty().then(|| self.known.recorded.clone()).into_iter()));
            file.digests.extend((!content.is_empty()).then(|| signer.digest(&self.known, &object(content))));
            file
        }

        fn apply(&mut self, file: &FileRequest, content: &str) -> Option<LaterChange> {
            let export = Export::new(Signer::new(self.key), file);
            let conflict = export.conflict(&self.known, &object(content));
            if conflict.is_none() {
                self.command(content);
                self.revision = self.revision.next();
                self.known.recorded = export.record(&self.known, &object(content), self.revision);
            }
            conflict
        }
    }

    #[test]
    fn any_sequence_of_edits_and_reverts_passes_in_each_cluster() {
        let file = Cluster::new("key", "a").export();
        for mut cluster in [Cluster::new("key", "a"), Cluster::new("other", ""), Cluster::new("other", "x")] {
            for content in ["a", "b", "c", "b", "a", "", "a", "a", "b"] {
                assert_eq!(cluster.apply(&file, content), None, "{content:?} in {}", cluster.key);
            }
        }
    }

    #[test]
    fn a_command_stays_until_the_file_has_it() {
        for (exported, command, change) in
            [("a", "b", LaterChange::Changed), ("a", "", LaterChange::Deleted), ("", "b", LaterChange::Added)]
        {
            let mut cluster = Cluster::new("key", exported);
            let old = cluster.export();
            cluster.command(command);
            assert_eq!(cluster.apply(&old, exported), Some(change));

            let new = cluster.export();
            assert_eq!(cluster.apply(&new, command), None);
            assert_eq!(cluster.export(), new);
            assert_eq!(cluster.apply(&new, "c"), None);
        }
    }

    #[test]
    fn applying_a_new_export_does_not_admit_an_old_one() {
        let mut cluster = Cluster::new("key", "a");
        let old = cluster.export();
        cluster.command("b");
        assert_eq!(cluster.apply(&cluster.export(), "b"), None);
        assert_eq!(cluster.apply(&old, "a"), Some(LaterChange::Changed));
    }

    #[test]
    fn an_edit_that_a_command_has_taken_back_needs_a_new_export() {
        let mut cluster = Cluster::new("key", "a");
        let file = cluster.export();
        assert_eq!(cluster.apply(&file, "b"), None);
        cluster.command("a");
        assert_eq!(cluster.apply(&file, "b"), Some(LaterChange::Changed));
        assert_eq!(cluster.apply(&cluster.export(), "b"), None);
    }

    #[test]
    fn a_command_that_returns_to_what_an_earlier_file_wrote_stays() {
        for earlier in ["a", ""] {
            let mut cluster = Cluster::new("key", "x");
            assert_eq!(cluster.apply(&FileRequest::default(), earlier), None);
            cluster.command("b");
            let file = cluster.export();
            assert_eq!(cluster.apply(&file, "b"), None);

            cluster.command(earlier);
            assert!(cluster.apply(&file, "b").is_some());
            for content in [earlier, "b", earlier, "b"] {
                assert_eq!(cluster.apply(&file, content), None);
            }
        }
    }

    #[test]
    fn a_deleted_name_is_free_only_for_a_later_export() {
        let mut cluster = Cluster::new("key", "");
        for _ in 0..2 {
            let file = cluster.export();
            assert_eq!(cluster.apply(&file, "a"), None);
            cluster.command("");
            assert_eq!(cluster.apply(&file, "a"), Some(LaterChange::Deleted));
        }
    }

    #[test]
    fn a_file_without_digests_is_checked_from_its_second_use() {
        let file = FileRequest::default();
        let mut cluster = Cluster::new("key", "a");
        assert_eq!(cluster.apply(&file, "b"), None);
        cluster.command("c");
        assert_eq!(cluster.apply(&file, "b"), Some(LaterChange::Changed));
        assert_eq!(cluster.apply(&file, "c"), None);
        assert_eq!(cluster.apply(&file, "d"), None);
    }
}
