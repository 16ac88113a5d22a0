//! The query parameters of the feeds.

use kenger_types::Revision;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::operations::{Consistency, Namespaces};

/// The member that sends the feed.
#[derive(Debug, Clone, Copy, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum FeedSource {
    /// The member that received the request.
    #[default]
    Any,
    /// The leader; other members redirect to it.
    Leader,
}

#[derive(Default, Deserialize, JsonSchema)]
pub(crate) struct WatchQuery {
    pub(super) ns: Option<Namespaces>,
    #[serde(default)]
    pub(super) from: FeedSource,
    #[serde(default)]
    pub(super) consistency: Consistency,
    /// Resumes after this revision. Default: begins with a snapshot.
    pub(super) since: Option<Revision>,
    /// Another name of `since`.
    pub(super) last_event_id: Option<Revision>,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct ConfigWatchQuery {
    #[serde(default)]
    pub(super) from: FeedSource,
    #[serde(default)]
    pub(super) consistency: Consistency,
    /// Resumes after this revision. Default: begins with a snapshot.
    pub(super) since: Option<Revision>,
    /// Another name of `since`.
    pub(super) last_event_id: Option<Revision>,
}

impl From<ConfigWatchQuery> for WatchQuery {
    fn from(ConfigWatchQuery { from, consistency, since, last_event_id }: ConfigWatchQuery) -> Self {
        Self { from, consistency, since, last_event_id, ..Self::default() }
    }
}
