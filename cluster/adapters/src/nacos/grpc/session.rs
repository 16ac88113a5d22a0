//! The state of one connection: its token, its subscriptions, and the instances whose leases it renews.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use kenger_api::adapter::{Connection, Principal, Registry, Result, StreamPermit};
use kenger_cluster::state::NodeRecord;
use kenger_types::api::NodeAddress;
use kenger_types::{ApiError, ErrorCode, Weight};
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::SetOnce;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Status, Streaming};

use super::push::{Outbox, Subscribers, Subscription};
use super::wire::{Encoded, Payload};
use crate::checks::probe::is_listening;
use crate::nacos::service::{self, Selection};
use crate::node_data::NodeData;
use crate::registration::Registration;

const INSTANCES_MAX: usize = 1_000;
const SUBSCRIPTIONS_MAX: usize = 4_000;
/// Each selection of clusters is rendered on its own at each change of its service.
const SUBSCRIPTIONS_PER_TOPIC_MAX: usize = 8;

/// Silence and failures are counted in ticks, so that a member that was paused blames no client.
const TICK: Duration = Duration::from_secs(5);
/// An idle client sends a health check every five to ten seconds. After this many ticks without a message, it is asked for one.
const SILENT_TICKS_PROBED: u32 = 2;
/// A stopped process keeps its connection. From here on, its leases are not renewed.
const SILENT_TICKS_MAX: u32 = 3;
/// A client that is silent for this many ticks has left. If it has only moved, it has registered on the other member by now.
const SILENT_TICKS_GONE: u32 = 8;
/// A member without a leader disconnects its clients after this many ticks, so that they find another one before their leases end.
const FAILED_TICKS_MAX: u32 = 2;
/// Time for a client that has reconnected to register again. The Java client needs three seconds.
const DEREGISTER_DELAY: Duration = Duration::from_secs(5);
/// After its connection has closed, the port of an instance that is out of service is probed this often, and for this long.
const PORT_PROBE_INTERVAL: Duration = Duration::from_millis(250);
const PORT_PROBES_LAST: Duration = Duration::from_secs(120);
/// A client may call before its stream has arrived.
const SETUP_WAIT: Duration = Duration::from_secs(1);
/// A new client waits this long for an election. Its own timeout is three seconds.
const LEADER_WAIT: Duration = Duration::from_secs(2);
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Session {
    pub(super) connection: Connection,
    registry: Registry,
    pub(super) subscribers: Arc<Subscribers>,
    number: u128,
    pub(super) outbox: Arc<Outbox>,
    has_stream: AtomicBool,
    /// Whether the client ignores empty lists.
    set_up: SetOnce<bool>,
    stream_ended: SetOnce<()>,
    /// From the first authenticated call.
    owner: SetOnce<(Principal, StreamPermit)>,
    silent_ticks: AtomicU32,
    /// Locked during writes, so that a renewal cannot bring back an instance that is being deregistered.
    /// Boxed, because most connections have one, and the map allocates room for eleven.
    instances: tokio::sync::Mutex<BTreeMap<NodeAddress, Box<Registration>>>,
    subscriptions: Mutex<HashSet<Arc<Subscription>>>,
}

/// The connection.
impl Session {
    pub(super) fn new(connection: Connection, registry: Registry, subscribers: Arc<Subscribers>) -> Self {
        Self {
            connection,
            number: registry.random_u128(),
            registry,
            subscribers,
            outbox: Arc::default(),
            has_stream: AtomicBool::new(false),
            set_up: SetOnce::new(),
            stream_ended: SetOnce::new(),
            owner: SetOnce::new(),
            silent_ticks: AtomicU32::new(0),
            instances: tokio::sync::Mutex::default(),
            subscriptions: Mutex::default(),
        }
    }

    pub(super) fn id(&self) -> String {
        format!("{:032x}", self.number)
    }

    pub(super) fn heard(&self) {
        self.silent_ticks.store(0, Ordering::Relaxed);
    }

    /// Reads the client's stream, and returns the messages for it.
    pub(super) fn open_stream(
        self: Arc<Self>,
        mut incoming: Streaming<Payload>,
    ) -> std::result::Result<impl Stream<Item = Encoded> + Send, Status> {
        if self.has_stream.swap(true, Ordering::Relaxed) {
            return Err(Status::already_exists("a connection has only one stream"));
        }
        let outbox = Arc::clone(&self.outbox);

        // Ends with the connection at the latest.
        tokio::spawn(async move {
            while let Ok(Some(payload)) = incoming.message().await {
                self.heard();
                if payload.metadata.kind == "ConnectionSetupRequest" && !self.set_up.initialized() {
                    self.acknowledge_setup(&payload);
                }
            }
            let _ = self.stream_ended.set(());
        });
        Ok(stream::unfold(outbox, async |outbox| Some((stream::iter(outbox.take().await), outbox))).flatten())
    }

