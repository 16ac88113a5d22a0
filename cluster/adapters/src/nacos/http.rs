//! Nacos's HTTP API v1, and the login of all clients. Parameters come in the query or in a form, in any mix.

use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::Response;
use futures_util::future::BoxFuture;
use kenger_api::adapter::{Freshness, HttpAdapter, Principal, Registry, Request, Result};
use kenger_types::{ApiError, ErrorCode};
use serde_json::{Map, Value, json};
use tokio::time::Instant;

use super::clock::Clock;
use super::config::{self, ConfigName, Listened, Publication};
use super::naming::InstanceDefinition;
use super::service::{self, Selection, Service};
use crate::http::{self, Params, parsed};
use crate::node_data::NodeData;
use crate::registration::{self, Registration};

const LOGIN_PATHS: [&str; 3] = ["v1/auth/login", "v1/auth/users/login", "v3/auth/user/login"];
/// Clients log in again after this time. It is short, because most do not when a server rejects their ticket.
const LOGIN_TTL_SECONDS: u32 = 60;
/// The result of a login without a password.
pub(super) const NO_TOKEN: &str = "none";
const HEARTBEAT_INTERVAL_KEY: &str = "preserved.heart.beat.interval";
const HEARTBEAT_INTERVAL_MS: u64 = 5_000;
/// The codes in the response to a heartbeat. After the second one, the client registers again.
const BEAT_OK: u32 = 10_200;
const BEAT_NOT_FOUND: u32 = 20_404;

const LISTEN_WAIT_DEFAULT: Duration = Duration::from_secs(30);
const LISTEN_WAIT_MAX: Duration = Duration::from_secs(300);
/// The response must arrive before the client's own timeout.
const LISTEN_WAIT_MARGIN: Duration = Duration::from_millis(500);
/// The Java client's batch size.
pub(super) const LISTEN_MAX_CONFIGS: usize = 3_000;
const FIELD_SEPARATOR: char = '\u{2}';
const LINE_SEPARATOR: char = '\u{1}';

pub(crate) struct Nacos(Clock);

impl Nacos {
    pub(crate) fn new(registry: Registry) -> Self {
        Self(Clock::new(registry))
    }
}

