//! Opens a member's data directory, and starts Raft over it.

use std::sync::Arc;

use kenger_types::ClusterId;
use openraft::async_runtime::WatchReceiver;
use tokio_util::sync::CancellationToken;

use super::publisher::Publisher;
use crate::backup::Seed;
use crate::config::MemberConfig;
use crate::env::Env;
use crate::error::StartError;
use crate::fatal::FirstFatalError;
use crate::membership::FoundingGuard;
use crate::peer::{IDENTITY_FILE, LocalIdentity, LocalMember, Peers, STARTS_FILE, Starts, Transport};
use crate::raft::{self, ElectionGate, Machine, MachineStats, PastMembers, PeerNetwork, Raft, StateHandle};
use crate::storage::{self, Opened};
use crate::trust::Authorities;

/// This member's copy of the replicated state, with everything that keeps it up to date.
pub(super) struct Replica {
    pub(super) local: Arc<LocalMember>,
    pub(super) authorities: Arc<Authorities>,
    /// The state with which this member founds a cluster, if there is one.
    pub(super) seed: Option<Seed>,
    pub(super) founding: Arc<FoundingGuard>,
    pub(super) store: Opened,
    pub(super) peers: Peers,
    pub(super) raft: Raft,
    pub(super) elections: Arc<ElectionGate>,
    pub(super) state: StateHandle,
    pub(super) machine_stats: Arc<MachineStats>,
    pub(super) past_members: PastMembers,
}

impl Replica {
    /// Adds a start to the data directory, and recovers the state from the last snapshot.
    ///
    /// # Errors
    /// The data directory, the store or the identity cannot be used.
    pub(super) async fn start(
        config: &MemberConfig,
        env: &Env,
        publisher: impl FnOnce(Arc<Authorities>) -> Publisher + Send + 'static,
        fatal: &Arc<FirstFatalError>,
        stop: &CancellationToken,
    ) -> Result<Self, StartError> {
        let raft_config = raft::config(&config.timing, &config.compaction)?;
        // On a thread that may wait for the disk.
        let read = {
            let (config, env, fatal, stop) = (config.clone(), env.clone(), Arc::clone(fatal), stop.clone());
            move || {
                let seed = Seed::find(&*env.disk_io().disk, &config.data_dir)?;
                let identity = Arc::new(LocalIdentity::open(&config, &env)?);
                let founding = Arc::new(FoundingGuard::open(env.clone(), Arc::clone(&identity))?);
                let store = storage::open(&config.data_dir, config.store, env.disk_io())?;
                let (log, peers) = (store.log_store.clone(), store.peers.as_deref());
                let starts = Arc::new(Starts::begin(&identity, &env, log, peers, fatal, stop)?);
                for name in [IDENTITY_FILE, STARTS_FILE] {
                    store.required.add(config.data_dir.join(name));
                }

                let transport = Transport::new(&env, &config)?;
                let authorities = Arc::new(Authorities::open(&env, &config)?);

                let publisher = publisher(Arc::clone(&authorities));
                let machine = Machine::new(store.snapshots.clone(), Arc::new(publisher))?;
                Ok::<_, StartError>((
                    seed,
                    founding,
                    identity,
                    starts,
                    store,
                    transport,
                    authorities,
                    machine,
                ))
            }
        };
        let read = env.workers().run(read).await;
        let (seed, founding, identity, starts, store, transport, authorities, machine) =
            read.map_err(|error| StartError::Store(error.to_string()))??;
        if seed.is_some() && identity.cluster().is_none() {
            // Before other members can ask, because this member must not join their cluster.
            identity.adopt(ClusterId(env.random_u128())).await?;
        }
        let (state, machine_stats) = (machine.state(), machine.stats());
        let past_members = machine.past_members();
        let local = LocalMember { env: env.clone(), transport, identity, starts, stop: stop.clone() };
        let local = Arc::new(local);
        let peers = Peers::new(Arc::clone(&local), config.members.clone());
        let elections =
            Arc::new(ElectionGate::new(env.clone(), config.id, &config.timing, store.log_store.clone()));
        let network = PeerNetwork::new(env.clone(), config.timing, peers.clone(), Arc::clone(&elections));
        let me = (config.id, local.identity.incarnation());
        let raft = raft::start(env, me, raft_config, network, store.log_store.clone(), machine).await?;
        compare_incarnation(&raft, &local.identity);
        Ok(Self {
            local,
            authorities,
            seed,
            founding,
            store,
            peers,
            raft,
            elections,
            state,
            machine_stats,
            past_members,
        })
    }
}

/// Warns if the log belongs to another data directory than the identity file beside it. Other members refuse this one then, and it
/// does not elect itself. After `kengerctl member replace`, this is normal until the member has the whole log.
fn compare_incarnation(raft: &Raft, identity: &LocalIdentity) {
    let (metrics, member) = (raft.metrics(), identity.member());
    let metrics = metrics.borrow_watched();
    let known = metrics.membership_config.membership().get_node(&member.0);
    if known.is_some_and(|known| known.incarnation != identity.incarnation()) {
        tracing::warn!(
            "the log knows member {member} by another data directory. If `kengerctl member replace {member}` was interrupted, \
             run it again; otherwise put the right identity file back"
        );
    }
}
