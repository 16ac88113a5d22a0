//! Nacos's HTTP API, and the login of all clients. Parameters come in the query or in a form, in any mix.
//!
//! Version 2 has the operations of version 1, with a few other names and an envelope around each result.

mod configs;
mod services;

use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use kenger_api::adapter::{Freshness, HttpAdapter, Principal, Registry, Request, Result};
use kenger_types::{ApiError, ErrorCode};
use serde_json::{Value, json};

use super::clock::Clock;
use super::config::Hashes;
use crate::http::{self, Params};
use crate::parameters;

const LOGIN_PATHS: [&str; 3] = ["v1/auth/login", "v1/auth/users/login", "v3/auth/user/login"];
/// Clients log in again after this time. It is short, because most do not when a server rejects their ticket.
const LOGIN_TTL_SECONDS: u32 = 60;
/// The result of a login without a password.
pub(super) const NO_TOKEN: &str = "none";
/// The release of Nacos whose protocols these are.
const VERSION: &str = "2.5.1";
/// The Java client's batch size.
pub(super) const LISTEN_MAX_CONFIGS: usize = 3_000;

pub(crate) struct Nacos {
    registry: Registry,
    clock: Clock,
    hashes: Hashes,
}

impl Nacos {
    pub(crate) fn new(registry: Registry) -> Self {
        Self { clock: Clock::new(registry.clone()), hashes: Hashes::default(), registry }
    }

    /// Responds to health probes, which need no token, as in Nacos.
    fn health(&self, path: &str) -> Option<Result<Response>> {
        let body = match path {
            "v1/console/health/liveness" | "v1/console/health/readiness" => http::text("OK"),
            "v2/console/health/liveness" | "v2/console/health/readiness" => envelope(&"ok".into()),
            "v3/admin/core/state/liveness" | "v3/admin/core/state/readiness" => envelope(&"ok".into()),
            "v2/core/cluster/node/self/health" => envelope(&"UP".into()),
            "v1/ns/operator/metrics" | "actuator/health" => http::json(&json!({"status": "UP"})),
            "v2/ns/operator/metrics" => envelope(&json!({"status": "UP"})),
            "v1/console/server/state" => http::json(&json!({
                "version": VERSION, "standalone_mode": "cluster", "startup_mode": "cluster", "function_mode": null,
            })),
            _ => return None,
        };
        let is_ready = self.registry.view().is_some() && self.registry.leader().is_some();
        if !is_ready && (path.ends_with("readiness") || path.ends_with("health")) {
            return Some(Err(ApiError::new(
                ErrorCode::NotReady,
                "this member is starting, or has no leader",
            )));
        }
        Some(Ok(body))
    }
}

impl HttpAdapter for Nacos {
    fn path(&self) -> &'static str {
        "/nacos/"
    }

    fn handle(&self, request: Request) -> BoxFuture<'_, Result<Response>> {
        Box::pin(async move {
            let Request { head, connection, .. } = &request;
            let path = head.uri.path().strip_prefix(self.path()).unwrap_or_default().trim_matches('/');
            match serve(self, &request, path).await {
                Err(error) if path.starts_with("v2/") => {
                    connection.note_rejection(connection.sender(&head.headers)?.address(), &error);
                    let body =
                        json!({"code": v2_code(&error), "message": error.message, "data": error.message});
                    Ok((self.render(error).status(), http::json(&body)).into_response())
                }
                result => result,
            }
        })
    }

    fn render(&self, mut error: ApiError) -> Response {
        // Clients log in again after 403, and try another server after 503.
        error.code = match error.error {
            ErrorCode::Unauthenticated => StatusCode::FORBIDDEN.as_u16(),
            ErrorCode::TooManyRequests => StatusCode::SERVICE_UNAVAILABLE.as_u16(),
            ErrorCode::ConfigNotFound => StatusCode::NOT_FOUND.as_u16(),
            _ => error.code,
        };
        http::error_text(error)
    }
}

fn envelope(data: &Value) -> Response {
    http::json(&json!({"code": 0, "message": "success", "data": data}))
}

fn v2_code(error: &ApiError) -> u32 {
    match error.error {
        ErrorCode::Unauthenticated | ErrorCode::PermissionDenied => 10_001,
        ErrorCode::InvalidArgument => 20_002,
        ErrorCode::ConfigNotFound => 20_004,
        ErrorCode::NodeNotFound => 21_003,
        ErrorCode::Conflict => 21_009,
        ErrorCode::NamespaceExists => 21_007,
        ErrorCode::NamespaceNotFound => 21_008,
        _ => 30_000,
    }
}

