//! Writes and reads a few nodes with many clients, so that many requests for the same node overlap.

use futures_util::future::LocalBoxFuture;
use tokio::task::JoinSet;

use super::interface::{Workload, distinct_weights, join_all, pause};
use crate::actors::{Client, Clients, long_ttl};
use crate::history::{Answer, Floor, Key, Outcome};

const NAMESPACE: &str = "register";
const KEYS: usize = 5;
const CLIENTS: usize = 6;
/// Between two requests of one client.
const INTERVAL_MS: std::ops::Range<u64> = 5..40;
/// After a failed request, before the client tries another member.
const RETRY_MS: std::ops::Range<u64> = 30..120;

#[derive(Debug, Default)]
pub(super) struct Register;

impl Workload for Register {
    fn floor(&self, seconds: u64) -> Floor {
        Floor { acknowledged: 4 * seconds, acknowledged_per_key: seconds / 4, ..Floor::default() }
    }

    fn run(self: Box<Self>, mut clients: Clients) -> LocalBoxFuture<'static, Result<(), String>> {
        Box::pin(async move {
            let mut tasks = JoinSet::new();
            for _ in 0..CLIENTS {
                let client = clients.client();
                tasks.spawn(read_and_write(client, clients.clone()));
            }
            join_all(tasks).await
        })
    }
}

async fn read_and_write(mut client: Client, clients: Clients) -> Result<(), String> {
    // The last revision of each node that this client saw. It is often outdated, so that compare-and-set
    // fails, too.
    let mut seen: [Option<u64>; KEYS] = [None; KEYS];
    while !clients.stop.is_cancelled() {
        let number = client.rng().usize(..KEYS);
        let key = Key { ns: NAMESPACE.to_owned(), host: format!("node-{number}"), port: 80 };
        let (declared, weight) = distinct_weights(client.rng());
        let last_seen = seen[number].or(Some(0));
        let outcome = match client.rng().u32(..100) {
            0..38 => client.read(&key).await,
            38..56 => client.register(&key, declared, clients.next_value(), None, Some(long_ttl())).await,
            56..68 => {
                client.register(&key, declared, clients.next_value(), last_seen, Some(long_ttl())).await
            }
            68..73 => client.register(&key, declared, clients.next_value(), Some(0), Some(long_ttl())).await,
            73..80 => client.set_weight(&key, Some(weight), None).await,
            80..86 => client.set_weight(&key, Some(weight), last_seen).await,
            86..90 => client.set_weight(&key, None, None).await,
            90..96 => client.deregister(&key, None).await,
            _ => client.deregister(&key, last_seen).await,
        };
        match &outcome {
            Outcome::Done(Answer::Node(node)) => seen[number] = Some(node.mod_revision),
            Outcome::Rejected(Answer::Mismatch { current: Some(current) }) => seen[number] = Some(*current),
            Outcome::Done(_) | Outcome::Rejected(_) => seen[number] = None,
            Outcome::NotDone { .. } | Outcome::Unknown { .. } | Outcome::Unexpected { .. } => {
                pause(client.rng(), RETRY_MS, &clients).await;
                continue;
            }
        }
        pause(client.rng(), INTERVAL_MS, &clients).await;
    }
    Ok(())
}
