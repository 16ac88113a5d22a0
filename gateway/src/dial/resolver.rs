//! Resolves the host names of nodes in the background and caches the addresses. While the name server does
//! not respond or fails, the last addresses remain in use.

use std::collections::HashMap;
use std::ffi::CStr;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kenger_types::Host;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

/// A used name is looked up again when its last lookup began this long ago.
const REFRESH_AFTER: Duration = Duration::from_secs(5);
/// The same for a name that has no address, or whose addresses refuse connections.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// An address no longer belongs to a name when no lookup has returned it for this long. A name server may
/// return another subset of a name's addresses each time.
const STALE_AFTER: Duration = Duration::from_secs(30);
/// A name is removed from the cache when it was not used for this long.
const FORGET_AFTER: Duration = Duration::from_secs(600);
/// Pause between searches for unused names.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(60);
/// Most lookups at the same time. Each blocks a thread until the name server responds.
const LOOKUPS_MAX: usize = 64;
/// Most addresses of one name that are used.
const ADDRESSES_MAX: usize = 64;

/// The result of a lookup: the addresses of the name, or `None` if the name server did not respond.
type Lookup = Option<Vec<IpAddr>>;
type LookUp = dyn Fn(&Host) -> Lookup + Send + Sync;

#[derive(derive_more::Debug)]
#[debug("Resolver {{ .. }}")]
pub(super) struct Resolver {
    shared: Arc<Shared>,
    /// Lookups run here, and not in the runtimes of the workers.
    runtime: Handle,
}

struct Shared {
    cache: Mutex<Cache>,
    look_up: Box<LookUp>,
    lookups: Semaphore,
}

#[derive(Default)]
struct Cache {
    names: HashMap<Host, Name>,
    cleaned_up_at: Option<Instant>,
    /// The name server did not respond to the last lookup.
    is_server_down: bool,
}

struct Name {
    /// The result of the last lookup that succeeded.
    addresses: Arc<[IpAddr]>,
    /// The addresses of the last [`STALE_AFTER`], with the time when each was last returned.
    recent: Vec<(IpAddr, Instant)>,
    /// The time when the last lookup began.
    looked_up_at: Option<Instant>,
    is_looking_up: bool,
    /// The first lookup has not ended.
    is_new: bool,
    /// No address accepted a connection since the last lookup.
    is_unreachable: bool,
    used_at: Instant,
    looked_up: watch::Sender<()>,
}

impl Resolver {
    /// Creates a resolver that runs `look_up` on threads of the current runtime that may block.
    pub(super) fn new(look_up: impl Fn(&Host) -> Lookup + Send + Sync + 'static) -> Self {
        let lookups = Semaphore::new(LOOKUPS_MAX);
        let shared = Shared { cache: Mutex::default(), look_up: Box::new(look_up), lookups };
        Self { shared: Arc::new(shared), runtime: Handle::current() }
    }

    /// Returns the addresses of a name. Waits only for the first lookup, and only until `timeout` after it
    /// began: a name server that does not respond delays only the first requests.
    pub(super) async fn resolve(&self, host: &Host, timeout: Duration) -> Option<Arc<[IpAddr]>> {
        let (mut looked_up, deadline) = {
            let mut cache = self.shared.lock();
            let name = self.use_name(&mut cache, host);
            if !name.addresses.is_empty() {
                return Some(Arc::clone(&name.addresses));
            }
            let began = name.looked_up_at.filter(|_| name.is_new)?;
            (name.looked_up.subscribe(), began + timeout)
        };
        tokio::time::timeout_at(deadline, looked_up.changed()).await.ok()?.ok()?;
        let cache = self.shared.lock();
        cache
            .names
            .get(host)
            .map(|name| Arc::clone(&name.addresses))
            .filter(|addresses| !addresses.is_empty())
    }

    pub(super) fn is_server_down(&self) -> bool {
        self.shared.lock().is_server_down
    }

    /// Returns the addresses that lookups have returned within [`STALE_AFTER`], or `None` if there are none.
    /// Keeps the name in use.
    pub(super) fn recent(&self, host: &Host) -> Option<Arc<[IpAddr]>> {
        let mut cache = self.shared.lock();
        let name = self.use_name(&mut cache, host);
        (!name.recent.is_empty()).then(|| name.recent.iter().map(|(ip, _)| *ip).collect())
    }

