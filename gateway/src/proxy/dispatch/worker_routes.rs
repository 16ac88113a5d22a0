//! One worker's view of the routes, and the order in which they treat a request:
//!
//! 1. The token of a pending ACME challenge gets its response.
//! 2. Host and path select the route, and its guards: the restricted or limited routes that a node may read the path as.
//! 3. Plain HTTP is redirected to HTTPS, or rejected if that has no certificate.
//! 4. Allowed networks, maintenance and the rate limits of all these routes apply.
//! 5. The route redirects, or checks the password and forwards.

use std::cell::{OnceCell, Ref, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use arc_swap::{ArcSwapOption, Cache};
use http::StatusCode;
use kenger_types::certificate::AcmeChallenge;
use kenger_types::route::{Action, Match, MatchError};
use tokio::time::Instant;

use super::access::{self, PasswordChecker, Resolved, specs};
use super::destination::{Destination, Dispatched};
use super::rate_limit::{Limit, RateLimiter};
use crate::certificates::CertificateStore;
use crate::head::RequestHead;
use crate::proxy::error::ProxyError;
use crate::proxy::message::{LocalResponse, PathHeaders, Request, Site, changes_path};
use crate::proxy::stream::Buffers;
use crate::routing::{CurrentRoutes, NamedRoute, NoNodeReason, Routes};

const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

type Found<'t, 'r> = Match<'t, 'r, (usize, Arc<NamedRoute>)>;
type RoutesCache = Cache<Arc<ArcSwapOption<Routes>>, Option<Arc<Routes>>>;

/// What the routed listeners of all workers share.
#[derive(Debug)]
pub(crate) struct SharedRoutes {
    current: Arc<CurrentRoutes>,
    limiter: RateLimiter,
    passwords: Arc<PasswordChecker>,
    /// That of the first HTTPS listener.
    https_port: Option<u16>,
    /// `None` if clients may get their certificates from a proxy.
    certificates: Option<Arc<CertificateStore>>,
}

pub(crate) struct WorkerRoutes {
    shared: Arc<SharedRoutes>,
    latest: RefCell<RoutesCache>,
    /// `None` while the routes are unknown.
    loaded: RefCell<Option<Loaded>>,
}

struct Loaded {
    routes: Arc<Routes>,
    /// By the position of the route, and built at its first request. A request holds only this, so that it does not keep
    /// replaced routes from settling.
    destinations: Vec<OnceCell<Rc<Destination>>>,
}

impl SharedRoutes {
    pub(crate) fn new(
        current: Arc<CurrentRoutes>,
        https_port: Option<u16>,
        certificates: Option<Arc<CertificateStore>>,
    ) -> Self {
        Self {
            current,
            limiter: RateLimiter::new(),
            passwords: Arc::new(PasswordChecker::new()),
            https_port,
            certificates,
        }
    }
}

impl WorkerRoutes {
    pub(crate) fn new(shared: Arc<SharedRoutes>) -> Self {
        let latest = Cache::new(Arc::clone(&shared.current.routes));
        Self { shared, latest: RefCell::new(latest), loaded: RefCell::default() }
    }

    /// Releases replaced routes even if no request arrives. Runs as long as the worker.
    pub(crate) async fn follow(self: Rc<Self>) {
        let mut replaced = self.shared.current.replaced.subscribe();
        loop {
            self.update();
            if replaced.changed().await.is_err() {
                return;
            }
        }
    }

    /// See [`Listener::dispatch`](super::Listener::dispatch). `port` is that of the listener.
    pub(super) fn dispatch(
        &self,
        request: &Request,
        port: u16,
        now: Instant,
        matched: impl FnOnce(&Rc<Destination>),
    ) -> Result<Dispatched, LocalResponse> {
        let (_, target) = request.head.method_and_target();
        if let Some(response) = self.challenge_response(target) {
            return Err(response);
        }

        let loaded = self.load()?;
        let (resolved, destination) = loaded.find(request.host(), target)?;
        matched(destination);
        self.require_https(&resolved, request, port)?;

        let mut dispatched = Dispatched::open(destination);
        if destination.is_guard || !resolved.guards.is_empty() {
            self.admit(&resolved, request, now, &mut dispatched)?;
        }
        require_namespace(&resolved.found)?;
        require_slash(&resolved.found, request)?;
        Ok(dispatched)
    }

    /// Applies networks, maintenance and rate limits, and records which passwords are needed. Most requests skip it.
    #[inline(never)]
    fn admit(
        &self,
        resolved: &Resolved<'_, '_>,
        request: &Request,
        now: Instant,
        dispatched: &mut Dispatched,
    ) -> Result<(), LocalResponse> {
        access::require_open(resolved, request, &self.shared.current.hidden_clients)?;

        let (method, _) = request.head.method_and_target();
        let counting = resolved.guards.iter().filter(|(key, _)| resolved.counts_against(key, method));
        let guard_limits = counting.filter_map(|(_, (_, route))| Limit::of_route(route));
        for limit in guard_limits.chain(dispatched.destination.limit) {
            self.shared
                .limiter
                .admit(&limit, request.origin.address, now)
                .map_err(LocalResponse::rate_limited)?;
        }

        dispatched.logins.extend(access::logins(resolved).cloned());
        dispatched.is_privileged = specs(resolved).any(access::is_exclusive);
        Ok(())
    }

    /// See [`Listener::refresh`](super::Listener::refresh). The request does not count against a rate limit again.
    pub(super) fn refresh(
        &self,
        request: &mut Request,
        port: u16,
        buffers: &Buffers,
    ) -> Result<Rc<Destination>, LocalResponse> {
        let loaded = self.load()?;
        let received = request.received();
        let (resolved, destination) = loaded.find(request.host(), received.method_and_target().1)?;
        let found = &resolved.found;
        self.require_https(&resolved, request, port)?;
        access::require_open(&resolved, request, &self.shared.current.hidden_clients)?;
        access::require_login(&resolved, request)?;
        require_namespace(found)?;

        let is_kept = |name: &[u8]| {
            request.path_headers == PathHeaders::OfProxy
                && loaded.routes.resolver.keeps_proxy_header(found.key, &found.value.1.spec, name)
        };
        let is_withheld = |name: &[u8], value: &[u8]| {
            // An application would reject the route's password as a wrong login.
            let is_password = !request.passwords.is_empty() && name.eq_ignore_ascii_case(b"authorization");
            is_password || (changes_path(name, value) && !is_kept(name))
        };
        let edited = destination.edits(request).then(|| {
            let mut edited = RequestHead::new(buffers.take_head());
            let target = found.forwarded_target(found.value.1.spec.strip_prefix);
            destination.edit_request(received, target, is_withheld, &mut edited);
            edited
        });
        let is_privileged = specs(&resolved).any(access::is_exclusive);
        request.is_privileged |= is_privileged;
        request.logs_in |= destination.logs_in;
        if let Some(unused) = request.set_edited(edited) {
            buffers.return_head(unused.into_buffer());
        }
        Ok(Rc::clone(destination))
    }

    pub(super) fn passwords(&self) -> &Arc<PasswordChecker> {
        &self.shared.passwords
    }

    pub(super) fn has_host(&self, host: &[u8]) -> bool {
        self.load().is_ok_and(|loaded| loaded.routes.resolver.table().has_host(host))
    }

    fn update(&self) {
        let mut latest = self.latest.borrow_mut();
        let latest = latest.load().as_ref();
        let mut loaded = self.loaded.borrow_mut();
        if latest.map(Arc::as_ptr) != loaded.as_ref().map(|loaded| Arc::as_ptr(&loaded.routes)) {
            *loaded = latest.map(|routes| Loaded {
                routes: Arc::clone(routes),
                destinations: vec![OnceCell::new(); routes.resolver.table().len()],
            });
        }
    }

    fn load(&self) -> Result<Ref<'_, Loaded>, ProxyError> {
        self.update();
        Ref::filter_map(self.loaded.borrow(), Option::as_ref)
            .map_err(|_| ProxyError::NoNode(NoNodeReason::NothingKnown))
    }

    /// RFC 8555, section 8.3.
    fn challenge_response(&self, target: &[u8]) -> Option<LocalResponse> {
        let token = challenge_token(target)?;
        let response = self.shared.current.challenges.load().get(token)?.clone();
        Some(LocalResponse::new(StatusCode::OK).with_body("application/octet-stream", response))
    }

    fn require_https(
        &self,
        resolved: &Resolved<'_, '_>,
        request: &Request,
        port: u16,
    ) -> Result<(), LocalResponse> {
        let Some(https_port) = self.shared.https_port else { return Ok(()) };
        if request.origin.is_https || specs(resolved).all(|route| route.allow_http) {
            return Ok(());
        }
        // A node may order certificates itself, and its CA could not follow a redirect before there is one.
        // A token cannot lead out of its directory.
        let is_token = |token: &[u8]| !token.contains(&b'%') && !token.windows(2).any(|pair| pair == b"..");
        if challenge_token(request.received().method_and_target().1).is_some_and(is_token) {
            return Ok(());
        }

        // The client has used HTTPS already, so it would follow the redirect for ever.
        if request.origin.hearsay.is_https {
            self.shared.current.hidden_clients.untrusted_proxy.record(request.origin.address);
        }

        // Browsers would cache a redirect to a failing handshake. Forwarding would expose passwords and cookies, but a route's
        // own redirect exposes nothing.
        let host = request.host();
        if !host.is_empty() && self.shared.certificates.as_ref().is_some_and(|store| !store.serves(host)) {
            require_namespace(&resolved.found)?;
            return Err(ProxyError::NoCertificate.into());
        }

        let is_mapped =
            port != HTTP_PORT && Site { is_https: false, authority: host }.port() == Some(HTTP_PORT);
        Err(match resolved.found.https_location(host, if is_mapped { HTTPS_PORT } else { https_port }) {
            Some(location) => redirect(StatusCode::PERMANENT_REDIRECT, &location),
            None => ProxyError::BadRequest(
                "this route requires HTTPS, and the request has no host to redirect to",
            )
            .into(),
        })
    }
}

