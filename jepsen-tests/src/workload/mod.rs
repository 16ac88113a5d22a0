//! Uses the cluster while nemeses inject faults. Each workload has a file, and an entry in [`all`].

mod batches;
mod bulk;
mod burst;
mod expiry;
mod feed;
mod gateway;
mod heartbeat;
mod interface;
mod probes;
mod register;
mod rollout;
mod settled;
mod traffic;

pub use interface::{Entry, STOP_LIMIT, Workload};

use crate::history::{BATCHES, BULK, PROBES};

/// Returns all workloads.
pub fn all() -> Vec<Entry> {
    vec![
        Entry {
            name: "register",
            about: "compare-and-set writes and linearizable reads of a few nodes, at any member",
            create: || Box::new(register::Register),
        },
        Entry {
            name: "feed",
            about: "watchers, some with a filter, that resume on other members, and some writes",
            create: || Box::new(feed::Feed),
        },
        Entry {
            name: "settled",
            about: "nodes whose weight is set once, then only read, while snapshots are frequent",
            create: || Box::new(settled::Settled),
        },
        Entry {
            name: BULK,
            about: "the largest possible registrations, and a feed ring that holds few of them",
            create: || Box::new(bulk::Bulk),
        },
        Entry {
            name: "burst",
            about: "many registrations at the same moment, which are committed and stored together",
            create: || Box::new(burst::Burst),
        },
        Entry {
            name: BATCHES,
            about: "batches that set or delete a group of configuration keys, with readers and watchers of it",
            create: || Box::new(batches::Batches),
        },
        Entry {
            name: "expiry",
            about: "heartbeats at the moment when the node expires",
            create: || Box::new(expiry::Expiry),
        },
        Entry {
            name: "heartbeat",
            about: "nodes with regular heartbeats, and nodes that stop and must be deleted",
            create: || Box::new(heartbeat::Heartbeat),
        },
        Entry {
            name: "gateway",
            about: "requests through a gateway while services start, change their weight and stop",
            create: || Box::new(gateway::Gateway),
        },
        Entry {
            name: "rollout",
            about: "releases of new versions, good ones and bad ones, under requests through a gateway",
            create: || Box::new(rollout::Rollouts),
        },
        Entry {
            name: PROBES,
            about: "writes, heartbeats and a watcher at every member, and `kengerctl cluster status`",
            create: || Box::new(probes::Probes),
        },
    ]
}
