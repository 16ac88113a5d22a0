//! Watches the feed with several watchers, which resume on one member after another, and writes so that there
//! are changes.

use futures_util::future::LocalBoxFuture;
use tokio::task::JoinSet;

use super::interface::{Workload, distinct_weights, join_all, pause};
use crate::actors::{Client, Clients, long_ttl};
use crate::history::{Floor, Key};

const NAMESPACES: [&str; 3] = ["feed-a", "feed-b", "feed-c"];
/// Watchers of all namespaces. Two more have a filter.
const UNFILTERED_WATCHERS: usize = 3;
const NODES_PER_NAMESPACE: u16 = 5;
const INTERVAL_MS: std::ops::Range<u64> = 20..120;

#[derive(Debug, Default)]
pub(super) struct Feed;

impl Workload for Feed {
    fn floor(&self, seconds: u64) -> Floor {
        // In a short run with many faults the only write of a key may fail.
        let (acknowledged_per_key, changes_per_watcher) = (seconds / 20, seconds / 2);
        Floor { acknowledged_per_key, changes_per_watcher, ..Floor::default() }
    }

    fn run(self: Box<Self>, mut clients: Clients) -> LocalBoxFuture<'static, Result<(), String>> {
        Box::pin(async move {
            (0..UNFILTERED_WATCHERS).for_each(|_| clients.watch(&[]));
            clients.watch(&NAMESPACES[..1]);
            clients.watch(&NAMESPACES[1..]);
            let mut tasks = JoinSet::new();
            for namespace in NAMESPACES {
                let client = clients.client();
                tasks.spawn(write(client, namespace, clients.clone()));
            }
            join_all(tasks).await
        })
    }
}

async fn write(mut client: Client, namespace: &str, clients: Clients) -> Result<(), String> {
    while !clients.stop.is_cancelled() {
        let port = client.rng().u16(1..=NODES_PER_NAMESPACE);
        let key = Key { ns: namespace.to_owned(), host: "watched".to_owned(), port };
        let (declared, weight) = distinct_weights(client.rng());
        match client.rng().u32(..10) {
            0..6 => client.register(&key, declared, clients.next_value(), None, Some(long_ttl())).await,
            6..8 => client.set_weight(&key, Some(weight), None).await,
            _ => client.deregister(&key, None).await,
        };
        pause(client.rng(), INTERVAL_MS, &clients).await;
    }
    Ok(())
}
