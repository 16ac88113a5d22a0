//! Registers nodes and sets their weights once, and from then on only reads them, while other nodes change
//! all the time. Old writes must survive snapshots, log compaction and restarts.

use futures_util::future::LocalBoxFuture;
use tokio::task::JoinSet;

use super::interface::{Workload, distinct_weights, join_all, pause};
use crate::actors::{Client, Clients, Setup, long_ttl};
use crate::history::{Floor, Key, Outcome};

const NAMESPACE: &str = "settled";
const SETTLED_NODES: u16 = 6;
const CHANGING_NODES: u16 = 3;
const SNAPSHOT_AFTER_ENTRIES: u64 = 40;
const SNAPSHOT_KEEP_ENTRIES: u64 = 5;
/// Between two requests of one client.
const INTERVAL_MS: std::ops::Range<u64> = 10..40;
const DECLARED_WEIGHT: u32 = 100;

#[derive(Debug, Default)]
pub(super) struct Settled;

impl Workload for Settled {
    fn prepare(&mut self, setup: &mut Setup) {
        let settings = &mut setup.settings;
        settings.snapshot_after_entries = settings.snapshot_after_entries.min(SNAPSHOT_AFTER_ENTRIES);
        settings.snapshot_keep_entries = settings.snapshot_keep_entries.min(SNAPSHOT_KEEP_ENTRIES);
    }

    fn floor(&self, seconds: u64) -> Floor {
        Floor { acknowledged: 4 * seconds, acknowledged_per_key: 1, ..Floor::default() }
    }

    fn run(self: Box<Self>, mut clients: Clients) -> LocalBoxFuture<'static, Result<(), String>> {
        Box::pin(async move {
            let mut tasks = JoinSet::new();
            for port in 1..=SETTLED_NODES {
                let client = clients.client();
                tasks.spawn(write_once_and_read(client, key("settled", port), clients.clone()));
            }
            for port in 1..=CHANGING_NODES {
                let client = clients.client();
                tasks.spawn(write_always(client, key("restless", port), clients.clone()));
            }
            join_all(tasks).await
        })
    }
}

fn key(host: &str, port: u16) -> Key {
    Key { ns: NAMESPACE.to_owned(), host: host.to_owned(), port }
}

async fn write_once_and_read(mut client: Client, key: Key, clients: Clients) -> Result<(), String> {
    let (_, weight) = distinct_weights(client.rng());
    let (mut is_registered, mut has_weight) = (false, false);
    while !clients.stop.is_cancelled() {
        if !is_registered {
            let outcome =
                client.register(&key, DECLARED_WEIGHT, clients.next_value(), None, Some(long_ttl())).await;
            is_registered = matches!(outcome, Outcome::Done(_));
        } else if !has_weight {
            has_weight = matches!(client.set_weight(&key, Some(weight), None).await, Outcome::Done(_));
        } else {
            client.read(&key).await;
        }
        pause(client.rng(), INTERVAL_MS, &clients).await;
    }
    Ok(())
}

async fn write_always(mut client: Client, key: Key, clients: Clients) -> Result<(), String> {
    while !clients.stop.is_cancelled() {
        client.register(&key, DECLARED_WEIGHT, clients.next_value(), None, Some(long_ttl())).await;
        pause(client.rng(), INTERVAL_MS, &clients).await;
    }
    Ok(())
}
