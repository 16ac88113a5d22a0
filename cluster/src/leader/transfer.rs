//! Transfers leadership, so that the other members need not wait for an election timeout when the leader stops.

use std::time::Duration;

use kenger_types::MemberId;
use openraft::async_runtime::WatchReceiver;
use openraft::{Instant, ServerState};
use tokio::time::timeout;

use super::call::LeaderCall;
use super::leadership::LeadTerm;
use crate::peer::{PeerAddress, Peers, Purpose, Request};
use crate::raft::{ElectionGate, Raft};
use crate::raft_types::Metrics;

/// Most members that are tried, one after the other.
const CANDIDATES_MAX: usize = 2;

/// A candidate may take this long to answer that it runs.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Transfers leadership to one of the first `candidates`, and waits until this member no longer leads.
/// Returns false if no other member took over in time. Does nothing on a follower or in a cluster with one voter.
///
/// The caller must have called `Observer::step_down`.
pub(crate) async fn transfer_leadership(
    raft: &Raft,
    leader: &LeaderCall,
    elections: &ElectionGate,
    candidates: &[MemberId],
) -> bool {
    let LeaderCall { peers, timing, observer, .. } = leader;
    let mut metrics = raft.metrics();
    let seen = metrics.borrow_and_update().clone();
    if seen.state != ServerState::Leader {
        return true;
    }
    for &MemberId(candidate) in candidates.iter().take(CANDIDATES_MAX) {
        // Raft sends no heartbeats during a transfer. A transfer to a member that is stopping as well would
        // fail and leave the cluster without a leader for an election timeout.
        if !is_running(candidate, &seen, peers).await {
            continue;
        }
        tracing::info!(to = candidate, "transferring leadership");
        let sync_allowance = elections.pause_for_transfer();
        if raft.trigger().transfer_leader(candidate).await.is_err() {
            return false;
        }
        // After a transfer that has timed out, Raft elects this member again. So each attempt can have another term.
        let Ok(term) = raft.with_raft_state(|state| state.vote_ref().leader_id.term).await else {
            return false;
        };
        observer.resign(LeadTerm(term.0));

        let stepped_down = async {
            while matches!(metrics.borrow_and_update().state, ServerState::Leader | ServerState::Candidate) {
                if metrics.changed().await.is_err() {
                    return;
                }
            }
        };
        if timeout(timing.election_timeout_max + sync_allowance, stepped_down).await.is_ok() {
            return true;
        }
    }
    seen.membership_config.membership().voter_ids().count() == 1
}

/// Returns true if the member answers. A member that is stopping refuses this request.
async fn is_running(candidate: u64, metrics: &Metrics, peers: &Peers) -> bool {
    let Some(node) = metrics.membership_config.membership().get_node(&candidate) else { return false };
    let address = PeerAddress::of(candidate, node);
    peers.call(&address, Purpose::Client, &Request::Status, STATUS_TIMEOUT).await.is_ok()
}

/// Returns the other voters that have answered a heartbeat within `limit`, the one with the longest log
/// first, and among equal ones the one that responded last. One that needs a snapshot can store no write, and is left out.
pub(crate) fn responsive_voters(metrics: &Metrics, limit: Duration) -> Vec<u64> {
    let (Some(replication), Some(heartbeat)) = (&metrics.replication, &metrics.heartbeat) else {
        return Vec::new();
    };
    let purged = metrics.purged.map(|log_id| log_id.index());
    let voters = metrics.membership_config.membership().voter_ids();
    let mut candidates: Vec<_> = voters
        .filter(|id| *id != metrics.id)
        .filter_map(|id| {
            let acknowledged = **heartbeat.get(&id)?.as_ref().filter(|last| last.elapsed() < limit)?;
            let matched = replication.get(&id)?.map(|log_id| log_id.index());
            (matched >= purged).then_some((matched, acknowledged, id))
        })
        .collect();
    candidates.sort_unstable();
    candidates.into_iter().rev().map(|(.., id)| id).collect()
}