impl Loaded {
    fn find<'r>(
        &self,
        host: &[u8],
        target: &'r [u8],
    ) -> Result<(Resolved<'_, 'r>, &Rc<Destination>), ProxyError> {
        let resolved = self.routes.resolver.resolve(host, target).map_err(|error| match error {
            MatchError::UnsafePath(reason) => ProxyError::BadRequest(reason),
            MatchError::NoRoute => ProxyError::NoRoute,
        })?;

        let (position, route) = resolved.found.value;
        let destination = self.destinations[*position].get_or_init(|| {
            let nodes = Arc::clone(self.routes.nodes(&route.spec));
            Rc::new(Destination::of_route(route, nodes, self.strips_exact_path(host, &resolved.found)))
        });
        Ok((resolved, destination))
    }

    /// See [`Destination::strips_exact_path`].
    fn strips_exact_path(&self, host: &[u8], found: &Found<'_, '_>) -> bool {
        let spec = &found.value.1.spec;
        if !found.key.exact || !spec.strip_prefix {
            return false;
        }

        let path = found.key.path.as_str().trim_end_matches('/');
        !self.routes.resolver.table().candidates(host).into_iter().any(|(key, (_, other))| {
            !key.exact
                && key.path.as_str().trim_end_matches('/') == path
                && other.spec.strip_prefix
                && other.spec.namespace == spec.namespace
        })
    }
}