impl HttpAdapter for Nacos {
    fn path(&self) -> &'static str {
        "/nacos/"
    }

    fn handle(&self, request: Request) -> BoxFuture<'_, Result<Response>> {
        Box::pin(async move {
            serve(&request, request.head.uri.path().strip_prefix(self.path()).unwrap_or_default(), &self.0)
                .await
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

async fn serve(Request { head, body, connection }: &Request, path: &str, clock: &Clock) -> Result<Response> {
    let path = path.trim_matches('/');
    let params = Params::of_query(head).with_form(body);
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
    // As in Nacos, this needs no token: health probes send none.
    if path == "v1/ns/operator/metrics" {
        return Ok(http::json(&json!({"status": "UP"})));
    }

    // The Node client never logs in, and sends its password each time.
    let token = params.get("accessToken").or(header(&head.headers, "accessToken")).or(params.get("password"));
    let bearer = header(&head.headers, "authorization").and_then(|value| value.strip_prefix("Bearer "));
    let token = token.filter(|token| *token != NO_TOKEN).or(bearer);
    let principal = connection.resume(token, &head.headers, "nacos").await.map_err(explain_token)?;
    let call = Call { principal, params, headers: &head.headers };
    match (head.method.as_str(), path) {
        ("POST" | "DELETE", "v1/ns/instance") if call.definition()?.is_consumer(&call.service()?) => {
            Ok(http::text("ok"))
        }
        ("POST", "v1/ns/instance") => call.register().await.map(|()| http::text("ok")),
        ("PUT" | "PATCH", "v1/ns/instance") => call.modify().await.map(|()| http::text("ok")),
        ("DELETE", "v1/ns/instance") => call.deregister().await.map(|()| http::text("ok")),
        ("GET", "v1/ns/instance") => call.instance().await,
        ("PUT", "v1/ns/instance/beat") => call.heartbeat().await,
        ("GET", "v1/ns/instance/list") => call.instances(clock).await,
        ("GET", "v1/ns/service/list") => call.services().await,
        ("GET", "v1/cs/configs") => call.get_config().await,
        ("POST", "v1/cs/configs") => call.publish_config().await.map(|()| http::text("true")),
        ("DELETE", "v1/cs/configs") => {
            call.config_name().remove(&call.principal).await.map(|()| http::text("true"))
        }
        ("POST", "v1/cs/configs/listener") => call.listen().await,
        _ => Err(http::unsupported_endpoint(head)),
    }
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
}

/// Naming.
impl Call<'_> {
    fn text(&self, name: &str) -> &str {
        self.params.get(name).unwrap_or_default()
    }

    fn service(&self) -> Result<Service> {
        Service::new(self.text("namespaceId"), self.text("groupName"), self.params.required("serviceName")?)
    }

    fn enabled(&self) -> Result<Option<bool>> {
        Ok(self.params.boolean("enabled")?.or(self.params.boolean("enable")?))
    }

    fn definition(&self) -> Result<InstanceDefinition> {
        let params = &self.params;
        Ok(InstanceDefinition {
            ip: params.required("ip")?.to_owned(),
            port: params.parsed("port")?,
            weight: params.parsed("weight")?.unwrap_or(1.0),
            healthy: params.boolean("healthy")?.unwrap_or(true),
            enabled: self.enabled()?.unwrap_or(true),
            ephemeral: params.boolean("ephemeral")?.unwrap_or(true),
            cluster_name: params.get("clusterName").unwrap_or(self.text("cluster")).to_owned(),
            metadata: params.get("metadata").map(metadata).transpose()?.unwrap_or_default(),
        })
    }

    async fn register(&self) -> Result<()> {
        self.definition()?.registration(&self.service()?, None)?.submit(&self.principal).await
    }

    async fn deregister(&self) -> Result<()> {
        self.principal.deregister(self.definition()?.address(&self.service()?)?, None).await
    }

    /// Changes the given properties.
    async fn modify(&self) -> Result<()> {
        let definition = self.definition()?;
        let address = definition.address(&self.service()?)?;
        let view = self.principal.read_for_write(Freshness::Linearizable).await?;
        view.namespace(&address.ns)?;
        let node = view.node(&address).ok_or_else(|| {
            ApiError::new(ErrorCode::NodeNotFound, format!("there is no instance {address}"))
        })?;

        let mut registration = Registration::of(node);
        if self.params.get("weight").is_some() {
            registration.weight = definition.weight()?;
        }
        if self.params.get("metadata").is_some() {
            registration.metadata = registration::metadata(definition.metadata);
            crate::dubbo::adopt_version_label(&self.service()?.name, &mut registration.metadata);
        }
        registration.data.disabled = self.enabled()?.map_or(registration.data.disabled, |enabled| !enabled);
        registration.submit(&self.principal).await
    }

    /// A heartbeat may carry a whole instance, often with default values. That is used only for an unknown one.
    async fn heartbeat(&self) -> Result<Response> {
        let service = self.service()?;
        let carried = self.params.get("beat");
        let definition = match carried {
            Some(json) => http::from_value(&http::json_value("beat", json.as_bytes())?)?,
            None => self.definition()?,
        };
        if definition.is_consumer(&service) {
            return Ok(heartbeat_response(BEAT_OK, HEARTBEAT_INTERVAL_MS));
        }
        let address = definition.address(&service)?;

        let is_registered = self.principal.heartbeat(vec![address.clone()]).await? == [true];
        let view = self
            .principal
            .read_for_write(if is_registered { Freshness::Stale } else { Freshness::Linearizable })
            .await?;
        let node = view.node(&address).or_else(|| view.expired_node(&address));
        let mut code = BEAT_OK;
        match node {
            Some(node) if is_registered => {
                // An instance that has registered as unhealthy is healthy from its first heartbeat.
                let mut data = NodeData::of(node);
                if data.nacos.is_some() && data.checks.pop_if(|check| check.probe.is_none()).is_some() {
                    self.principal.declare(node, data.declared()).await?;
                }
            }
            None if is_registered => {}
            Some(expired) => Registration::of(expired).submit(&self.principal).await?,
            None if carried.is_some() => {
                definition.registration(&service, None)?.submit(&self.principal).await?;
            }
            None => code = BEAT_NOT_FOUND,
        }

        let interval_ms = node.and_then(|node| node.metadata.get(HEARTBEAT_INTERVAL_KEY)?.parse().ok());
        Ok(heartbeat_response(code, interval_ms.unwrap_or(HEARTBEAT_INTERVAL_MS)))
    }

    async fn instances(&self, clock: &Clock) -> Result<Response> {
        let service = self.service()?;
        let view = service.read(&self.principal).await?;
        let selection = Selection {
            clusters: self.text("clusters").to_owned(),
            healthy_only: self.params.boolean("healthyOnly")?.unwrap_or(false),
            avoid_empty: header(self.headers, "user-agent").is_some_and(service::ignores_empty_lists),
        };
        let mut info = service.info(&view, &selection, clock.now_ms().await)?;
        info.name = service.grouped_name();
        Ok(http::json(&json!(info)))
    }

    async fn instance(&self) -> Result<Response> {
        let service = self.service()?;
        let address = self.definition()?.address(&service)?;
        let view = self.principal.read(Freshness::BestEffort).await?;
        let instances = service.instances(&view)?;
        let instance = instances.iter().find(|it| it.ip == address.host && it.port == address.port);

        let mut instance = json!(instance.ok_or_else(|| ApiError::new(
            ErrorCode::NodeNotFound,
            format!("there is no instance {address}")
        ))?);
        instance["service"] = service.grouped_name().into();
        if let Some(node) = view.node(&address) {
            // Scripts write back what they have read.
            instance["weight"] = NodeData::of(node).client_weight(node).get().into();
        }
        Ok(http::json(&instance))
    }

    async fn services(&self) -> Result<Response> {
        let page = self.params.parsed("pageNo")?.unwrap_or(1);
        let page_size = self.params.parsed("pageSize")?.unwrap_or(usize::MAX);
        let view = self.principal.read(Freshness::BestEffort).await?;
        let (count, names) =
            service::list(&view, self.text("namespaceId"), self.text("groupName"), page, page_size);
        Ok(http::json(&json!({"count": count, "doms": names})))
    }
}

fn heartbeat_response(code: u32, interval_ms: u64) -> Response {
    http::json(&json!({"code": code, "clientBeatInterval": interval_ms, "lightBeatEnabled": true}))
}

/// Reads JSON, or `KEY=VALUE` with commas.
fn metadata(text: &str) -> Result<Map<String, Value>> {
    if text.trim_start().starts_with('{') {
        return http::from_value(&http::json_value("metadata", text.as_bytes())?);
    }
    let pair =
        |pair: &str| pair.split_once('=').map(|(key, value)| (key.trim().to_owned(), value.trim().into()));
    let pairs: Option<_> = text.split(',').map(pair).collect();
    pairs
        .ok_or_else(|| ApiError::invalid("metadata", "must be a JSON object, or KEY=VALUE pairs with commas"))
}

/// Configuration.
impl Call<'_> {
    fn config_name(&self) -> ConfigName {
        ConfigName {
            data_id: self.text("dataId").to_owned(),
            group: self.text("group").to_owned(),
            tenant: self.text("tenant").to_owned(),
        }
    }

    async fn get_config(&self) -> Result<Response> {
        let is_narrowed = ["dataId", "appName", "config_tags"].iter().any(|it| !self.text(it).is_empty());
        if self.text("search") == "accurate" && !self.text("group").is_empty() && !is_narrowed {
            return self.list_group().await;
        }
        if self.params.has("search") || self.params.has("show") {
            return Err(http::unsupported("searching configurations; use `kengerctl config list`"));
        }
        let content = self.config_name().content(&self.principal.read(Freshness::BestEffort).await?)?;
        let content =
            content.ok_or_else(|| ApiError::new(ErrorCode::ConfigNotFound, "config data not exist"))?;

        let mut response = http::text(content.text);
        for (name, value) in [("content-md5", &content.md5), ("config-type", &content.format)] {
            response.headers_mut().extend(
                HeaderValue::from_str(value)
                    .ok()
                    .map(|value| (axum::http::HeaderName::from_static(name), value)),
            );
        }
        Ok(response)
    }

    /// Dubbo 2.7 finds the applications of an interface this way.
    async fn list_group(&self) -> Result<Response> {
        let page: usize = self.params.parsed("pageNo")?.unwrap_or(1).max(1);
        let page_size = self.params.parsed("pageSize")?.unwrap_or(usize::MAX).max(1);
        let view = self.principal.read(Freshness::BestEffort).await?;
        let names = self.config_name().whole_group(&view)?;

        let mut items = Vec::new();
        for name in names.chunks(page_size).nth(page - 1).unwrap_or_default() {
            let mut item = json!(name);
            item["content"] = name.content(&view)?.map(|content| content.text).into();
            items.push(item);
        }
        Ok(http::json(&json!({
            "totalCount": names.len(),
            "pageNumber": page,
            "pagesAvailable": names.len().div_ceil(page_size),
            "pageItems": items,
        })))
    }

    async fn publish_config(&self) -> Result<()> {
        let option = |name: &str| self.params.get(name).or_else(|| header(self.headers, name));
        config::check_options(option)?;
        let publication = Publication {
            text: self.params.required("content")?,
            format: self.params.get("type"),
            cas_md5: option("casMd5"),
        };
        self.config_name().publish(&self.principal, &publication).await
    }

    /// Waits until one of the configurations differs from the client's, and names those that do.
    async fn listen(&self) -> Result<Response> {
        let listened = listened(self.params.required("Listening-Configs")?)?;
        let wait = header(self.headers, "Long-Pulling-Timeout")
            .map(|ms| parsed("Long-Pulling-Timeout", ms))
            .transpose()?;
        let wait = wait.map_or(LISTEN_WAIT_DEFAULT, Duration::from_millis).min(LISTEN_WAIT_MAX);
        let is_immediate = header(self.headers, "Long-Pulling-Timeout-No-Hangup") == Some("true");
        let deadline = Instant::now()
            + if is_immediate { Duration::ZERO } else { wait.saturating_sub(LISTEN_WAIT_MARGIN) };

        let mut checked = None;
        loop {
            let view = self.principal.read_for_poll(Freshness::BestEffort).await?;
            let changed = config::changed(&view, &listened)?;
            let revision = view.revision();
            drop(view);
            // Only a stopping member ends a wait without a new revision.
            if !changed.is_empty() || checked == Some(revision) {
                return Ok(changed_response(&changed));
            }

            checked = Some(revision);
            if !self
                .principal
                .wait_for_config(revision, deadline.saturating_duration_since(Instant::now()))
                .await?
            {
                return Ok(changed_response(&[]));
            }
        }
    }
}

