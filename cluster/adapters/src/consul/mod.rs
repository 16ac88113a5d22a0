//! Consul's HTTP API: registration with checks, health, catalog and the KV store.
//!
//! In Consul, each machine has an agent, and ids are unique only per agent. Here, the client's address stands for its agent.
//!
//! Modules import each other in one direction: `datacenter`, `definition`, `index`, `entry`, `filter`, `scope` ← `query` ←
//! `agent`, `catalog`, `kv` ← `agent_reads`.

mod agent;
mod agent_reads;
mod catalog;
mod datacenter;
mod definition;
mod entry;
mod filter;
mod index;
mod kv;
mod query;
mod scope;

use std::borrow::Cow;

use axum::http::header::{AUTHORIZATION, USER_AGENT, VIA};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::Response;
use futures_util::future::BoxFuture;
use kenger_api::adapter::{HttpAdapter, Principal, Registry, Request, Result};
use kenger_types::api::header::{API_TOKEN, PLAINTEXT_CLIENT};
use kenger_types::{ApiError, ErrorCode, Host, Revision};
use percent_encoding::percent_decode_str;
use serde_json::json;

use crate::http::{self, Params};
use crate::node_data::Status;
use crate::parameters;
use datacenter::Datacenter;
use entry::peer;
use filter::Filter;
use index::Index;
use scope::Changes;

const TOKEN_HEADER: &str = "x-consul-token";

pub(crate) struct Consul {
    registry: Registry,
    /// Readers hold its lock while they scan it, so heartbeats and writes have another one.
    read_index: Index,
    write_index: Index,
    changes: Changes,
    datacenter: Datacenter,
}

/// An authenticated request.
struct Call<'a> {
    principal: Principal,
    filter: Filter,
    path: &'a str,
    params: &'a Params,
    body: &'a [u8],
    /// The machine that has sent it.
    agent: Host,
    /// It has come through a gateway on that machine.
    is_local_agent: bool,
    /// It looks like one of a monitoring system, which only scrapes the nodes.
    is_scraper: bool,
    datacenter: &'a str,
    index: &'a Index,
    changes: &'a Changes,
    registry: &'a Registry,
}

impl Consul {
    pub(crate) fn new(registry: Registry, datacenter: Option<String>) -> Self {
        Self {
            read_index: Index::new(registry.clone()),
            write_index: Index::new(registry.clone()),
            changes: Changes::default(),
            datacenter: Datacenter::new(datacenter),
            registry,
        }
    }

    async fn serve(&self, request: Request) -> Result<Response> {
        let Request { head, body, connection } = &request;
        let path = head.uri.path().strip_prefix(self.path()).unwrap_or_default();
        let params = Params::of_query(head)?;
        // As in Consul, this needs no token: health probes send none. It reveals no address.
        if path == "status/leader" {
            self.datacenter.resolve(path, params.get("dc"))?;
            return Ok(http::json(&peer(self.registry.leader())));
        }

        let token = head.headers.get(TOKEN_HEADER).and_then(|value| value.to_str().ok());
        let token = token.filter(|token| !token.is_empty()).or(params.get("token"));
        let has_token = token.is_some()
            || head.headers.contains_key(AUTHORIZATION)
            || head.headers.contains_key(API_TOKEN);
        // Spring's health indicator sends this without its token, and Consul lists nothing instead of rejecting it.
        let is_probe = path == "catalog/services" && !has_token && params.get("index").is_none();
        let principal = match connection.authenticate(token, &head.headers, "consul").await {
            Err(error) if is_probe && error.error == ErrorCode::Unauthenticated => {
                return Ok(query::with_index(http::json(&json!({})), Revision(0), &self.registry));
            }
            authenticated => authenticated?,
        };
        parameters::check(&format!("consul/{path}"), params.iter())?;

        let is_relayed =
            head.headers.get_all(VIA).iter().any(|via| via.as_bytes().ends_with(b"kenger-gateway"));
        let call = Call {
            principal,
            filter: Filter::parse(params.get("filter").unwrap_or_default())?,
            path,
            params: &params,
            datacenter: self.datacenter.resolve(path, params.get("dc"))?,
            changes: &self.changes,
            body,
            agent: connection.sender(&head.headers)?,
            is_local_agent: is_relayed && !head.headers.contains_key(PLAINTEXT_CLIENT),
            is_scraper: is_scraper(&head.headers, &params),
            index: if head.method == Method::GET { &self.read_index } else { &self.write_index },
            registry: &self.registry,
        };
        if let ("kv", name) = split(path, 1) {
            if head.method != Method::GET {
                self.datacenter.check_write(params.get("dc"))?;
            }
            return kv::serve(&call, head, &name).await;
        }
        let routed = match head.method {
            Method::GET => read(&call, path).await,
            Method::PUT => write(&call, path).await.map(|done| done.map(|()| http::text(""))),
            _ => None,
        };
        routed.unwrap_or_else(|| Err(http::unsupported_endpoint(head)))
    }
}