fn challenge_token(target: &[u8]) -> Option<&[u8]> {
    target.strip_prefix(AcmeChallenge::PATH_PREFIX.as_bytes())
}

fn require_namespace(found: &Found<'_, '_>) -> Result<(), LocalResponse> {
    let spec = &found.value.1.spec;
    match spec.action() {
        Action::Forward(_) => Ok(()),
        Action::Redirect { url, status } => {
            let status = StatusCode::from_u16(status).unwrap_or(StatusCode::PERMANENT_REDIRECT);
            Err(redirect(status, &found.redirect_location(url, spec.strip_prefix)))
        }
        Action::Hidden => Err(ProxyError::NoRoute.into()),
    }
}

/// Redirects `/app` to `/app/` if that prefix is stripped. Other methods and WebSockets load no page, and their clients often
/// follow no redirect.
fn require_slash(found: &Found<'_, '_>, request: &Request) -> Result<(), LocalResponse> {
    if found.value.1.spec.strip_prefix
        && !request.asks_upgrade
        && matches!(request.head.method_and_target().0, b"GET" | b"HEAD")
        && let Some(location) = found.directory_location()
    {
        return Err(redirect(StatusCode::MOVED_PERMANENTLY, &location));
    }
    Ok(())
}

fn redirect(status: StatusCode, location: &str) -> LocalResponse {
    LocalResponse::new(status).with_header("location", location.as_bytes())
}