fn changed_response(changed: &[&ConfigName]) -> Response {
    let line = |ConfigName { data_id, group, tenant }: &ConfigName| match tenant.as_str() {
        "" => format!("{data_id}{FIELD_SEPARATOR}{group}{LINE_SEPARATOR}"),
        _ => format!("{data_id}{FIELD_SEPARATOR}{group}{FIELD_SEPARATOR}{tenant}{LINE_SEPARATOR}"),
    };
    let lines: String = changed.iter().copied().map(line).collect();
    http::text(form_urlencoded::byte_serialize(lines.as_bytes()).collect::<String>())
}

/// Each line has data id, group, the client's hash, and optionally the tenant.
fn listened(text: &str) -> Result<Vec<Listened>> {
    let invalid = |what: &str| ApiError::invalid("Listening-Configs", what);
    let lines: Vec<_> = text.split(LINE_SEPARATOR).filter(|line| !line.trim().is_empty()).collect();
    if lines.len() > LISTEN_MAX_CONFIGS {
        return Err(invalid(&format!("has more than {LISTEN_MAX_CONFIGS} configurations")));
    }

    let parse = |line| match str::split(line, FIELD_SEPARATOR).collect::<Vec<_>>()[..] {
        [data_id, group, md5, ref tenant @ ..] if tenant.len() <= 1 => Ok(Listened {
            name: ConfigName {
                data_id: data_id.to_owned(),
                group: group.to_owned(),
                tenant: tenant.concat(),
            },
            md5: md5.to_owned(),
        }),
        _ => Err(invalid("each line needs a data id, a group and a hash")),
    };
    lines.into_iter().map(parse).collect()
}
