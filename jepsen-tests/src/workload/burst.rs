//! Many clients write at the same moment, so that their writes share a group and a stored value.

use futures_util::future::LocalBoxFuture;
use tokio::task::JoinSet;
use tokio::time::{Duration, Instant, MissedTickBehavior, interval_at};

use super::interface::{Workload, join_all};
use crate::actors::{Client, Clients, long_ttl};
use crate::history::{Floor, Key};

const NAMESPACE: &str = "burst";
/// Each has a dedicated node, which keeps the search for a linearization short.
const CLIENTS: u16 = 16;
const INTERVAL: Duration = Duration::from_millis(300);

#[derive(Debug, Default)]
pub(super) struct Burst;

impl Workload for Burst {
    fn floor(&self, _seconds: u64) -> Floor {
        Floor { acknowledged_per_key: 1, ..Floor::default() }
    }

    fn run(self: Box<Self>, mut clients: Clients) -> LocalBoxFuture<'static, Result<(), String>> {
        Box::pin(async move {
            let start = Instant::now();
            let mut tasks = JoinSet::new();
            for port in 1..=CLIENTS {
                let key = Key { ns: NAMESPACE.to_owned(), host: "127.0.0.1".to_owned(), port };
                tasks.spawn(write(clients.client(), clients.clone(), key, start));
            }
            join_all(tasks).await
        })
    }
}

async fn write(mut client: Client, clients: Clients, key: Key, start: Instant) -> Result<(), String> {
    let mut bursts = interval_at(start, INTERVAL);
    bursts.set_missed_tick_behavior(MissedTickBehavior::Skip);

    while clients.stop.run_until_cancelled(bursts.tick()).await.is_some() {
        client.register(&key, 100, clients.next_value(), None, Some(long_ttl())).await;
        client.read(&key).await;
    }
    Ok(())
}
