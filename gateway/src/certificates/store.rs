//! Joins the certificates that the registry lists with the keys that the gateway holds.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use kenger_types::Revision;
use kenger_types::certificate::{Certificate, Fingerprint};
use kenger_types::gateway::Ingress;
use kenger_types::log::THROTTLED;
use kenger_types::resource::Resource;
use parking_lot::{Mutex, MutexGuard};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::sync::watch;

use super::index::{Entry, Index, Key};
use crate::clock::wall_clock_now;
use crate::counters::Counter;

/// The certificates of the registry, and the revision of that list.
pub(super) type Listing = watch::Receiver<(Revision, Vec<Resource<Certificate>>)>;

#[derive(Debug)]
pub(crate) struct CertificateStore {
    /// Handshakes read it without a lock (invariant 20).
    index: ArcSwap<Index>,
    state: Mutex<State>,
    has_been_ready: AtomicBool,
    /// So the store has the keys of the previous process.
    pub(super) has_loaded_cache: bool,
    changed: watch::Sender<()>,
    /// A clone sees whether the index has changed since it was loaded from the cache.
    pub(super) changes: watch::Receiver<()>,
    pub(crate) fetch_errors: Counter,
    pub(crate) cache_write_errors: Counter,
}

#[derive(Debug)]
struct State {
    listing: Listing,
    /// Cached certificates that are newer than the cached listing. They are served until the feed changes the listing.
    unlisted: Vec<Entry>,
    status: Status,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Status {
    pub(super) held: usize,
    pub(crate) missing: Vec<Fingerprint>,
    /// The number of missing certificates for which no previous version is served.
    pub(super) unserved: usize,
    pub(super) error: Option<FetchError>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FetchError {
    pub(super) message: String,
    pub(super) cause: Cause,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// The token lacks the grant. Only an operator can fix it.
    Denied,
    /// A member has responded, but without a usable key.
    NoKey,
    Other,
}

impl CertificateStore {
    pub(crate) fn new(mut listing: Listing, cached: Vec<Entry>) -> Self {
        let unlisted = {
            let (revision, listed) = &*listing.borrow_and_update();
            let is_unlisted = |entry: &&Entry| {
                entry.certificate.mod_revision > *revision
                    && listed.iter().all(|it| it.name != entry.certificate.name)
            };
            cached.iter().filter(is_unlisted).cloned().collect()
        };

        let (changed, changes) = watch::channel(());
        let store = Self {
            has_loaded_cache: !cached.is_empty(),
            index: ArcSwap::from_pointee(Index::new(cached)),
            state: Mutex::new(State { listing, unlisted, status: Status::default() }),
            has_been_ready: AtomicBool::default(),
            changed,
            changes,
            fetch_errors: Counter::default(),
            cache_write_errors: Counter::default(),
        };
        store.rebuild(&mut store.lock(), &[]);
        store
    }

    pub(crate) fn index(&self) -> Arc<Index> {
        self.index.load_full()
    }

    /// Returns whether a handshake gets a certificate, given the value of a `Host` header. Takes no lock.
    pub(crate) fn serves(&self, authority: &[u8]) -> bool {
        let authority = String::from_utf8_lossy(authority).to_ascii_lowercase();
        let host = authority.split(':').next().unwrap_or_default();
        // Clients send no server name for an IP address (RFC 6066, section 3).
        let is_address = host.starts_with('[') || host.parse::<Ipv4Addr>().is_ok();
        self.index.load().candidates(if is_address { "" } else { host }).next().is_some()
    }

    /// Applies the latest listing first, so the result holds for every revision that the gateway has reached.
    pub(crate) fn status(&self) -> Status {
        let mut state = self.lock();
        if state.listing.has_changed().unwrap_or(false) {
            self.rebuild(&mut state, &[]);
        }
        state.status.clone()
    }

    /// Returns `false` while a new gateway would fail every handshake for lack of keys. A ready gateway stays ready.
    pub(crate) fn is_ready(&self) -> bool {
        let is_ready = self.status().unserved == 0 || !self.index.load().entries.is_empty();
        self.has_been_ready.fetch_or(is_ready, Ordering::Relaxed) || is_ready
    }

    pub(crate) fn report(&self, ingress: &mut Ingress) {
        let status = self.status();
        ingress.keys_held = status.held as u64;
        ingress.keys_missing = status.missing.len() as u64;
        ingress.missing = status.missing.into_iter().take(Ingress::MISSING_MAX).collect();
        ingress.key_error = status.error.map(|error| error.message);
    }

    pub(super) fn listing(&self) -> Listing {
        self.lock().listing.clone()
    }

    pub(super) fn record_fetch(&self, keys: &[Arc<Key>], error: Option<FetchError>) {
        let mut state = self.lock();
        state.status.error = error.filter(|_| !state.status.missing.is_empty());
        if !keys.is_empty() {
            self.rebuild(&mut state, keys);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Publishes a new index. A certificate whose key is missing keeps its previous version; unlisted keys are forgotten.
    fn rebuild(&self, state: &mut State, fetched: &[Arc<Key>]) {
        let index = self.index();
        let previous: HashMap<_, _> =
            index.entries.iter().map(|entry| (&entry.certificate.name, entry)).collect();
        let keys = index.entries.iter().map(|entry| &entry.key).chain(fetched);
        let keys: HashMap<_, _> = keys.map(|key| (key.pem.fingerprint, key)).collect();

        let mut listed = {
            let listing = state.listing.borrow_and_update();
            if listing.has_changed() {
                state.unlisted.clear();
            }
            listing.1.clone()
        };
        // A report names only the first missing keys, and `--wait` looks for the latest.
        listed.sort_by_key(|certificate| std::cmp::Reverse(certificate.mod_revision));

        let mut entries = state.unlisted.clone();
        let mut status = Status::default();
        for certificate in listed {
            if let Some(key) = keys.get(&certificate.spec.fingerprint) {
                status.held += 1;
                entries.push(Entry { certificate, key: Arc::clone(key) });
                continue;
            }

            status.missing.push(certificate.spec.fingerprint);
            match previous.get(&certificate.name) {
                Some(entry) => entries.push(Entry::clone(entry)),
                None => status.unserved += 1,
            }
        }
        status.error = state.status.error.take().filter(|_| !status.missing.is_empty());
        state.status = status;

        if entries.iter().map(|it| &it.certificate).ne(index.entries.iter().map(|it| &it.certificate)) {
            self.index.store(Arc::new(Index::new(entries)));
            self.changed.send_replace(());
        }
    }
}

impl ResolvesServerCert for CertificateStore {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let host = hello.server_name().unwrap_or_default();
        let index = self.index.load();
        let Some(entry) = index.find(host, hello.signature_schemes(), wall_clock_now()) else {
            tracing::info!(target: THROTTLED, server_name = host, "no certificate for a TLS client; see `kengerctl cert list`");
            return None;
        };
        Some(Arc::clone(&entry.key.parsed))
    }
}
