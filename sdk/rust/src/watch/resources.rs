//! Tracks which resources the user of a watch has, to compare them with the digest in bookmarks.

use std::collections::BTreeMap;

use kenger_types::feed::{ChangeEvent, SnapshotEvent};
use kenger_types::resource::{Resource, ResourceKey};
use kenger_types::{FeedDigest, Revision};

use super::event::DisconnectReason;

/// The `mod_revision` of each resource at the cursor.
#[derive(Debug, Default)]
pub(super) struct KnownResources(BTreeMap<ResourceKey, Revision>);

impl KnownResources {
    pub(super) fn extend<'a>(&mut self, resources: impl IntoIterator<Item = &'a Resource>) {
        self.0.extend(resources.into_iter().map(|resource| (resource.key(), resource.mod_revision)));
    }

    pub(super) fn snapshot(&mut self, event: &SnapshotEvent) {
        self.0.clear();
        self.extend(&event.resources);
    }

    pub(super) fn change(&mut self, event: &ChangeEvent) {
        for key in &event.deleted_resources {
            self.0.remove(key);
        }
        self.extend(&event.resources);
    }

    /// A bookmark has no digest if the member is ahead of it.
    pub(super) fn check(&self, expected: Option<FeedDigest>) -> Result<(), DisconnectReason> {
        let parts = self.0.iter().map(|(key, revision)| FeedDigest::of_resource(key, *revision));
        match expected {
            Some(expected) if expected != parts.sum() => Err(DisconnectReason::ResourcesDiffer),
            _ => Ok(()),
        }
    }
}
