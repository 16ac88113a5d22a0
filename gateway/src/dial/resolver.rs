//! Knows which addresses belong to the host names of nodes.
//!
//! Containers swap addresses within a second, so a new connection waits for a current lookup: briefly, or fully after a sign
//! that the node has ended. While the lookups of a name fail, nothing waits, and the name keeps its last addresses until another
//! name takes them.

use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use kenger_types::Host;
use kenger_types::log::THROTTLED;
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::lookup::{Lookup, all_addresses, ask_system, verified};
use super::name_server::{self, RecordType};

/// The result of a lookup is current for this time. It limits the rate of lookups for a node without keep-alive.
const CURRENT_FOR: Duration = Duration::from_millis(100);
/// A name with open connections is looked up at this interval.
const REFRESH_AFTER: Duration = Duration::from_secs(5);
/// Longest wait for a lookup, except for the first one of a name.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// The same while nothing suggests that the name has changed.
const BRIEF_WAIT: Duration = Duration::from_millis(180);
/// A query counts as lost after this time, or after twice the duration of the last lookup. The C library waits 5 seconds.
const LOST_AFTER: Duration = Duration::from_millis(100);
/// Maximum number of lookups that begin beside one with a lost query.
const RETRIES_MAX: u32 = 2;
/// A lookup repeats its query only within this time, so that a slow name server does not delay the news of a change.
const REPEAT_WITHIN: Duration = Duration::from_millis(250);
/// The time that other names have to claim the address of a name whose lookups have begun to fail.
const CLAIMS_WAIT: Duration = Duration::from_millis(250);
/// The same after [`BRIEF_WAIT`].
const BRIEF_CLAIMS_WAIT: Duration = Duration::from_millis(70);
/// Failing lookups are reported if the name was used within this time.
const REPORTED_FOR: Duration = Duration::from_secs(30);
/// While lookups of a name hang, the next one begins after this time for each of them.
const OVERLAP_AFTER: Duration = Duration::from_secs(1);
/// A name is removed from the cache when it was not used for this long.
const FORGET_AFTER: Duration = Duration::from_secs(600);
/// Pause between searches for unused names.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of concurrent lookups. Each blocks a thread until the name server responds. Only half of them may overlap with
/// another one of the same name.
const LOOKUPS_MAX: usize = 64;

type Query = dyn Fn(&Host) -> Lookup + Send + Sync;
/// Gets the new addresses of a name before any connection acts on them. It must not call the resolver.
pub(crate) type AddressListener = Box<dyn Fn(&Host, &[IpAddr]) + Send + Sync>;

/// How new a lookup must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// At most [`CURRENT_FOR`] old.
    Current,
    /// Begun after the call, because the node may just have ended.
    New,
}

#[derive(derive_more::Debug)]
#[debug("Resolver {{ .. }}")]
pub(super) struct Resolver {
    cache: Mutex<Cache>,
    query: Box<Query>,
    /// See [`name_server::denies`].
    denies: fn(&Host, RecordType) -> bool,
    listener: AddressListener,
    permits: Semaphore,
    /// Lookups run here, and not in the runtimes of the workers.
    runtime: Handle,
}

#[derive(Default)]
struct Cache {
    names: HashMap<Host, Name>,
    cleaned_up_at: Option<Instant>,
    /// The name server did not respond to the last lookup.
    is_server_down: bool,
    /// Read at the start, and after each failed lookup.
    servers: Vec<IpAddr>,
}

struct Name {
    /// The result of the last lookup that succeeded.
    addresses: Vec<IpAddr>,
    /// Those of them that another name has gained since.
    claimed: Vec<IpAddr>,
    /// Those that connections have used.
    ports: BTreeSet<u16>,
    last: Option<Finished>,
    /// The number of lookups that have not ended.
    running: u32,
    started_at: Instant,
    /// The start of the first lookup after `last`.
    pending_since: Option<Instant>,
    /// The number of lookups that have begun since then.
    pending: u32,
    /// Until when other names had to make their claims. Set by the first connection after the lookups began to fail.
    claims_due_at: Option<Instant>,
    used_at: Instant,
    looked_up: watch::Sender<()>,
}

