//! Requests the policy's checks from one container.
//!
//! Gateways run checks to compare two running versions. When the old one stops first, this command asks it before the stop, and the new
//! one after its start.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use http_body_util::BodyExt;
use hyper::body::{Bytes, Incoming};
use hyper::header::{ACCEPT, CONTENT_TYPE, LOCATION};
use hyper::{Request, Response, StatusCode};
use kenger_outbound::check::{self, Connection};
use kenger_types::HealthPath;
use kenger_types::ServiceVersion;
use kenger_types::api::RolloutRequest;
use kenger_types::policy::{Policy, UpstreamPolicy};
use kenger_types::rollout_options::{AllowedChange, RolloutOptions};
use reqwest::Url;
use tokio::time::{sleep, timeout};

use crate::Result;
use crate::containers::container::Container;
use crate::containers::labels::{HealthLabel, Labels};
use crate::containers::release::docker::host::POLL_INTERVAL;
use crate::containers::release::records::Findings;
use crate::containers::release::session::{Session, names_checks};
use crate::process::env::host_name;
use crate::process::http::node_url;
use crate::process::terminal::warn;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const REDIRECTS_MAX: usize = 5;
/// Texts are searched for in this much of a body.
const BODY_MAX_BYTES: usize = 2 << 20;
/// A version that has just started may still be warming up.
const ATTEMPTS: usize = 3;
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Returns a check that the container keeps failing, unless the old version has failed it in the same way.
pub(crate) async fn find_regression(
    session: &Session<'_>,
    container: &Container,
    before: &Findings,
) -> Result<Option<String>> {
    let mut regression = None;
    for _ in 0..ATTEMPTS {
        if regression.is_some() {
            sleep(RETRY_DELAY).await;
        }
        regression = run(session, container).await?.difference(before).next().cloned();
        if regression.is_none() {
            return Ok(None);
        }
    }

    // It may be the site's former domain.
    let host = Checks::read(session)
        .await?
        .host
        .map(|host| format!(" for the host {host} (--health-host of the policy)"));
    Ok(regression.map(|finding| finding + &host.unwrap_or_default()))
}

/// Returns the checks that the old version fails, and says that they protect less.
pub(crate) async fn baseline(session: &Session<'_>, container: &Container) -> Result<Findings> {
    let findings = run(session, container).await?;
    if !findings.is_empty() {
        warn(&format!(
            "the old version fails these checks, so the new one may too: {}. To choose others: kengerctl policy set {} --check PATH \
             --health-host HOST",
            Vec::from_iter(findings.iter().map(String::as_str)).join(", "),
            session.registry.namespace
        ));
    }
    Ok(findings)
}

/// Returns true if the container is a proxy that reaches no server. A program that is migrating responds otherwise, or not at all.
pub(crate) async fn lacks_upstream(session: &Session<'_>, container: &Container) -> Result<bool> {
    visit(session, container, async |checks, address| checks.find_bad_gateway(address).await).await
}

