//! Takes heartbeats, and runs the tasks that expire silent nodes.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::FutureExt;
use kenger_types::NodeId;
use kenger_types::api::NodeAddress;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use super::cluster::Cluster;
use super::expiry::Expiry;
use super::recorder::Recorder;
use super::relay::Relay;
use super::returns::ReturnQueue;
use super::sessions::{LeaseSessions, Pause};
use super::table::LeaseStats;
use crate::error::ReadError;
use crate::feed::FeedFilter;
use crate::outcome::{HeartbeatOutcome, NodeAges};

/// Takes heartbeats and expires silent nodes. Dropping it ends its tasks.
pub(crate) struct LeaseKeeper {
    recorder: Arc<Recorder>,
    relay: Relay,
    _tasks: JoinSet<()>,
}

impl LeaseKeeper {
    /// Spawns the tasks.
    pub(crate) fn start(sessions: Arc<LeaseSessions>, cluster: Arc<dyn Cluster>) -> Self {
        let mut tasks = JoinSet::new();
        let (returns, return_worker) = ReturnQueue::new(Arc::clone(&sessions), Arc::clone(&cluster));
        let expiry = Expiry::new(Arc::clone(&sessions), Arc::clone(&cluster));
        let recorder = Arc::new(Recorder { sessions, cluster, returns });
        let (relay, relay_worker) = Relay::new(Arc::clone(&recorder));
        tasks.spawn(return_worker.run().boxed());
        tasks.spawn(relay_worker.run().boxed());
        tasks.spawn(expiry.clone().run().boxed());
        tasks.spawn(run_ticks(Arc::clone(&recorder), expiry).boxed());
        Self { recorder, relay, _tasks: tasks }
    }

    /// Takes heartbeats of this member's clients: records them if it leads, else sends them to the leader.
    /// Answers in the order of `nodes`.
    ///
    /// # Errors
    /// There is no leader with a quorum, or too many heartbeats wait. None of them counts.
    pub(crate) async fn heartbeat(
        &self,
        nodes: Vec<NodeAddress>,
    ) -> Result<Vec<HeartbeatOutcome>, ReadError> {
        if nodes.is_empty() {
            return Ok(Vec::new());
        }
        if self.recorder.leads() {
            self.recorder.heartbeat(&nodes).await
        } else {
            self.relay.heartbeat(nodes).await
        }
    }

    /// Takes heartbeats that a follower has sent, and never sends them on.
    ///
    /// # Errors
    /// See [`LeaseKeeper::heartbeat`].
    pub(crate) async fn heartbeat_as_leader(
        &self,
        nodes: &[NodeAddress],
    ) -> Result<Vec<HeartbeatOutcome>, ReadError> {
        self.recorder.heartbeat(nodes).await
    }

    /// Returns the last heartbeat of each node since this member leads, in milliseconds since 1970.
    ///
    /// # Errors
    /// This member does not lead.
    pub(crate) fn last_heard(&self, filter: &FeedFilter) -> Result<HashMap<NodeId, u64>, ReadError> {
        self.recorder.last_heard(filter)
    }

    /// Returns how long ago this member heard from these nodes.
    ///
    /// # Errors
    /// This member does not lead.
    pub(crate) fn ages(&self, ids: &[NodeId]) -> Result<Vec<NodeAges>, ReadError> {
        self.recorder.ages(ids)
    }

    /// Acknowledges no heartbeat and expires no node while the pause is held. Must be called before
    /// leadership is transferred, because the next leader does not know heartbeats that are acknowledged
    /// later.
    pub(crate) fn pause(&self) -> Pause {
        self.recorder.sessions.pause()
    }

    /// Returns counts for metrics. `None` if this member does not lead.
    pub(crate) fn stats(&self) -> Option<LeaseStats> {
        self.recorder.sessions.stats()
    }
}

async fn run_ticks(recorder: Arc<Recorder>, expiry: Expiry) {
    let mut lead = recorder.cluster.watch_lead();
    let mut ticks = tokio::time::interval(recorder.sessions.times().tick);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            // The leases of a new leader begin at once, and not with the next tick.
            changed = lead.changed() => if changed.is_err() { return },
        }
        if recorder.tick() {
            expiry.notify();
        }
    }
}
