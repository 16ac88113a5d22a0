//! The nodes that gateways find unhealthy, for the remarks about a change.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use kenger_cluster::Member;
use kenger_page::NodeReports;
use kenger_types::NodeId;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Each lookup asks all gateways for a report, so the changes within this time share one.
const AGE_MAX: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(crate) struct FailingNodes(Mutex<Option<(Instant, Arc<HashSet<NodeId>>)>>);

impl FailingNodes {
    /// Returns none if the leader does not respond.
    pub(crate) async fn get(&self, member: &Member) -> Arc<HashSet<NodeId>> {
        let mut last = self.0.lock().await;
        if let Some((_, nodes)) = last.as_ref().filter(|(at, _)| at.elapsed() < AGE_MAX) {
            return Arc::clone(nodes);
        }

        let _ = member.refresh_gateways().await;
        let gateways = member.gateways().await.unwrap_or_default();
        let nodes = Arc::new(NodeReports::new(&gateways).failing().collect());
        Arc::clone(&last.insert((Instant::now(), nodes)).1)
    }
}