#[derive(Clone, Copy)]
struct Finished {
    began: Instant,
    ended: Instant,
    /// It got a response within [`WAIT_MAX`].
    is_timely: bool,
}

impl Resolver {
    /// Creates a resolver that asks the C library, on threads of the current runtime that may block.
    pub(super) fn of_system(listener: AddressListener) -> Arc<Self> {
        let resolver = Self::with(Box::new(ask_system), name_server::denies, listener);
        resolver.lock().servers = name_server::addresses();
        resolver
    }

    #[cfg(test)]
    fn new(query: Box<Query>, listener: AddressListener) -> Arc<Self> {
        Self::with(query, |_, _| true, listener)
    }

    fn with(
        query: Box<Query>,
        denies: fn(&Host, RecordType) -> bool,
        listener: AddressListener,
    ) -> Arc<Self> {
        let permits = Semaphore::new(LOOKUPS_MAX);
        Arc::new(Self {
            cache: Mutex::default(),
            query,
            denies,
            listener,
            permits,
            runtime: Handle::current(),
        })
    }

    /// Waits for a lookup unless the last one is new enough, or the name's lookups fail. `timeout` applies to its first lookup.
    pub(super) async fn update(self: &Arc<Self>, host: &Host, freshness: Freshness, timeout: Duration) {
        let asked_at = Instant::now();
        let is_enough = |last: Finished| match freshness {
            Freshness::Current => asked_at < last.ended + CURRENT_FOR,
            Freshness::New => asked_at <= last.began,
        };
        let wait_max = if freshness == Freshness::New { WAIT_MAX } else { BRIEF_WAIT };

        loop {
            let (mut looked_up, wake_at) = {
                let mut cache = self.lock();
                let name = self.use_name(&mut cache, host);
                if name.last.is_some_and(is_enough) && name.claimed.is_empty() {
                    return;
                }
                if name.is_failing() {
                    self.start_if_due(host, name, CURRENT_FOR);
                } else if name.pending_since.is_none()
                    || self.retry_at(name).is_some_and(|at| at <= Instant::now())
                {
                    self.start(host, name);
                }

                let wait = match name.last {
                    None => timeout,
                    Some(last) if last.is_timely => wait_max,
                    Some(_) => return,
                };
                let deadline = name.pending_since.unwrap_or(asked_at) + wait;
                if deadline <= Instant::now() {
                    return;
                }
                (name.looked_up.subscribe(), self.retry_at(name).map_or(deadline, |at| at.min(deadline)))
            };
            let _ = timeout_at(wake_at, looked_up.changed()).await;
        }
    }

    /// Returns when a further lookup begins beside one whose query seems lost.
    fn retry_at(&self, name: &Name) -> Option<Instant> {
        let may_retry = name.pending_since.is_some() && name.pending <= RETRIES_MAX;
        (may_retry && !name.is_failing() && self.may_overlap()).then(|| name.started_at + name.lost_after())
    }

    /// Lets all other names claim the addresses of this one, once after its lookups have begun to fail. Docker forwards the name of a
    /// stopped container to the machine's name server, so what looks like an outage may mean that the address is free.
    pub(super) async fn await_claims(self: &Arc<Self>, host: &Host) {
        let due_at = {
            let mut cache = self.lock();
            let Some(name) = cache.names.get_mut(host).filter(|name| name.is_overdue()) else { return };
            let is_first = name.claims_due_at.is_none();
            let wait = if name.is_failing() { CLAIMS_WAIT } else { BRIEF_CLAIMS_WAIT };
            let due_at = *name.claims_due_at.get_or_insert(Instant::now() + wait);
            if is_first {
                for (host, name) in &mut cache.names {
                    if name.running == 0 || (name.started_at.elapsed() >= CURRENT_FOR && self.may_overlap()) {
                        self.start(host, name);
                    }
                }
            }
            due_at
        };

        if Instant::now() < due_at {
            sleep_until(due_at).await;
        }
    }

