//! Requests URLs from one node as if they had come through the gateway's routes. No URL decides where a connection goes.

use std::sync::Arc;
use std::time::Duration;

use kenger_judge::Attempt;
use kenger_types::NamespaceName;
use kenger_types::outcome::Outcome;
use kenger_types::route::Resolution;
use url::{Position, Url};

use super::forwarding::{Forwarding, RouteEdits};
use super::pages::{Page, Source};
use super::request::{Check, Reply, grpc_call};
use crate::config::{ProxyConfig, Timeouts};
use crate::dial::Dialer;
use crate::health::client::{Call, Request, host_header, request_head};
use crate::routing::{
    Endpoint, Mark, Origin, RestrictedPaths, Router, SharedTable, Side, Table, pattern_path,
};

const PRODUCT: &str = "kenger-rollout-check";
/// Cloudflare serves these paths on each site that it proxies. They never reach a node.
const CDN_PREFIX: &str = "/cdn-cgi/";
/// A longer chain is a loop.
const REDIRECTS_MAX: usize = 10;
/// The timeout of requests for URLs that no operator has chosen.
pub(super) const FOUND_URL_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Service {
    pub(super) namespace: NamespaceName,
    pub(super) table: SharedTable,
    pub(super) router: Arc<Router>,
    pub(super) dialer: Arc<Dialer>,
    pub(super) config: ProxyConfig,
}

/// Where the gateway would send a browser's request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Destination {
    /// To this service, with this path and query.
    Node(String),
    Unrouted,
    Elsewhere,
}

/// The route by which visitors reach a page.
struct Mount {
    host: String,
    /// What the route strips from the path.
    prefix: String,
}

impl Service {
    /// Prefers a route that leads to the page, then one for the host that clients use, then the shortest prefix.
    fn mount(&self, page: &str, public_host: Option<&str>) -> Option<Mount> {
        let routes = self.router.routes()?.routes.load_full()?;
        let own = routes
            .resolver
            .table()
            .iter()
            .filter(|(_, (_, route))| route.spec.namespace.as_ref() == Some(&self.namespace));
        let mounts = own.map(|(key, (_, route))| {
            let host = match (key.host.wildcard_suffix(), public_host) {
                (None, _) => key.host.to_string(),
                (Some(suffix), Some(host)) if host.ends_with(suffix) => host.to_owned(),
                (Some(suffix), _) => format!("localhost{suffix}"),
            };
            let prefix = if route.spec.strip_prefix { key.path.as_str().trim_end_matches('/') } else { "" };
            Mount { host, prefix: prefix.to_owned() }
        });
        mounts.min_by_key(|Mount { host, prefix }| {
            let leads_to_page =
                self.route(host, &format!("{prefix}{page}")) == Destination::Node(page.to_owned());
            (!leads_to_page, Some(host.as_str()) != public_host, prefix.len())
        })
    }

    fn route(&self, host: &str, target: &str) -> Destination {
        let routes = self.router.routes().and_then(|current| current.routes.load_full());
        let resolved = routes
            .as_ref()
            .and_then(|routes| routes.resolver.resolve(host.as_bytes(), target.as_bytes()).ok());
        let Some(Resolution { found, .. }) = resolved else { return Destination::Unrouted };

        let route = &found.value.1.spec;
        if route.namespace.as_ref() != Some(&self.namespace) {
            return Destination::Elsewhere;
        }
        Destination::Node(
            String::from_utf8_lossy(&found.forwarded_target(route.strip_prefix).concat()).into_owned(),
        )
    }

    fn conceal(&self, target: &str) -> String {
        self.table.history.lock().names.conceal(&pattern_path(target), &[].into())
    }

    /// Returns the edits of the route by which a URL reaches this service.
    fn edits(&self, mount: &Mount, url: &Url) -> Option<RouteEdits> {
        let routes = self.router.routes()?.routes.load_full()?;
        let path = url.path();
        let Resolution { found, .. } =
            routes.resolver.resolve(mount.host.as_bytes(), path.as_bytes()).ok()?;
        let route = &found.value.1.spec;
        let [_, rest] = found.forwarded_target(route.strip_prefix);
        (route.namespace.as_ref() == Some(&self.namespace)).then(|| RouteEdits {
            stripped_prefix: path[..path.len() - rest.len()].trim_end_matches('/').to_owned(),
            headers: route.request_headers.clone(),
        })
    }
}

