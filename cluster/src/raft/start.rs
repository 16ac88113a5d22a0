//! Starts Raft, and reports why it has ended.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt;
use kenger_state::State;
use kenger_types::{Incarnation, MemberId};
use openraft::alias::{StoredMembershipOf, WatchReceiverOf};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{Fatal, RaftError};
use openraft::impls::leader_id_adv::LeaderId;
use openraft::vote::RaftVote;
use openraft::{ConfigError, Membership, Snapshot};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::heartbeat;
use super::machine::{Machine, Raft};
use super::network::PeerNetwork;
use crate::env::Env;
use crate::error::StartError;
use crate::raft_types::{LogId, METRICS_PAUSE, MemberNode, Metrics, Term, TypeConfig, Vote, seeded};
use crate::storage::{LogStore, SnapshotMeta, Snapshots};

/// Starts Raft, and waits until its metrics describe the log.
pub(crate) async fn start(
    env: &Env,
    (id, incarnation): (MemberId, Incarnation),
    config: Arc<openraft::Config>,
    network: PeerNetwork,
    log_store: LogStore,
    machine: Machine,
) -> Result<Raft, StartError> {
    // openraft draws its random numbers from this seed, so that a simulation can repeat a run.
    let starting = seeded(env.random_u64(), async {
        let raft = Raft::build(id.0, config, network, log_store, machine).await?;
        raft.run();
        // Raft's task answers this after it has published its first metrics.
        raft.is_initialized().await?;
        tokio::spawn(elect_only_if_named(raft.clone(), id, incarnation).boxed());
        tokio::spawn(heartbeat::refresh_queued(raft.clone()).boxed());
        Ok::<Raft, RaftError<TypeConfig, ConfigError>>(raft)
    });
    starting.await.map_err(|error| StartError::Raft(error.to_string()))
}

/// Lets this member ask for votes only while the membership names its data directory. Runs until Raft has ended.
///
/// After `kengerctl member replace`, a member receives the log from the beginning. There it may be the only member, and would
/// elect itself and divide the cluster.
async fn elect_only_if_named(raft: Raft, id: MemberId, incarnation: Incarnation) {
    let mut metrics = raft.server_metrics();
    let mut may_elect = false;
    loop {
        let named = {
            let metrics = metrics.borrow_and_update();
            let node = metrics.membership_config.membership().get_node(&id.0);
            node.map(|node| node.incarnation)
        };
        // These metrics change with each append, and each call wakes Raft's task.
        if may_elect != (named == Some(incarnation)) {
            may_elect = !may_elect;
            raft.runtime_config().elect(may_elect);
        }
        sleep(METRICS_PAUSE).await;
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

/// Begins a new cluster with a state, instead of `initialize`, which begins with an empty one. The members elect a leader
/// after that, as after a restart.
pub(crate) async fn begin_with(
    raft: &Raft,
    snapshots: &Snapshots,
    state: Arc<State>,
    members: BTreeMap<u64, MemberNode>,
) -> Result<(), StartError> {
    // The snapshot of a leader that does not exist, in a term before all others.
    let leader = LeaderId { term: Term(1), node_id: 0 };
    let log_id = LogId::new(leader, 1);
    let voters = vec![members.keys().copied().collect()];
    let membership = Membership::new(voters, members).map_err(|error| StartError::Raft(error.to_string()))?;
    let meta = SnapshotMeta {
        last_log_id: Some(log_id),
        last_membership: StoredMembershipOf::<TypeConfig>::new(Some(log_id), membership),
    };
    let written = snapshots.write_temporary(meta.clone(), state).await;
    let snapshot = written.map_err(|error| StartError::Store(error.to_string()))?;
    let installed =
        raft.install_full_snapshot(Vote::from_leader_id(leader, true), Snapshot { meta, snapshot });
    installed.await.map(drop).map_err(|error| StartError::Raft(error.to_string()))
}

/// Waits until Raft has ended, and returns the reason. `None` if this member is `stopping` and has stopped it.
pub(crate) async fn why_ended(
    mut metrics: WatchReceiverOf<TypeConfig, Metrics>,
    stopping: &CancellationToken,
) -> Option<String> {
    loop {
        let state = metrics.borrow_and_update().running_state.clone();
        match state {
            Ok(()) => {}
            Err(Fatal::Stopped) if stopping.is_cancelled() => return None,
            Err(Fatal::Stopped) => return Some("Raft: its state machine has panicked".to_owned()),
            Err(fatal) => return Some(format!("Raft: {fatal}")),
        }
        sleep(METRICS_PAUSE).await;
        if metrics.changed().await.is_err() {
            return Some("Raft: its task has panicked".to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::async_runtime::watch::WatchSender;
    use openraft::type_config::TypeConfigExt;

    use super::*;

    #[tokio::test]
    async fn raft_has_failed_if_it_ends_without_being_stopped() {
        let (sender, receiver) = TypeConfig::watch_channel(Metrics::new_initial(1));
        drop(sender);
        let stopping = CancellationToken::new();
        let why = why_ended(receiver, &stopping).await;
        assert!(why.is_some_and(|why| why.contains("panicked")));

        let (sender, receiver) = TypeConfig::watch_channel(Metrics::new_initial(1));
        sender.send_if_modified(|metrics| {
            metrics.running_state = Err(Fatal::Stopped);
            true
        });
        drop(sender);
        // openraft reports the loss of its state machine like a requested stop.
        assert!(why_ended(receiver.clone(), &stopping).await.is_some());
        stopping.cancel();
        assert_eq!(why_ended(receiver, &stopping).await, None);
    }
}