/// Waits while the container [lacks its upstream](lacks_upstream), and that `may_come`.
pub(crate) async fn await_upstream(
    session: &Session<'_>,
    container: &Container,
    may_come: impl AsyncFn() -> Result<bool>,
) -> Result<()> {
    let wait = async |checks: &Checks, address| {
        while checks.find_bad_gateway(address).await && may_come().await? {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    };
    visit(session, container, async |checks, address| Some(wait(checks, address).await))
        .await?
        .unwrap_or(Ok(()))
}

async fn run(session: &Session<'_>, container: &Container) -> Result<Findings> {
    visit(session, container, async |checks, address| checks.request_all(address).await).await
}

/// Returns the default if the container cannot be asked over HTTP.
async fn visit<T: Default>(
    session: &Session<'_>,
    container: &Container,
    ask: impl AsyncFnOnce(&Checks, SocketAddr) -> T,
) -> Result<T> {
    let labels = Labels::parse(&container.config.labels, &BTreeMap::new()).ok().flatten();
    let Some(labels) = labels else { return Ok(T::default()) };
    let checks = Checks::read(session).await?;
    if labels.health == Some(HealthLabel::Tcp) && !checks.are_named {
        return Ok(T::default());
    }

    let mut networks = container.network_settings.networks.iter();
    let Some((network, ip)) = networks.find_map(|(name, endpoint)| Some((name, endpoint.address()?))) else {
        // In the host's network, only its node has an address.
        let (nodes, _) = session.partition_nodes(std::slice::from_ref(container)).await?;
        return Ok(match nodes.first().and_then(|node| node.host.address()) {
            Some(ip) => ask(&checks, SocketAddr::new(ip, labels.port.get())).await,
            None => T::default(),
        });
    };

    // This command runs in a container, whose host name is its id.
    let host = session.service.host;
    if host.docker(&["network", "connect", network, &host_name()]).await.is_err() {
        warn(&format!("cannot join the network {network}, so {} is not checked", container.name()));
        return Ok(T::default());
    }
    let result = ask(&checks, SocketAddr::new(ip, labels.port.get())).await;
    host.docker(&["network", "disconnect", network, &host_name()]).await?;
    Ok(result)
}

struct Checks {
    options: RolloutOptions,
    /// An operator has chosen them, so the server speaks HTTP whatever its health check is.
    are_named: bool,
    /// The value of the header `Host`.
    host: Option<String>,
    upstream: UpstreamPolicy,
}

impl Checks {
    /// Reads those that a rollout would get.
    async fn read(Session { service, registry, .. }: &Session<'_>) -> Result<Self> {
        let stored = registry.client.resource::<Policy>(registry.namespace.as_str()).await?;
        let policy = stored.map(|stored| stored.spec).unwrap_or_default();
        let mut request = RolloutRequest::new(registry.namespace.clone(), ServiceVersion::none());
        request.apply_defaults(|_| policy.rollout_defaults())?;

        // Visitors may reach it only through a proxy, which forwards their host.
        let mut routes = Vec::from_iter(registry.routes().await?);
        let proxies = service
            .project
            .with_containers()
            .filter(|(name, _)| service.project.depends_on(name, service.name));
        let labels = proxies.filter_map(|(_, proxy)| Labels::parse(&proxy.labels, &BTreeMap::new()).ok()?);
        routes.extend(labels.flat_map(|labels| labels.routes));
        let routed = routes.iter().find_map(|route| route.host.dns_name().map(str::to_owned));
        let are_named = names_checks(&policy);
        let host = policy.health.host.map(|host| host.as_str().to_owned()).or(routed);
        Ok(Self { options: request.options(), are_named, host, upstream: policy.upstream })
    }

    async fn request_all(&self, address: SocketAddr) -> Findings {
        let mut findings = Findings::new();
        for path in &self.options.checks {
            let problems =
                timeout(REQUEST_TIMEOUT, self.check(address, path)).await.ok().and_then(|it| it.ok());
            let problems = problems.unwrap_or_else(|| vec!["gets no complete response".to_owned()]);
            findings.extend(problems.iter().map(|problem| format!("GET {path} {problem}")));
        }
        findings
    }

    async fn find_bad_gateway(&self, address: SocketAddr) -> bool {
        for path in &self.options.checks {
            // A proxy may hang until its kernel has forgotten the address of the back end.
            for _ in 0..ATTEMPTS {
                let response = timeout(REQUEST_TIMEOUT, self.request(address, path)).await;
                match response.map(|response| response.map(|(response, _)| response.status())) {
                    Ok(Ok(StatusCode::BAD_GATEWAY | StatusCode::GATEWAY_TIMEOUT)) => return true,
                    Err(_) => {}
                    _ => break,
                }
            }
        }
        false
    }

    /// Follows redirects within the container. The body can be read while the connection is kept.
    async fn request(
        &self,
        address: SocketAddr,
        path: &HealthPath,
    ) -> check::Result<(Response<Incoming>, Connection)> {
        let authority = self.host.clone().unwrap_or_else(|| address.to_string());
        let own = Url::parse(&node_url(&self.upstream, &address.to_string(), path.as_str())?.to_string())?;
        let host = address.ip().to_string().parse()?;
        let mut url = own.clone();
        let mut redirects = 0;
        loop {
            let stream = kenger_net::connect_to(address).await?;
            let mut connection = Connection::to_node(stream, &host, &self.upstream).await?;
            let target =
                format!("{}{}", url.path(), url.query().map(|it| format!("?{it}")).unwrap_or_default());
            let request = Request::get(node_url(&self.upstream, &authority, &target)?);
            let request = request.header(ACCEPT, "*/*").header("x-forwarded-proto", "https");
            let response = connection.send(request.body(Bytes::new())?).await?;

            let location = response.headers().get(LOCATION).filter(|_| response.status().is_redirection());
            match location.and_then(|location| url.join(location.to_str().ok()?).ok()) {
                Some(next) if next.origin() == own.origin() && redirects < REDIRECTS_MAX => url = next,
                _ => return Ok((response, connection)),
            }
            redirects += 1;
        }
    }

    async fn check(&self, address: SocketAddr, path: &HealthPath) -> check::Result<Vec<String>> {
        let (response, _connection) = self.request(address, path).await?;
        let status = response.status();
        if status.is_success() {
            return self.check_texts(path, response).await;
        }
        let fails = status.is_server_error()
            || (status.is_client_error() && !self.options.allow.contains(&AllowedChange::ClientErrors));
        Ok(Vec::from_iter(fails.then(|| format!("responds with {}", status.as_u16()))))
    }

    async fn check_texts(
        &self,
        path: &HealthPath,
        mut response: Response<Incoming>,
    ) -> check::Result<Vec<String>> {
        let is_page = response
            .headers()
            .get(CONTENT_TYPE)
            .is_some_and(|kind| kind.as_bytes().starts_with(b"text/html"));
        let mut rules = Vec::from_iter(&self.options.texts);
        rules.retain(|rule| rule.path.as_ref().map_or(is_page, |own| own == path));

        let mut body = Vec::new();
        while !rules.is_empty()
            && body.len() < BODY_MAX_BYTES
            && let Some(frame) = response.frame().await
        {
            body.extend_from_slice(&frame?.into_data().unwrap_or_default());
        }

        let body = String::from_utf8_lossy(&body);
        let broken = rules.iter().filter(|rule| body.contains(&rule.text) == rule.is_forbidden);
        Ok(broken
            .map(|rule| {
                format!("{} the text {:?}", if rule.is_forbidden { "has" } else { "lacks" }, rule.text)
            })
            .collect())
    }
}
