//! Asks the registry whether it has heard from the nodes that are in doubt, or from others at their addresses. The feed cannot
//! tell: neither a heartbeat nor an equal registration is a change.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use kenger_sdk::Client;
use kenger_types::NodeId;
use kenger_types::api::HeardQuery;
use tokio::time::{Instant, sleep, timeout};

use super::status::FeedStatus;
use crate::routing::{Confirmation, Router};

/// The pause between questions while a doubt is recent.
const QUICK_INTERVAL: Duration = Duration::from_millis(100);
const RECENT_FOR: Duration = Duration::from_secs(60);
const SLOW_INTERVAL: Duration = Duration::from_secs(1);
/// A question is abandoned after this time, so that the next one includes newer doubts. An election takes less.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(3);

/// Never returns. Sends nothing while no node is in doubt.
pub(crate) async fn confirm_nodes(client: Client, router: Arc<Router>, feed: Arc<FeedStatus>) {
    loop {
        let (ids, starts): (Vec<_>, Vec<_>) = router.nodes_in_doubt().into_iter().unzip();
        let Some(latest) = starts.into_iter().max() else {
            router.doubts_changed.notified().await;
            continue;
        };

        for ids in ids.chunks(HeardQuery::NODES_MAX) {
            let _ = timeout(QUESTION_TIMEOUT, ask(&client, &router, &feed, ids)).await;
            sleep(QUICK_INTERVAL).await;
        }
        if latest.elapsed() > RECENT_FOR {
            let _ = timeout(SLOW_INTERVAL, router.doubts_changed.notified()).await;
        }
    }
}

/// Retries until the router has the response.
async fn ask(client: &Client, router: &Router, feed: &FeedStatus, ids: &[NodeId]) {
    let query = HeardQuery::new(ids.to_vec());
    loop {
        let asked_at = Instant::now();
        match client.nodes_heard(&query).await {
            // Without the feed, the members may be those of another cluster, and a node's new id would never arrive.
            Ok(_) if feed.report().member.is_none() => {}
            Ok(nodes) => {
                let heard: HashMap<_, _> = nodes.into_iter().map(|node| (node.id, node)).collect();
                return router.confirm(&|id| Some(Confirmation { heard: *heard.get(&id)?, asked_at }));
            }
            // The feed logs an outage.
            Err(error) => tracing::debug!(%error, "cannot ask the registry about nodes"),
        }
        sleep(SLOW_INTERVAL).await;
    }
}