    /// Returns whether an address belongs to a name, as far as is known.
    pub(super) fn has(&self, host: &Host, address: SocketAddr) -> bool {
        let mut cache = self.lock();
        let Some(name) = cache.names.get_mut(host) else { return false };
        name.ports.insert(address.port());
        name.addresses.contains(&address.ip()) && !name.claimed.contains(&address.ip())
    }

    /// Looks a name up in the background, unless that was done within [`REFRESH_AFTER`].
    pub(super) fn refresh(self: &Arc<Self>, host: &Host) {
        let mut cache = self.lock();
        let name = self.use_name(&mut cache, host);
        self.start_if_due(host, name, REFRESH_AFTER);
    }

    pub(super) fn is_server_down(&self) -> bool {
        self.lock().is_server_down
    }

    /// Returns the name servers if they fail to resolve a name that is in use. A container's name counts only if its address
    /// still accepts connections.
    pub(super) fn failing_servers(&self) -> Vec<IpAddr> {
        let cache = self.lock();
        let is_affected = |(host, name): (&Host, &Name)| {
            name.is_failing()
                && name.used_at.elapsed() < REPORTED_FOR
                && (!cache.is_container(host) || name.claims_due_at.is_some())
        };
        if cache.names.iter().any(is_affected) { cache.servers.clone() } else { Vec::new() }
    }

    pub(super) fn is_stopped_container(&self, host: &Host) -> bool {
        let cache = self.lock();
        cache.is_container(host) && cache.names.get(host).is_some_and(Name::is_overdue)
    }