/// Visits one page on one node. It keeps neither routes nor the routing table, which would delay the gateway's reports.
pub(super) struct Visitor<'a> {
    service: &'a Service,
    pub(super) side: Side,
    pub(super) endpoint: Arc<Endpoint>,
    /// The number of origins that it could use.
    pub(super) origins: usize,
    /// The address of the page in a browser.
    pub(super) url: Url,
    /// Further origins by which the service may refer to itself.
    aliases: Vec<Url>,
    /// The page under the `Host` that its route sets.
    edited_url: Option<Url>,
    mount: Option<Mount>,
    restricted: Arc<RestrictedPaths>,
    host: String,
    keeps_host: bool,
    /// Reports do not show the whole URL of the page.
    is_secret: bool,
    caller: Option<String>,
    mark: Option<Mark>,
    /// A gRPC call is a POST, so only a configured path may become one.
    call: Option<Call>,
    timeouts: Timeouts,
}

impl<'a> Visitor<'a> {
    /// Takes the nodes round-robin by `turn`. Returns `None` if the version has no reachable node.
    pub(super) fn new(
        service: &'a Service,
        table: &Table,
        side: Side,
        page: &Page,
        (public, candidate): &(Option<Origin>, usize),
        turn: usize,
    ) -> Option<Self> {
        let backend = table.side_backends(side).nth(turn.checked_rem(table.side_backends(side).count())?)?;
        let endpoint = &backend.endpoint;
        let public_host = public.as_ref().map(|origin| origin.host.as_str());
        let mount = service.mount(page.path.as_str(), public_host.and_then(|host| host.split(':').next()));
        let route_host = mount.as_ref().map(|mount| mount.host.as_str());

        let configured_host =
            table.policy.health.host.as_ref().filter(|_| !matches!(page.source, Source::Replay(_)));
        let health_host = host_header(configured_host, &endpoint.transport, &endpoint.authority);
        let origins = [
            configured_host.map(|_| (health_host, None)),
            public
                .as_ref()
                .map(|origin| (&*origin.host, Some(if origin.is_https { "https" } else { "http" }))),
            route_host.map(|host| (host, Some("https"))),
            Some((health_host, None)),
            Some((health_host, Some("https"))),
            Some(("localhost", None)),
        ];
        let origins = origins.into_iter().flatten();
        let (host, forwarded_proto) = origins.clone().cycle().nth(*candidate)?;
        let scheme =
            forwarded_proto.unwrap_or(if endpoint.transport.protocol.is_tls() { "https" } else { "http" });
        let prefix = mount.as_ref().map_or("", |mount| &mount.prefix);
        let url_at = |host: &str| Url::parse(&format!("{scheme}://{host}{prefix}{}", page.path)).ok();
        let local = ["localhost", "0.0.0.0"].map(|host| format!("{host}:{}", endpoint.port));
        let aliases =
            [&*endpoint.authority, &local[0], &local[1]].into_iter().chain(public_host).chain(route_host);

        let url = url_at(host).or_else(|| url_at("localhost"))?;
        let edits = mount.as_ref().and_then(|mount| service.edits(mount, &url));
        let edited_url = edits.and_then(|edits| url_at(edits.headers.set.get("host")?.as_str()));

        Some(Self {
            service,
            side,
            endpoint: Arc::clone(endpoint),
            origins: origins.count(),
            url,
            aliases: aliases.filter_map(url_at).chain(edited_url.clone()).collect(),
            edited_url,
            host: host.to_owned(),
            mount,
            restricted: service.router.restricted_paths(),
            is_secret: matches!(page.source, Source::Replay(_))
                && service.conceal(page.path.as_str()) != page.path.as_str(),
            keeps_host: configured_host.is_some() && *candidate == 0,
            caller: if let Source::Replay(url) = &page.source {
                url.caller.clone()
            } else {
                page.reader.caller.clone()
            },
            mark: table.mark(backend, None),
            call: matches!(page.source, Source::Configured)
                .then(|| grpc_call(&page.path, table.policy.health.grpc.as_ref())),
            timeouts: service.config.timeouts(table.policy.timeouts),
        })
    }

