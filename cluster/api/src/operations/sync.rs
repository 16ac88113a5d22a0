//! The nodes that receive traffic, for clients that poll.

use std::sync::Arc;
use std::time::Duration;

use kenger_cluster::state::{NamespaceRecord, State};
use kenger_cluster::{FeedFilter, FeedItem, read_pool};
use kenger_types::api::SyncNode;
use kenger_types::{HealthPath, NamespaceName, Revision, Wait};
use schemars::JsonSchema;
use serde::Deserialize;

use super::{At, Authorized, Consistency, List, Namespaces, Result, read, role};
use crate::api::Api;
use crate::error::HttpError;
use crate::fold::FoldedWeights;

#[derive(Deserialize, JsonSchema)]
pub(crate) struct SyncQuery {
    pub(crate) ns: Option<Namespaces>,
    /// The revision that the client has. Required with `wait`.
    pub(crate) since: Option<Revision>,
    /// Waits at most this long for a change after `since`.
    pub(crate) wait: Option<Wait>,
    #[serde(default)]
    pub(crate) consistency: Consistency,
}

/// The namespaces of a state that a caller has asked for and may read.
pub(crate) struct Pools {
    pub(crate) state: Arc<State>,
    pub(crate) filter: FeedFilter,
}

/// The online nodes of a namespace, and the silent ones while they are most of it (see [`kenger_types::silence`]).
pub(crate) struct Pool {
    pub(crate) name: NamespaceName,
    pub(crate) health_path: HealthPath,
    pub(crate) nodes: List<SyncNode>,
}

impl Pools {
    /// Recently deleted namespaces come last, without nodes.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Pool> {
        let present = self.filter.namespaces_in(&self.state);
        let deleted = self.state.deleted_namespaces().filter(|name| self.filter.wants(name));

        present.map(|namespace| self.pool(namespace)).chain(deleted.map(|name| Pool {
            name: name.clone(),
            health_path: HealthPath::default(),
            nodes: List::new(std::iter::empty()),
        }))
    }

    fn pool(&self, namespace: &NamespaceRecord) -> Pool {
        let folded = FoldedWeights::new(&self.state, namespace);
        let default_path = namespace.health_path.clone();
        let nodes = self.state.candidates_of(namespace.id).into_iter().map(move |node| {
            let mut view = SyncNode::new(
                node.host.clone(),
                node.port,
                folded.as_ref().map_or_else(|| node.weight(), |folded| folded.of(node.id)),
                node.health_path.as_ref().unwrap_or(&default_path).clone(),
            );
            view.metadata = node.metadata.clone();
            view
        });
        Pool {
            name: namespace.name.clone(),
            health_path: namespace.health_path.clone(),
            nodes: List::new(nodes),
        }
    }
}

/// With `since` and `wait`, first waits for a change after that revision.
pub(crate) async fn pools(api: &Api, caller: &Authorized<role::Read>, query: SyncQuery) -> Result<At<Pools>> {
    let filter = caller.filter(query.ns.clone().map(Into::into))?;

    if let Some((since, wait)) = waiting(&query)? {
        api.prepare_read(query.consistency.is_stale()).await?;
        let has_changed = changed_since(api, since, &filter, wait).await;

        // Without a change here, another member may still have acknowledged one, so the read is repeated.
        if has_changed && !query.consistency.is_stale() {
            let state = api.member().state();
            return Ok(At::new(state.revision(), Pools { state, filter }));
        }
    }
    Ok(read(api, query.consistency).await?.map(|state| Pools { state, filter }))
}

fn waiting(query: &SyncQuery) -> Result<Option<(Revision, Duration)>> {
    let Some(wait) = query.wait else { return Ok(None) };
    let since = query
        .since
        .ok_or_else(|| HttpError::invalid("since", "is needed with wait: the revision of your data"))?;
    Ok(Some((since, wait.get())))
}

/// Waits until a change after `since` matches the filter. Returns false after `wait`. Returns true immediately if the
/// feed does not have `since`.
pub(crate) async fn changed_since(api: &Api, since: Revision, filter: &FeedFilter, wait: Duration) -> bool {
    // One revision may wake thousands of polls.
    read_pool::enter().await;

    let mut subscription = api.member().subscribe(Some(since), filter.clone().for_lookups());
    let changed = async {
        loop {
            match subscription.next().await {
                Ok(FeedItem::UpToDate(_)) => {}
                // Only the configuration or a route has changed.
                Ok(FeedItem::Event(event))
                    if event.changed_lookups().next().is_none() && !filter.is_config() => {}
                Ok(FeedItem::Event(_) | FeedItem::Snapshot(_)) | Err(_) => return,
            }
        }
    };
    tokio::select! {
        // `timeout` looks for a change first, so one that has already happened counts even if `wait` is over.
        outcome = tokio::time::timeout(wait, changed) => outcome.is_ok(),
        () = api.stopping.cancelled() => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_needs_a_revision_and_has_a_limit() {
        let parse = |text: &str| {
            crate::wire::query::parse(Some(text))
                .and_then(|query| waiting(&query))
                .map_err(|error| error.error().field.clone().unwrap())
        };
        assert_eq!(parse("since=7&wait=30s"), Ok(Some((Revision(7), Duration::from_secs(30)))));
        assert_eq!(parse("since=7&wait=1500ms"), Ok(Some((Revision(7), Duration::from_millis(1_500)))));
        assert_eq!(parse("since=7"), Ok(None));
        assert_eq!(parse(""), Ok(None));
        assert_eq!(parse("wait=30s"), Err("since".to_owned()));
        for wrong in ["wait=3M&since=1", "wait=301s&since=1", "wait=-1s&since=1", "wait=&since=1"] {
            assert_eq!(parse(wrong), Err("wait".to_owned()), "{wrong}");
        }
        assert_eq!(parse("wait=1s&since=x"), Err("since".to_owned()));
    }
}