    /// Clients that do not negotiate abilities do not know the acknowledgement.
    fn acknowledge_setup(&self, setup: &Payload) {
        let setup = crate::http::json_value("", &setup.body.value).unwrap_or_default();
        let _ = self.set_up.set(setup["clientVersion"].as_str().is_some_and(service::ignores_empty_lists));
        if !setup["abilityTable"].is_null() {
            let abilities = json!({"abilityTable": {"supportPersistentInstanceByGrpc": true}});
            self.outbox.put(None, Encoded::push("SetupAckRequest", "internal", &abilities));
        }
    }

    /// Returns false if the client should try another member.
    pub(super) async fn is_member_ready(&self) -> bool {
        let ready = async {
            while self.registry.view().is_none() || self.registry.leader().is_none() {
                sleep(LEADER_POLL_INTERVAL).await;
            }
        };
        timeout(LEADER_WAIT, ready).await.is_ok()
    }

    /// Returns false if gRPC has reconnected without telling the client, which then has no stream and no instances here.
    pub(super) async fn is_set_up(&self) -> bool {
        timeout(SETUP_WAIT, self.set_up.wait()).await.is_ok()
    }

    pub(super) async fn stream_ended(&self) {
        self.stream_ended.wait().await;
    }

    /// Binds the connection to the token of its first call. Returns false for another token.
    pub(super) fn is_owned_by(&self, principal: &Principal) -> Result<bool> {
        if !self.owner.initialized() {
            // A concurrent call may have been first.
            let _ = self.owner.set((principal.clone(), principal.reserve_stream()?));
        }
        Ok(self.owner.get().is_some_and(|(owner, _)| owner.has_token_of(principal)))
    }

    /// Renews the leases until the member must close the connection. Returns true if the client has left.
    pub(super) async fn keep_alive(&self) -> bool {
        let renew = async {
            let mut failed_ticks = 0;
            let mut is_first_tick = true;
            while failed_ticks < FAILED_TICKS_MAX {
                sleep(TICK).await;
                if std::mem::take(&mut is_first_tick) {
                    // The client has ignored the first lists if the clock of its last server was ahead.
                    self.subscriptions.lock().iter().for_each(|it| self.subscribers.request(it, self.number));
                }
                let silent_ticks = self.silent_ticks.fetch_add(1, Ordering::Relaxed);
                if silent_ticks >= SILENT_TICKS_GONE {
                    return true;
                }
                if silent_ticks >= SILENT_TICKS_PROBED {
                    self.outbox.put(None, Encoded::push("ClientDetectionRequest", "internal", &json!({})));
                }
                if silent_ticks < SILENT_TICKS_MAX {
                    let is_renewed = self.registry.leader().is_some() && Box::pin(self.renew()).await.is_ok();
                    failed_ticks = if is_renewed { 0 } else { failed_ticks + 1 };
                }
            }
            false
        };
        tokio::select! {
            () = self.connection.must_close() => false,
            _ = async { self.owner.wait().await.0.ended().await } => false,
            has_left = renew => has_left,
        }
    }
}

/// Instances.
impl Session {
    pub(super) async fn register(&self, principal: &Principal, registration: Registration) -> Result<()> {
        let mut instances = self.instances.lock().await;
        if registration.data.persistent {
            instances.remove(&registration.address);
            return registration.submit(principal).await;
        }
        if instances.len() >= INSTANCES_MAX && !instances.contains_key(&registration.address) {
            return Err(ApiError::new(
                ErrorCode::Conflict,
                format!("a connection has at most {INSTANCES_MAX} instances"),
            ));
        }

        let result = match self.continued_node(principal, &registration) {
            Some((node, data)) => principal.declare(&node, data.declared()).await,
            None => registration.clone().submit(principal).await,
        };
        // The Go client registers only once after reconnecting, so the next renewal makes up for a failure.
        if result
            .as_ref()
            .err()
            .is_none_or(|error| is_transient(error) || error.error == ErrorCode::RevisionMismatch)
        {
            instances.insert(registration.address.clone(), Box::new(registration));
        }
        result
    }

    /// Recognizes a draining node whose client has only moved to this connection. Registering it would end its drain.
    fn continued_node(
        &self,
        principal: &Principal,
        registration: &Registration,
    ) -> Option<(Arc<NodeRecord>, NodeData)> {
        let node = principal.peek()?.node(&registration.address).filter(|node| node.is_draining).cloned()?;
        let mut before = Registration::of(&node);
        let last_connection = before.data.nacos.as_mut()?.connection.replace(self.id())?;

        let data = NodeData { nacos: before.data.nacos.clone(), ..NodeData::of(&node) };
        (last_connection != self.id() && before == *registration).then_some((node, data))
    }