    fn use_name<'a>(&self, cache: &'a mut Cache, host: &Host) -> &'a mut Name {
        let now = Instant::now();
        if !cache.names.contains_key(host)
            && cache.cleaned_up_at.is_none_or(|at| now - at >= CLEANUP_INTERVAL)
        {
            cache.cleaned_up_at = Some(now);
            let unused =
                cache.names.extract_if(|_, name| name.running == 0 && now - name.used_at >= FORGET_AFTER);
            unused.for_each(|(host, _)| (self.listener)(&host, &[]));
        }

        let name = cache.names.entry(host.clone()).or_insert_with(|| Name::new(now));
        name.used_at = now;
        name
    }

    fn start_if_due(self: &Arc<Self>, host: &Host, name: &mut Name, interval: Duration) {
        let is_due = name.started_at.elapsed() >= interval.max(OVERLAP_AFTER * name.running);
        if is_due && (name.running == 0 || self.may_overlap()) {
            self.start(host, name);
        }
    }

    fn may_overlap(&self) -> bool {
        self.permits.available_permits() > LOOKUPS_MAX / 2
    }

    fn start(self: &Arc<Self>, host: &Host, name: &mut Name) {
        let now = Instant::now();
        name.running += 1;
        name.pending += 1;
        name.started_at = now;
        name.pending_since.get_or_insert(now);
        self.runtime.spawn(Arc::clone(self).look_up(host.clone(), name.addresses.clone(), now));
    }

    async fn look_up(self: Arc<Self>, host: Host, known: Vec<IpAddr>, began: Instant) {
        // The semaphore is never closed.
        let _permit = self.permits.acquire().await;
        let resolver = Arc::clone(&self);
        let name = host.clone();
        let lookup = tokio::task::spawn_blocking(move || resolver.ask(&name, &known));
        self.record(&host, began, lookup.await.unwrap_or(None));
    }

    /// Blocks until the name server responds.
    fn ask(&self, host: &Host, known: &[IpAddr]) -> Lookup {
        let mut first_at = None;
        let query = || {
            let is_in_time = first_at.get_or_insert_with(Instant::now).elapsed() < REPEAT_WITHIN;
            if is_in_time { (self.query)(host) } else { None }
        };
        let found = all_addresses(known, query);
        let lookup = found.and_then(|found| verified(known, found, |record| (self.denies)(host, record)));

        if lookup.is_none() {
            let servers = name_server::addresses();
            self.lock().servers = servers;
        }
        lookup
    }

    fn record(self: &Arc<Self>, host: &Host, began: Instant, lookup: Lookup) {
        let Cache { names, is_server_down, .. } = &mut *self.lock();
        let Some(name) = names.get_mut(host) else { return };
        name.running -= 1;
        if name.last.is_some_and(|last| last.began > began) {
            return;
        }

        match (std::mem::replace(is_server_down, lookup.is_none()), &lookup) {
            (false, None) => {
                tracing::warn!(target: THROTTLED, %host, "the name server does not respond; known addresses remain in use");
            }
            (true, Some(_)) => tracing::info!(target: THROTTLED, "the name server responds again"),
            _ => {}
        }
        if let Some(addresses) = lookup.as_ref().filter(|addresses| **addresses != name.addresses) {
            (self.listener)(host, addresses);
        }

        // Services on different ports may share a machine.
        let ports = name.ports.clone();
        let is_rival = |name: &Name| ports.is_empty() || !name.ports.is_disjoint(&ports);
        for ip in name.finish(began, lookup) {
            let holders = names
                .iter_mut()
                .filter(|(other, name)| *other != host && name.addresses.contains(&ip) && is_rival(name));
            for (holder, name) in holders {
                name.lose_to_claim(ip);
                if name.pending_since.is_none() {
                    self.start(holder, name);
                }
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock()
    }
}

impl Cache {
    /// Docker resolves such a name itself while its container runs, so that no outage of another name server affects it.
    fn is_container(&self, host: &Host) -> bool {
        self.servers == [name_server::DOCKER] && !host.as_str().contains('.')
    }
}

impl Name {
    fn new(now: Instant) -> Self {
        Self {
            addresses: Vec::new(),
            claimed: Vec::new(),
            ports: BTreeSet::new(),
            last: None,
            running: 0,
            started_at: now,
            pending_since: None,
            pending: 0,
            claims_due_at: None,
            used_at: now,
            looked_up: watch::Sender::default(),
        }
    }

    fn is_failing(&self) -> bool {
        self.last.is_some_and(|last| !last.is_timely)
            || self.pending_since.is_some_and(|since| since.elapsed() >= WAIT_MAX)
    }

    /// Returns whether connections no longer wait for its lookup, and the cause is not a name server that is always slow.
    fn is_overdue(&self) -> bool {
        let limit = self.lost_after().max(BRIEF_WAIT);
        self.is_failing() || self.pending_since.is_some_and(|since| since.elapsed() >= limit)
    }

    fn lost_after(&self) -> Duration {
        self.last.map_or(OVERLAP_AFTER, |last| LOST_AFTER.max(2 * (last.ended - last.began)))
    }

    /// Two names may share an address, so this lasts only until the next lookup succeeds.
    fn lose_to_claim(&mut self, ip: IpAddr) {
        if !self.claimed.contains(&ip) {
            self.claimed.push(ip);
        }
    }

    /// Returns the addresses that the name has gained, or has regained after losing them while its lookups failed. Its first lookup
    /// shows no change.
    fn finish(&mut self, began: Instant, lookup: Lookup) -> Vec<IpAddr> {
        let ended = Instant::now();
        let is_timely = lookup.is_some() && ended - began < WAIT_MAX;
        let has_recovered = is_timely && self.is_failing();
        let is_first = self.last.replace(Finished { began, ended, is_timely }).is_none();
        self.pending_since = None;
        self.pending = 0;
        self.claims_due_at.take_if(|_| is_timely);
        self.looked_up.send_replace(());

        let Some(addresses) = lookup else { return Vec::new() };
        let claimed = std::mem::take(&mut self.claimed);
        let mut before = std::mem::replace(&mut self.addresses, addresses);
        if has_recovered {
            before.retain(|ip| !claimed.contains(ip));
        }
        self.addresses.iter().filter(|ip| !is_first && !before.contains(ip)).copied().collect()
    }
}

#[cfg(test)]
mod tests;