    pub(super) fn locate(&self, url: &Url) -> Destination {
        // An authority with credentials equals none of these.
        let is_own = self.aliases.iter().chain([&self.url]).any(|own| own.authority() == url.authority());
        let target = &url[Position::BeforePath..Position::AfterQuery];
        match &self.mount {
            _ if !is_own || !matches!(url.scheme(), "http" | "https") => Destination::Elsewhere,
            _ if target.starts_with(CDN_PREFIX) => Destination::Elsewhere,
            Some(mount) => self.service.route(&mount.host, target),
            None => Destination::Node(target.to_owned()),
        }
    }

    pub(super) fn target(&self, url: &Url) -> Option<String> {
        if let Destination::Node(target) = self.locate(url) { Some(target) } else { None }
    }

    /// Returns what reports may say of an asset's path. On a page that only one visitor knows, it may have the page's secret.
    pub(super) fn name_of(&self, path: &str) -> String {
        if self.is_secret { self.service.conceal(path) } else { path.to_owned() }
    }

    pub(super) fn is_restricted(&self, target: &str) -> bool {
        self.restricted.contains(&self.service.namespace, target)
    }

    /// Returns whether a redirect to this URL accepts the host and scheme of the request.
    pub(super) fn keeps_origin(&self, url: &Url) -> bool {
        self.edited_url.iter().chain([&self.url]).any(|own| own.origin() == url.origin())
            || (url.scheme() == self.url.scheme() && url.port() == Some(self.endpoint.port.get()))
    }

    pub(super) fn check<'c>(
        &'c self,
        url: &Url,
        target: &str,
        accept: &str,
        attempt: Option<&'c mut Attempt>,
    ) -> Check<'c> {
        let mut head = request_head(target, &self.host, PRODUCT);
        head.replace("accept", accept.as_bytes());
        if let Some(caller) = &self.caller {
            head.push_line(b"Origin", caller.as_bytes());
        }
        if let Some(mark) = &self.mark {
            mark.write(&mut head);
        }

        let call = self.call.clone().filter(|call| call.path.as_str() == target);
        let forwarding = Forwarding {
            config: &self.service.config.client,
            host: &self.host,
            is_https: self.url.scheme() == "https",
            keeps_host: self.keeps_host,
            route: self.mount.as_ref().and_then(|mount| self.service.edits(mount, url)),
        };
        Check::new(&self.endpoint, Request { head, call }, forwarding, attempt, self.timeouts)
    }

    /// Loads a URL and follows its redirects within the site, without counting them. Returns `None` for a loop.
    pub(super) async fn load(&self, mut url: Url, mut target: String, accept: &str) -> Option<Reply> {
        let deadline = tokio::time::Instant::now() + FOUND_URL_TIMEOUT;
        let mut with_cookie = None;
        for _ in 0..REDIRECTS_MAX {
            let mut check = self.check(&url, &target, accept, None);
            let _ = tokio::time::timeout_at(
                deadline,
                check.send(&self.service.dialer, &self.service.config.upstream),
            )
            .await;
            let reply = check.into_reply();

            let Some(next) = self.next_hop(&url, &reply) else { return Some(reply) };
            (url, target) = next;
            if reply.headers.sets_cookie {
                with_cookie = Some(reply);
            }
        }
        // A browser would return the cookie, which may end the loop.
        with_cookie
    }

    /// Returns the URL and the target to which a response redirects, if it is safe to follow.
    pub(super) fn next_hop(&self, from: &Url, reply: &Reply) -> Option<(Url, String)> {
        let url = location(from, reply).filter(|url| self.keeps_origin(url))?;
        let target = self.target(&url).filter(|target| !self.is_restricted(target))?;
        Some((url, target))
    }
}

pub(super) fn location(from: &Url, reply: &Reply) -> Option<Url> {
    from.join(reply.headers.location.as_ref().filter(|_| reply.outcome == Outcome::Redirect)?).ok()
}
