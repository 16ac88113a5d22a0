//! Puts the parts of a member together, and spawns its background tasks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use kenger_state::Schema;
use kenger_state::State;
use tokio::sync::{Mutex, mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::admission::PeerAdmission;
use super::incoming_snapshot::IncomingSnapshot;
use super::parts::Parts;
use super::publisher::Publisher;
use super::replica::Replica;
use super::tls_report::TlsReporter;
use super::{disk_watch, handover};
use crate::acme;
use crate::backup::Seed;
use crate::callers::CallerKeeper;
use crate::config::MemberConfig;
use crate::env::{Env, Listener};
use crate::error::{MembershipError, StartError};
use crate::fatal::FirstFatalError;
use crate::feed::Hub;
use crate::gateways::{GatewayKeeper, HealthMarker};
use crate::health::Monitor;
use crate::leader::{
    Failover, FirstWrite, LeaderCall, LeaderContact, LeadershipChanges, Observer, Proposer, Reader,
};
use crate::lease::{Displacer, LeaseKeeper, LeaseSessions, RaftCluster};
use crate::membership::{
    AuthorityKeeper, Bootstrap, ClusterClock, ConsistencyChecks, DirectorySize, Membership, Obstacles,
    OwnDigest, PositionReports, Readmission, StatusReporter, Upgrade,
};
use crate::peer::{LocalMember, RunningRaft, Server};
use crate::problems::ProblemBoard;
use crate::raft;
use crate::read_pool::ReadPool;
use crate::rollout::{RolloutDriver, RolloutStarter};
use crate::trust::PUBLIC_SECRET;

/// A cluster starts with one member, to try it out, or with enough members to lose one or two.
const CLUSTER_SIZES: [usize; 3] = [1, 3, 5];

/// Interval between checks for members that have moved.
const MOVES_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn start(
    mut config: MemberConfig,
    env: Env,
    listener: Box<dyn Listener>,
) -> Result<Arc<Parts>, StartError> {
    let read_pool = ReadPool::start(env.workers()).map_err(|error| StartError::Threads(error.to_string()))?;
    config.members.sort();
    check(&config)?;
    let sessions = Arc::new(LeaseSessions::new(env.clone(), config.lease, Arc::new(State::default())));
    let hub = Arc::new(Hub::new(Arc::new(State::default()), config.feed_ring_revisions, env.workers()));
    let (checkpoints, taken) = mpsc::channel(1);
    let digest = Arc::new(OwnDigest::default());
    tokio::spawn(Arc::clone(&digest).follow(taken, env.workers()).boxed());
    let (schema, applied_schema) = watch::channel(Schema::default());
    let publisher = {
        let sessions = Arc::clone(&sessions);
        let hub = Arc::clone(&hub);
        move |authorities| Publisher { authorities, schema, sessions, hub, checkpoints }
    };
    let (fatal, stop) = (Arc::new(FirstFatalError::default()), CancellationToken::new());
    let replica = Replica::start(&config, &env, publisher, &fatal, &stop).await?;
    let (raft, identity) = (&replica.raft, &replica.local.identity);
    let contact = Arc::new(LeaderContact::default());
    let observer = Observer::new(config.id, env.clone(), config.timing, raft, Arc::clone(&contact));
    let changes = Arc::new(LeadershipChanges::new(observer.leadership()));
    let leader = LeaderCall {
        env: env.clone(),
        timing: config.timing,
        observer,
        peers: replica.peers.clone(),
        changes: changes.subscribe(),
        stopping: stop.child_token(),
    };
    let health =
        Arc::new(Monitor::new(leader.clone(), Arc::clone(&replica.local), replica.store.log_store.clone()));
    let first_write =
        FirstWrite::new(replica.state.clone(), Arc::clone(&replica.authorities), applied_schema);
    let proposer = Arc::new(Proposer::new(raft.clone(), leader.clone(), first_write.clone()));
    let cluster = RaftCluster {
        leader: leader.clone(),
        changes: Arc::clone(&changes),
        proposer: Arc::clone(&proposer),
    };
    let obstacles = Arc::new(Obstacles::new(env.clone(), Arc::clone(identity)));
    let reporter = Arc::new(StatusReporter {
        leader: leader.clone(),
        changes: Arc::clone(&changes),
        identity: Arc::clone(identity),
        state: replica.state.clone(),
        started: env.now(),
        members: config.members.clone(),
        joins: config.joins,
        is_restored: replica.seed == Some(Seed::Restored),
        obstacles: Arc::clone(&obstacles),
        digest,
        authorities: Arc::clone(&replica.authorities),
        clock: Arc::new(ClusterClock::new(leader.clone())),
        disk: watch::Sender::default(),
        health: Arc::clone(&health),
        commit_tests: StatusReporter::test_commits(Arc::clone(&proposer)),
        directory_size: DirectorySize::new(env.disk_io().clone(), identity.directory().to_owned()),
    });
    let authority_keeper =
        AuthorityKeeper::new(first_write.clone(), Arc::clone(&reporter), Arc::clone(&proposer));
    let incoming_snapshot = IncomingSnapshot::new(&replica, Arc::clone(&contact), Arc::clone(&fatal));
    let parts = Arc::new(Parts {
        reader: Reader::start(raft.clone(), leader.clone()),
        read_pool,
        keeper: LeaseKeeper::start(sessions, Arc::new(cluster)),
        gateways: Arc::new(GatewayKeeper::start(
            leader.clone(),
            replica.state.clone(),
            changes.subscribe_lead(),
        )),
        callers: Arc::new(CallerKeeper::start(leader.clone(), replica.state.clone())),
        membership: Arc::new(membership(&config, &replica, &leader.observer, &proposer)),
        config,
        replica,
        contact,
        changes,
        leader,
        health,
        first_write,
        proposer,
        hub,
        obstacles,
        reporter,
        queries: Arc::default(),
        tls_reporter: TlsReporter::default(),
        problems: ProblemBoard::default(),
        incoming_snapshot: Arc::new(incoming_snapshot),
        authority_keeper: Arc::new(authority_keeper),
        introduced: CancellationToken::new(),
        port_closed: CancellationToken::new(),
        fatal,
        stop,
    });
    spawn_tasks(&parts, listener);
    Ok(parts)
}

fn membership(
    config: &MemberConfig,
    replica: &Replica,
    observer: &Observer,
    proposer: &Arc<Proposer>,
) -> Membership {
    Membership {
        members: config.members.clone(),
        timing: config.timing,
        observer: observer.clone(),
        proposer: Arc::clone(proposer),
        local: Arc::clone(&replica.local),
        turn: Mutex::default(),
        raft: replica.raft.clone(),
        peers: replica.peers.clone(),
    }
}

fn spawn_tasks(parts: &Arc<Parts>, listener: Box<dyn Listener>) {
    let Parts { replica, leader, changes, stop, .. } = &**parts;
    let LocalMember { env, starts, .. } = &*replica.local;
    starts.run(RunningRaft {
        raft: replica.raft.metrics(),
        has_leader: {
            let observer = leader.observer.clone();
            Box::new(move || observer.leadership().leader.is_some())
        },
    });
    let reports = PositionReports {
        observer: leader.observer.clone(),
        peers: replica.peers.clone(),
        local: Arc::clone(&replica.local),
        obstacles: Arc::clone(&parts.obstacles),
        past_members: replica.past_members.clone(),
        addresses: parts.config.own(),
        done: parts.introduced.clone(),
        stop: stop.clone(),
    };
    tokio::spawn(reports.run().boxed());
    let admission = Arc::new(PeerAdmission(Arc::clone(parts)));
    let server = Server::new(Arc::clone(&replica.local), admission);
    let port_open = parts.port_closed.clone().drop_guard();
    tokio::spawn(async move {
        server.run(listener).await;
        drop(port_open);
    });
    tokio::spawn(leader.observer.clone().recover(stop.clone()).boxed());
    tokio::spawn(leader.observer.clone().watch(Arc::clone(changes), stop.clone()).boxed());
    let failover = Failover {
        raft: replica.raft.clone(),
        observer: leader.observer.clone(),
        contact: Arc::clone(&parts.contact),
        timing: parts.config.timing,
        incarnation: replica.local.identity.incarnation(),
    };
    tokio::spawn(stop.clone().run_until_cancelled_owned(failover.run()).boxed());
    let (raft, stats) = (replica.raft.clone(), Arc::clone(&replica.machine_stats));
    let store = (replica.store.log_store.clone(), replica.store.snapshots.clone());
    tokio::spawn(
        raft::compaction::run(env.clone(), parts.config.compaction, raft, store, stats, stop.clone()).boxed(),
    );
    let upgrade = Upgrade {
        first_write: parts.first_write.clone(),
        reporter: Arc::clone(&parts.reporter),
        proposer: Arc::clone(&parts.proposer),
    };
    tokio::spawn(upgrade.run(changes.subscribe_lead(), parts.stopping().clone()).boxed());
    let checks = ConsistencyChecks {
        reporter: Arc::clone(&parts.reporter),
        proposer: Arc::clone(&parts.proposer),
        fatal: Arc::clone(&parts.fatal),
    };
    tokio::spawn(checks.run(changes.subscribe_lead(), parts.stopping().clone()).boxed());
    let displacer = Displacer {
        gateways: Arc::clone(&parts.gateways),
        proposer: Arc::clone(&parts.proposer),
        state: replica.state.clone(),
    };
    tokio::spawn(
        parts.stopping().clone().run_until_cancelled_owned(displacer.run(changes.subscribe_lead())).boxed(),
    );
    let marker = HealthMarker {
        gateways: Arc::clone(&parts.gateways),
        proposer: Arc::clone(&parts.proposer),
        state: replica.state.clone(),
    };
    tokio::spawn(
        parts.stopping().clone().run_until_cancelled_owned(marker.run(changes.subscribe_lead())).boxed(),
    );
    spawn_rollout_tasks(parts);
    spawn_acme(parts);
    spawn_health_tasks(parts);
    spawn_membership_tasks(parts);
    tokio::spawn(watch_for_failure(Arc::clone(parts)).boxed());
    tokio::spawn(Arc::clone(&parts.incoming_snapshot).delete_abandoned().boxed());
    tokio::spawn(disk_watch::watch_files(Arc::clone(parts)).boxed());
    tokio::spawn(disk_watch::run(Arc::clone(parts)).boxed());
}

fn spawn_health_tasks(parts: &Arc<Parts>) {
    let Parts { health, replica, stop, .. } = &**parts;
    let measuring = Arc::clone(health).run(Arc::clone(&replica.elections));
    tokio::spawn(stop.clone().run_until_cancelled_owned(measuring).boxed());
    tokio::spawn(stop.clone().run_until_cancelled_owned(Arc::clone(health).exchange_vitals()).boxed());
    tokio::spawn(stop.clone().run_until_cancelled_owned(Arc::clone(health).test_new_connections()).boxed());
    tokio::spawn(
        parts.stopping().clone().run_until_cancelled_owned(handover::run(Arc::clone(parts))).boxed(),
    );
}

fn spawn_rollout_tasks(parts: &Parts) {
    let Parts { callers, gateways, proposer, replica, changes, .. } = parts;
    let driver = RolloutDriver {
        authorities: Arc::clone(&replica.authorities),
        queries: Arc::clone(&parts.queries),
        callers: Arc::clone(callers),
        gateways: Arc::clone(gateways),
        proposer: Arc::clone(proposer),
        state: replica.state.clone(),
    };
    tokio::spawn(driver.run(changes.subscribe_lead(), parts.stopping().clone()).boxed());

    let starter = RolloutStarter {
        callers: Arc::clone(callers),
        gateways: Arc::clone(gateways),
        proposer: Arc::clone(proposer),
        state: replica.state.clone(),
    };
    tokio::spawn(starter.run(changes.subscribe_lead(), parts.stopping().clone()).boxed());
}

fn spawn_acme(parts: &Parts) {
    // A simulation has no keys.
    if !parts.leader.env.uses_tls() {
        return;
    }

    let context = acme::Context {
        env: parts.leader.env.clone(),
        state: parts.replica.state.clone(),
        authorities: Arc::clone(&parts.replica.authorities),
        gateways: Arc::clone(&parts.gateways),
        proposer: Arc::clone(&parts.proposer),
    };
    tokio::spawn(acme::run(context, parts.changes.subscribe_lead(), parts.stopping().clone()).boxed());
}

fn spawn_membership_tasks(parts: &Arc<Parts>) {
    let Parts { replica, leader, stop, .. } = &**parts;
    let LocalMember { env, identity, .. } = &*replica.local;
    let bootstrap = Bootstrap {
        env: env.clone(),
        identity: Arc::clone(identity),
        members: match replica.seed {
            Some(Seed::Recovered) => vec![parts.config.own()],
            Some(Seed::Restored) | None => parts.config.members.clone(),
        },
        joins: parts.config.joins,
        founding: parts.config.founding.clone(),
        guard: Arc::clone(&replica.founding),
        seed: replica.seed,
        snapshots: replica.store.snapshots.clone(),
        authorities: Arc::clone(&replica.authorities),
        raft: replica.raft.clone(),
        peers: replica.peers.clone(),
        obstacles: Arc::clone(&parts.obstacles),
        stop: stop.clone(),
    };
    tokio::spawn(bootstrap.report_to(Arc::clone(&parts.fatal)).boxed());
    if env.uses_tls() {
        tokio::spawn(Arc::clone(&parts.authority_keeper).run().boxed());
    }
    tokio::spawn(stop.clone().run_until_cancelled_owned(Arc::clone(&parts.reporter.clock).run()).boxed());
    tokio::spawn(follow_moves(Arc::clone(parts)).boxed());
    let readmission =
        Readmission { observer: leader.observer.clone(), membership: Arc::clone(&parts.membership) };
    tokio::spawn(readmission.run(parts.stopping().clone()).boxed());
}

/// Keeps the addresses in the membership up to date while this member leads.
async fn follow_moves(parts: Arc<Parts>) {
    while parts.stopping().run_until_cancelled(tokio::time::sleep(MOVES_INTERVAL)).await.is_some() {
        if let Err(error @ MembershipError::Unknown(_)) = parts.membership.follow_moves().await {
            tracing::warn!("the new address of a member is not in the membership yet: {error}");
        }
    }
}

/// Checks the secret and the static member list.
fn check(config: &MemberConfig) -> Result<(), StartError> {
    if config.peer_secrets().any(|secret| secret.normalized().is_empty()) {
        let reason = "the peer secret is empty; give all members the same random one";
        return Err(StartError::Identity(reason.to_owned()));
    }
    if config.has_public_secret() {
        tracing::warn!("{PUBLIC_SECRET}");
    }

    let refuse = |reason: String| Err(StartError::Identity(format!("the member list: {reason}")));
    let members = &config.members;
    let ids: BTreeSet<_> = members.iter().map(|member| member.id).collect();
    let addresses: BTreeSet<_> = members.iter().map(|member| &member.peer).collect();
    if !config.joins && !CLUSTER_SIZES.contains(&members.len()) {
        return refuse(format!("a cluster is started with 1, 3 or 5 members, not with {}", members.len()));
    }
    if ids.len() != members.len() || ids.first().is_none_or(|id| id.0 == 0) {
        return refuse("each member needs its own id, 1 or more".to_owned());
    }
    if addresses.len() != members.len() {
        return refuse("each member needs its own peer address".to_owned());
    }
    if !ids.contains(&config.id) {
        return refuse(format!("member {} is not in it", config.id));
    }
    Ok(())
}

/// Reports when the store or Raft has failed.
async fn watch_for_failure(parts: Arc<Parts>) {
    tokio::select! {
        // Checked first: a store or Raft that ends because this member stops has not failed.
        biased;
        () = parts.stop.cancelled() => {}
        reason = parts.replica.store.fatal.wait() => parts.fatal.report(&format!("store: {reason}")),
        reason = raft::why_ended(parts.replica.raft.metrics(), parts.stopping()) => {
            if let Some(reason) = reason {
                parts.fatal.report(&reason);
            }
        }
    }
}