/// Prometheus and VictoriaMetrics send Go's default user agent, the latter since 1.86. But each waits for a peculiar time.
fn is_scraper(headers: &HeaderMap, params: &Params) -> bool {
    let agent = headers.get(USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    agent.starts_with("vm_promscrape") || matches!(params.get("wait"), Some("120000ms" | "525s"))
}

async fn read(call: &Call<'_>, path: &str) -> Option<Result<Response>> {
    Some(match split(path, 2) {
        ("health/service", name) => catalog::health(call, &name).await,
        ("health/checks", name) => catalog::checks(call, &name).await,
        ("health/state", status) => catalog::checks_in_state(call, &status, None).await,
        ("health/node", host) => catalog::checks_in_state(call, "any", Some(&host)).await,
        ("catalog/node", host) => catalog::machine_services(call, &host, true).await,
        ("catalog/node-services", host) => catalog::machine_services(call, &host, false).await,
        ("catalog/service", name) => catalog::service(call, &name).await,
        ("catalog/services", _) => catalog::services(call).await,
        ("catalog/nodes", _) => catalog::machines(call).await,
        ("catalog/datacenters", _) => Ok(http::json(&json!([call.datacenter]))),
        ("agent/services", _) => agent_reads::services(call).await,
        ("agent/service", id) => agent_reads::service(call, &id).await,
        ("agent/checks", _) => agent_reads::checks(call).await,
        ("agent/health", _) => match split(path, 4) {
            ("agent/health/service/id", id) => agent_reads::health_by_id(call, &id).await,
            ("agent/health/service/name", name) => agent_reads::health_by_name(call, &name).await,
            _ => return None,
        },
        ("agent/self", _) => agent_reads::describe(call).await,
        ("agent/members", _) => agent_reads::members(call).await,
        ("status/peers", _) => {
            Ok(http::json(&call.principal.members().into_iter().map(Some).map(peer).collect()))
        }
        _ => return None,
    })
}

async fn write(call: &Call<'_>, path: &str) -> Option<Result<()>> {
    let note = call.params.get("note").unwrap_or_default();
    Some(match split(path, 3) {
        ("agent/service/register", _) => agent::register(call).await,
        ("agent/service/deregister", id) => agent::deregister(call, &id).await,
        ("agent/service/maintenance", id) => agent::maintenance(call, &id).await,
        ("agent/check/register", _) => agent::add_check(call).await,
        ("agent/check/deregister", id) => agent::remove_check(call, &id).await,
        ("agent/check/pass", id) => agent::report(call, &id, Status::Passing, note).await,
        ("agent/check/warn", id) => agent::report(call, &id, Status::Warning, note).await,
        ("agent/check/fail", id) => agent::report(call, &id, Status::Critical, note).await,
        ("agent/check/update", id) => agent::update(call, &id).await,
        _ => return None,
    })
}

/// Splits a path into its first `segments` and the decoded rest, which may contain slashes.
fn split(path: &str, segments: usize) -> (&str, Cow<'_, str>) {
    match path.match_indices('/').nth(segments - 1) {
        Some((slash, _)) => (&path[..slash], percent_decode_str(&path[slash + 1..]).decode_utf8_lossy()),
        None => (path, Cow::Borrowed("")),
    }
}

impl HttpAdapter for Consul {
    fn path(&self) -> &'static str {
        "/v1/"
    }

    fn handle(&self, request: Request) -> BoxFuture<'_, Result<Response>> {
        Box::pin(self.serve(request))
    }

    fn render(&self, mut error: ApiError) -> Response {
        if error.error == ErrorCode::Unauthenticated {
            error
                .message
                .push_str("; a Consul client needs a Kenger token as its ACL token (CONSUL_HTTP_TOKEN)");
        }
        // Some clients recognize an ACL error by this text.
        if matches!(error.error, ErrorCode::Unauthenticated | ErrorCode::PermissionDenied) {
            error.code = StatusCode::FORBIDDEN.as_u16();
            error.message.insert_str(0, "Permission denied: ");
        }
        http::error_text(error)
    }
}