    /// Makes the next use of a name look it up earlier, because no address accepted a connection.
    pub(super) fn refresh_soon(&self, host: &Host) {
        if let Some(name) = self.shared.lock().names.get_mut(host) {
            name.is_unreachable = true;
        }
    }

    /// Returns the cache entry of a name, and begins a lookup if it is time for one.
    fn use_name<'a>(&self, cache: &'a mut Cache, host: &Host) -> &'a mut Name {
        let now = Instant::now();
        if !cache.names.contains_key(host) {
            cache.clean_up(now);
        }
        let name = cache.names.entry(host.clone()).or_insert_with(|| Name::new(now));
        name.used_at = now;
        if !name.is_looking_up && name.looked_up_at.is_none_or(|at| now - at >= name.refresh_after()) {
            (name.is_looking_up, name.looked_up_at) = (true, Some(now));
            self.runtime.spawn(look_up(Arc::clone(&self.shared), host.clone()));
        }
        name
    }
}

async fn look_up(shared: Arc<Shared>, host: Host) {
    // The semaphore is never closed.
    let _permit = shared.lookups.acquire().await;
    let (blocking, name) = (Arc::clone(&shared), host.clone());
    let lookup = tokio::task::spawn_blocking(move || (blocking.look_up)(&name)).await.unwrap_or(None);
    let mut cache = shared.lock();
    let is_server_down = lookup.is_none();
    if is_server_down != std::mem::replace(&mut cache.is_server_down, is_server_down) {
        if is_server_down {
            tracing::warn!(%host, "the name server does not respond; known addresses remain in use");
        } else {
            tracing::info!("the name server responds again");
        }
    }
    if let Some(name) = cache.names.get_mut(&host) {
        name.update(lookup, Instant::now());
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Cache {
    fn clean_up(&mut self, now: Instant) {
        if self.cleaned_up_at.is_none_or(|at| now - at >= CLEANUP_INTERVAL) {
            self.cleaned_up_at = Some(now);
            self.names.retain(|_, name| name.is_looking_up || now - name.used_at < FORGET_AFTER);
        }
    }
}

impl Name {
    fn new(now: Instant) -> Self {
        Self {
            addresses: Arc::new([]),
            recent: Vec::new(),
            looked_up_at: None,
            is_looking_up: false,
            is_new: true,
            is_unreachable: false,
            used_at: now,
            looked_up: watch::Sender::default(),
        }
    }

    fn refresh_after(&self) -> Duration {
        if self.addresses.is_empty() || self.is_unreachable { RETRY_AFTER } else { REFRESH_AFTER }
    }

    fn update(&mut self, lookup: Lookup, now: Instant) {
        (self.is_looking_up, self.is_new, self.is_unreachable) = (false, false, false);
        if let Some(mut addresses) = lookup {
            addresses.truncate(ADDRESSES_MAX);
            self.recent.retain(|(ip, at)| now - *at < STALE_AFTER && !addresses.contains(ip));
            self.recent.extend(addresses.iter().map(|ip| (*ip, now)));
            self.addresses = addresses.into();
        }
        self.looked_up.send_replace(());
    }
}

/// Looks a name up with the C library (`/etc/hosts`, DNS), as other programs of this machine do.
pub(super) fn ask_system(host: &Host) -> Lookup {
    match (host.as_str(), 0).to_socket_addrs() {
        Ok(addresses) => {
            let mut unique: Vec<IpAddr> = Vec::new();
            for address in addresses {
                if !unique.contains(&address.ip()) {
                    unique.push(address.ip());
                }
            }
            Some(unique)
        }
        // Only the text of the error distinguishes an unknown name from a name server that does not respond.
        Err(error) => {
            let is_server_down =
                error.raw_os_error().is_some() || error.to_string().ends_with(&*try_again_message());
            tracing::debug!(%host, %error, "a name was not resolved");
            if is_server_down { None } else { Some(Vec::new()) }
        }
    }
}

/// Returns the text of the C library's error `EAI_AGAIN`: the name server does not respond or fails.
fn try_again_message() -> String {
    // SAFETY: returns a static, terminated text for any number.
    let text = unsafe { CStr::from_ptr(nix::libc::gai_strerror(nix::libc::EAI_AGAIN)) };
    text.to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);

    fn ip(last: u8) -> IpAddr {
        Ipv4Addr::new(192, 0, 2, last).into()
    }

    /// Returns a resolver, and the result of its next lookups.
    fn resolver() -> (Resolver, Arc<Mutex<Lookup>>) {
        let result = Arc::new(Mutex::new(Some(vec![ip(1)])));
        let returned = Arc::clone(&result);
        (Resolver::new(move |_| returned.lock().unwrap().clone()), result)
    }

    async fn resolved(resolver: &Resolver) -> Option<Vec<IpAddr>> {
        resolver.resolve(&"web".parse().unwrap(), TIMEOUT).await.map(|addresses| addresses.to_vec())
    }

    /// Waits for running lookups, which use threads of their own.
    async fn settle(resolver: &Resolver) {
        while resolver.shared.lock().names.values().any(|name| name.is_looking_up) {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn known_addresses_are_used_during_a_lookup_and_while_the_server_is_down() {
        let (resolver, result) = resolver();
        assert_eq!(resolved(&resolver).await, Some(vec![ip(1)]));
        *result.lock().unwrap() = None;
        for _ in 0..100 {
            tokio::time::advance(REFRESH_AFTER).await;
            assert_eq!(resolved(&resolver).await, Some(vec![ip(1)]));
            settle(&resolver).await;
        }
        *result.lock().unwrap() = Some(vec![ip(2)]);
        tokio::time::advance(REFRESH_AFTER).await;
        assert_eq!(resolved(&resolver).await, Some(vec![ip(1)]), "the lookup delays no request");
        settle(&resolver).await;
        assert_eq!(resolved(&resolver).await, Some(vec![ip(2)]));
        *result.lock().unwrap() = Some(Vec::new());
        tokio::time::advance(REFRESH_AFTER).await;
        resolved(&resolver).await;
        settle(&resolver).await;
        assert_eq!(resolved(&resolver).await, None, "another node may have its address by now");
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_is_recent_until_no_lookup_has_returned_it_for_a_while() {
        let (resolver, result) = resolver();
        let host = "web".parse().unwrap();
        assert_eq!(resolver.recent(&host), None);
        settle(&resolver).await;
        *result.lock().unwrap() = Some(vec![ip(2)]);
        let mut recent = Vec::new();
        for _ in 0..10 {
            tokio::time::advance(REFRESH_AFTER).await;
            resolver.recent(&host);
            settle(&resolver).await;
            recent.push(resolver.recent(&host).unwrap().len());
        }
        assert_eq!(recent, [2, 2, 2, 2, 2, 1, 1, 1, 1, 1]);
        assert_eq!(resolver.recent(&host).unwrap()[..], [ip(2)]);
    }

    #[tokio::test]
    async fn a_name_server_that_does_not_respond_delays_only_the_first_requests() {
        let (release, hang) = std::sync::mpsc::channel::<()>();
        let hang = Mutex::new(hang);
        let resolver = Resolver::new(move |_| {
            let _ = hang.lock().unwrap().recv();
            None
        });
        let (host, timeout) = ("web".parse().unwrap(), Duration::from_millis(200));
        let mut waits = Vec::new();
        for _ in 0..3 {
            let began = Instant::now();
            assert_eq!(resolver.resolve(&host, timeout).await, None);
            waits.push(began.elapsed());
        }
        assert!(waits[0] >= timeout && waits[1] < timeout / 2 && waits[2] < timeout / 2, "{waits:?}");
        drop(release);
        settle(&resolver).await;
        tokio::time::sleep(RETRY_AFTER).await;
        let began = Instant::now();
        assert_eq!(resolver.resolve(&host, timeout).await, None);
        assert!(began.elapsed() < timeout / 2, "the next lookup delays no request");
    }

    #[test]
    fn the_system_resolves_localhost_and_knows_that_another_name_does_not_exist() {
        let lookup = |host: &str| ask_system(&host.parse().unwrap());
        assert!(lookup("localhost").unwrap().iter().all(IpAddr::is_loopback));
        // Without a name server, the result is `None`.
        assert!(matches!(lookup("no-such-name.invalid").as_deref(), None | Some([])));
    }
}