    pub(super) async fn deregister(&self, principal: &Principal, address: NodeAddress) -> Result<()> {
        let mut instances = self.instances.lock().await;
        instances.remove(&address);
        principal.deregister(address, None).await
    }

    pub(super) async fn addresses(&self) -> Vec<NodeAddress> {
        self.instances.lock().await.keys().cloned().collect()
    }

    /// Registers an instance again if it has expired while the client was silent, or was deleted.
    async fn renew(&self) -> Result<()> {
        let instances = self.instances.lock().await;
        let Some((principal, _)) = self.owner.get().filter(|_| !instances.is_empty()) else { return Ok(()) };

        let registered = principal.heartbeat(instances.keys().cloned().collect()).await?;
        for (registration, _) in
            instances.values().zip(registered).filter(|(_, is_registered)| !is_registered)
        {
            registration.clone().submit(principal).await?;
        }
        Ok(())
    }

    /// Deregisters the instances of a client that has left, unless they register through another connection.
    ///
    /// That ends a drain and an operator's weight 0, although a load balancer may have closed the connection of a running
    /// process. So such an instance, which is in no list anyway, stays until its port is closed.
    pub(super) async fn deregister_instances(&self) {
        let Some((principal, _)) = self.owner.get() else { return };
        let left_at = Instant::now();
        let mut addresses = self.addresses().await;
        while !addresses.is_empty() && left_at.elapsed() < PORT_PROBES_LAST {
            for address in std::mem::take(&mut addresses) {
                let node = principal.peek().and_then(|view| view.node(&address).cloned());
                let connection = node.as_ref().and_then(|node| NodeData::of(node).nacos?.connection);
                let is_late = left_at.elapsed() >= DEREGISTER_DELAY;
                let Some(node) = node.filter(|_| connection == Some(self.id())) else {
                    // This member may not have applied the registration yet.
                    addresses.extend((!is_late).then_some(address));
                    continue;
                };

                let is_out = node.is_draining || node.weight_override == Some(Weight::ZERO);
                let is_gone = if is_out { is_listening(&node).await == Some(false) } else { is_late };
                if is_gone {
                    // After a failure, the lease lapses.
                    let _ = principal.deregister(address, Some(node.mod_revision)).await;
                } else {
                    addresses.push(address);
                }
            }
            sleep(PORT_PROBE_INTERVAL).await;
        }
    }
}

/// Returns true if the same call may succeed later, or on another member.
pub(super) fn is_transient(error: &ApiError) -> bool {
    error.error.is_retryable() || error.error == ErrorCode::OutcomeUnknown
}

/// Subscriptions. The caller has checked that the token may read their subject.
impl Session {
    pub(super) fn selection(&self, clusters: &str, healthy_only: bool) -> Selection {
        Selection {
            clusters: clusters.to_owned(),
            healthy_only,
            avoid_empty: self.set_up.get() == Some(&true),
        }
    }

    /// A push follows, because a Java client that has reconnected discards the response.
    pub(super) fn subscribe(&self, subscription: Subscription) -> Result<()> {
        let mut subscriptions = self.subscriptions.lock();
        if subscriptions.contains(&subscription) {
            self.subscribers.request(&subscription, self.number);
            return Ok(());
        }
        let topic = subscription.topic();
        let siblings = subscriptions.iter().filter(|other| other.topic() == topic).count();
        if subscriptions.len() >= SUBSCRIPTIONS_MAX || siblings >= SUBSCRIPTIONS_PER_TOPIC_MAX {
            let message = format!(
                "a connection has at most {SUBSCRIPTIONS_MAX} subscriptions, and {SUBSCRIPTIONS_PER_TOPIC_MAX} to one service"
            );
            return Err(ApiError::new(ErrorCode::Conflict, message));
        }

        let subscription = Arc::new(subscription);
        self.subscribers.add(&subscription, self.number, &self.outbox);
        self.subscribers.request(&subscription, self.number);
        subscriptions.insert(subscription);
        Ok(())
    }

    pub(super) fn unsubscribe(&self, subscription: &Subscription) {
        let mut subscriptions = self.subscriptions.lock();
        subscriptions.remove(subscription);
        self.subscribers.remove(subscription, self.number);
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.subscriptions
            .lock()
            .iter()
            .for_each(|subscription| self.subscribers.remove(subscription, self.number));
    }
}