async fn serve(nacos: &Nacos, Request { head, body, connection }: &Request, path: &str) -> Result<Response> {
    let (version, endpoint) = path.split_once('/').unwrap_or_default();
    let params = Params::of_query(head)?.with_form(body)?;
    if LOGIN_PATHS.contains(&path) {
        let password = params.get("password");
        let principal =
            connection.authenticate(password, &head.headers, "nacos").await.map_err(explain_token)?;
        // A member that has just started cannot issue tickets yet.
        principal.read_for_write(Freshness::Stale).await?;

        // Clients log this, and put it into URLs.
        let token = match password.map(str::trim).filter(|password| !password.is_empty()) {
            Some(password) => principal.ticket().await.unwrap_or_else(|| password.to_owned()),
            None => NO_TOKEN.to_owned(),
        };
        return Ok(http::json(
            &json!({"accessToken": token, "tokenTtl": LOGIN_TTL_SECONDS, "globalAdmin": false}),
        ));
    }
    if let Some(response) = nacos.health(path) {
        return parameters::check(&format!("nacos/{endpoint}"), params.iter()).and(response);
    }

    // The Node client never logs in, and sends its password each time.
    let token = params.get("accessToken").or(header(&head.headers, "accessToken")).or(params.get("password"));
    let bearer = header(&head.headers, "authorization").and_then(|value| value.strip_prefix("Bearer "));
    let token = token.filter(|token| *token != NO_TOKEN).or(bearer);
    let principal = connection.resume(token, &head.headers, "nacos").await.map_err(explain_token)?;

    let selector = params.get("selector").and_then(|json| http::json_value("selector", json.as_bytes()).ok());
    let selector = selector.unwrap_or_default();
    let given = params.iter().map(|(name, value)| {
        (name, selector["type"].as_str().filter(|_| name == "selector").unwrap_or(value))
    });
    let in_headers =
        ["betaIps", "tag", "encryptedDataKey"].map(|name| Some((name, header(&head.headers, name)?)));
    parameters::check(&format!("nacos/{endpoint}"), given.chain(in_headers.into_iter().flatten()))?;

    let call = Call { principal, params, headers: &head.headers, is_v2: version == "v2" };
    let ok = |()| Value::from("ok");
    let data = match (head.method.as_str(), endpoint) {
        _ if !["v1", "v2"].contains(&version) => Err(http::unsupported_endpoint(head)),
        ("POST" | "DELETE", "ns/instance") if call.definition()?.is_consumer(&call.service()?) => Ok(ok(())),
        ("POST", "ns/instance") => call.register().await.map(ok),
        ("PUT" | "PATCH", "ns/instance") => call.modify().await.map(ok),
        ("DELETE", "ns/instance") => call.deregister().await.map(ok),
        ("GET", "ns/instance") => call.instance().await,
        ("PUT", "ns/instance/beat") => return call.heartbeat().await,
        ("GET", "ns/instance/list") => call.instances(&nacos.clock).await,
        ("GET", "ns/service") => call.describe_service().await,
        (method @ ("POST" | "PUT" | "DELETE"), "ns/service") => call.change_service(method).await.map(ok),
        ("GET", "ns/service/list") => call.services().await,
        ("GET", "cs/configs") if call.params.has("search") => call.list_group().await,
        ("GET", "cs/configs" | "cs/config") => return call.get_config().await,
        ("POST", "cs/configs" | "cs/config") => call.publish_config().await.map(|()| true.into()),
        ("DELETE", "cs/configs" | "cs/config") => {
            call.config_name().remove(&call.principal).await.map(|()| true.into())
        }
        ("POST", "cs/configs/listener") => return call.listen(&nacos.hashes).await,
        _ => Err(http::unsupported_endpoint(head)),
    };
    Ok(call.respond(data?))
}

pub(super) fn explain_token(mut error: ApiError) -> ApiError {
    if error.error == ErrorCode::Unauthenticated {
        error.message.push_str("; a Nacos client needs any username, and a Kenger token as its password");
    }
    error
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok().filter(|value| !value.is_empty())
}

/// An authenticated request.
struct Call<'a> {
    principal: Principal,
    params: Params,
    headers: &'a HeaderMap,
    is_v2: bool,
}

impl Call<'_> {
    fn respond(&self, data: Value) -> Response {
        match data {
            _ if self.is_v2 => envelope(&data),
            Value::String(text) => http::text(text),
            Value::Bool(_) => http::text(data.to_string()),
            _ => http::json(&data),
        }
    }

    fn text(&self, name: &str) -> &str {
        self.params.get(name).unwrap_or_default()
    }
}
