//! Responds to the calls of a client.

use std::collections::HashMap;

use hyper::HeaderMap;
use kenger_api::adapter::{Freshness, Principal, Result};
use kenger_types::{ApiError, ErrorCode};
use serde::Deserialize;
use serde_json::{Value, json};
use tonic::Status;

use super::push::Subscription;
use super::session::{Session, is_transient};
use super::wire::{Encoded, Payload};
use crate::nacos::config::{ConfigName, Listened, Publication};
use crate::nacos::http::{LISTEN_MAX_CONFIGS, NO_TOKEN, explain_token};
use crate::nacos::naming::InstanceDefinition;
use crate::nacos::service::{self, Service};
use crate::names::PART_MAX_BYTES;
use crate::{http, parameters};

/// The error code for a missing configuration.
const CONFIG_NOT_FOUND: u16 = 300;
/// The error code after which a client connects and registers again.
const UNKNOWN_CONNECTION: u16 = 301;
/// The type of an error that has no other. Clients retry after it, and then try another server.
const ERROR_RESPONSE: &str = "ErrorResponse";

/// The fields of all naming requests.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct NamingRequest {
    namespace: String,
    group_name: String,
    service_name: String,
    #[serde(rename = "type")]
    action: String,
    instance: InstanceDefinition,
    instances: Vec<InstanceDefinition>,
    subscribe: bool,
    #[serde(alias = "cluster")]
    clusters: String,
    /// The Python client misspells it.
    #[serde(alias = "healthOnly")]
    healthy_only: bool,
    page_no: usize,
    page_size: usize,
}

/// The fields of all configuration requests.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ConfigRequest {
    #[serde(flatten)]
    name: ConfigName,
    content: String,
    cas_md5: String,
    addition_map: HashMap<String, String>,
    listen: Option<bool>,
    config_listen_contexts: Vec<Listened>,
}

/// All that is parsed before authentication.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Envelope {
    request_id: Option<String>,
    headers: Option<Credentials>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Credentials {
    access_token: Option<String>,
}

impl Envelope {
    fn reply(&self, kind: &str, mut fields: Value, error: Option<(u16, &str)>) -> Encoded {
        let (error_code, message) = error.unwrap_or_default();
        fields["success"] = error.is_none().into();
        fields["resultCode"] = if error.is_some() { 500 } else { 200 }.into();
        fields["errorCode"] = error_code.into();
        fields["message"] = message.into();
        fields["requestId"] = self.request_id.clone().unwrap_or_default().into();
        Encoded::new(kind, &fields)
    }

    fn reconnect(&self) -> Encoded {
        self.reply(ERROR_RESPONSE, json!({}), Some((UNKNOWN_CONNECTION, "the connection is not registered")))
    }

    fn error(&self, request: &str, error: &ApiError) -> Encoded {
        let code = match error.error {
            ErrorCode::ConfigNotFound => CONFIG_NOT_FOUND,
            ErrorCode::Unauthenticated => ErrorCode::PermissionDenied.status(),
            _ => error.code,
        };
        let kind = if is_transient(error) { ERROR_RESPONSE } else { response_kind(request) };
        self.reply(kind, required_fields(request), Some((code, &error.message)))
    }
}

pub(super) async fn respond(
    session: &Session,
    headers: &HeaderMap,
    payload: Payload,
) -> std::result::Result<Encoded, Status> {
    session.heard();
    let envelope: Envelope = serde_json::from_slice(&payload.body.value)
        .map_err(|error| Status::invalid_argument(error.to_string()))?;

    let kind = payload.metadata.kind.as_str();
    if kind == "ServerCheckRequest" {
        if !session.is_member_ready().await {
            return Err(Status::unavailable("this member is starting, or has no leader"));
        }
        let fields = json!({"connectionId": session.id(), "supportAbilityNegotiation": true});
        return Ok(envelope.reply("ServerCheckResponse", fields, None));
    }
    match (kind, session.is_set_up().await) {
        ("HealthCheckRequest", true) => Ok(envelope.reply("HealthCheckResponse", json!({}), None)),
        // The Python client takes the error code for a sign of health.
        ("HealthCheckRequest", false) => Err(Status::unavailable("the connection is not registered")),
        (_, true) => Ok(authenticated(session, headers, &payload, &envelope)
            .await
            .inspect_err(|error| session.connection.note_rejection(None, error))
            .unwrap_or_else(|error| envelope.error(kind, &error))),
        (_, false) => Ok(envelope.reconnect()),
    }
}

async fn authenticated(
    session: &Session,
    headers: &HeaderMap,
    Payload { metadata, body }: &Payload,
    envelope: &Envelope,
) -> Result<Encoded> {
    let in_metadata = metadata.headers.iter().find(|(name, _)| name.eq_ignore_ascii_case("accessToken"));
    let token =
        in_metadata.map(|(_, token)| token).or_else(|| envelope.headers.as_ref()?.access_token.as_ref());
    let token = token.map(String::as_str).filter(|token| *token != NO_TOKEN);
    let principal = session.connection.resume(token, headers, "nacos").await;
    let principal = principal.map_err(explain_token)?;
    if !session.is_owned_by(&principal)? {
        return Ok(envelope.reconnect());
    }

    let _hold = session.outbox.hold();
    let request = http::json_value("", &body.value)?;
    let fields = Box::pin(Call { session, principal }.run(&metadata.kind, &request)).await?;
    Ok(envelope.reply(response_kind(&metadata.kind), fields, None))
}

fn response_kind(request: &str) -> &'static str {
    match request {
        "InstanceRequest" | "PersistentInstanceRequest" => "InstanceResponse",
        "BatchInstanceRequest" => "BatchInstanceResponse",
        "SubscribeServiceRequest" => "SubscribeServiceResponse",
        "ServiceQueryRequest" => "QueryServiceResponse",
        "ServiceListRequest" => "ServiceListResponse",
        "ConfigQueryRequest" => "ConfigQueryResponse",
        "ConfigPublishRequest" => "ConfigPublishResponse",
        "ConfigRemoveRequest" => "ConfigRemoveResponse",
        "ConfigBatchListenRequest" => "ConfigChangeBatchListenResponse",
        _ => ERROR_RESPONSE,
    }
}

/// Returns the fields without which some clients cannot parse an error response.
fn required_fields(request: &str) -> Value {
    match request {
        "ServiceListRequest" => json!({"count": 0, "serviceNames": []}),
        "ConfigQueryRequest" => json!({"lastModified": 0, "beta": false}),
        _ => json!({}),
    }
}

/// An authenticated call.
struct Call<'a> {
    session: &'a Session,
    principal: Principal,
}

impl Call<'_> {
    /// Returns the fields of the response.
    async fn run(self, kind: &str, request: &Value) -> Result<Value> {
        if kind.starts_with("Config") {
            let fields =
                [request, &request["additionMap"]].into_iter().filter_map(Value::as_object).flatten();
            let options = fields.filter_map(|(name, value)| Some((name.as_str(), value.as_str()?)));
            parameters::check("nacos/cs/", options)?;
        }
        match kind {
            "InstanceRequest" | "PersistentInstanceRequest" => {
                self.instance(http::from_value(request)?).await
            }
            "BatchInstanceRequest" => self.batch(http::from_value(request)?).await,
            "SubscribeServiceRequest" => self.subscribe(&http::from_value(request)?).await,
            "ServiceQueryRequest" => self.query(&http::from_value(request)?).await,
            "ServiceListRequest" => self.list(&http::from_value(request)?).await,
            "ConfigQueryRequest" => self.get_config(&http::from_value(request)?).await,
            "ConfigPublishRequest" => self.publish_config(&http::from_value(request)?).await,
            "ConfigRemoveRequest" => {
                http::from_value::<ConfigName>(request)?.remove(&self.principal).await.map(|()| json!({}))
            }
            "ConfigBatchListenRequest" => self.listen(http::from_value(request)?).await,
            other => Err(http::unsupported(format_args!("the request {other:?}"))),
        }
    }

    async fn instance(&self, request: NamingRequest) -> Result<Value> {
        let service = request.service()?.located_for_write(&self.principal).await?;
        match request.action.as_str() {
            _ if request.instance.is_consumer(&service) => {}
            "registerInstance" => {
                let registration = request.instance.registration(&service, Some(&self.session.id()))?;
                self.session.register(&self.principal, registration).await?;
            }
            "deregisterInstance" | "deRegisterInstance" => {
                self.session.deregister(&self.principal, request.instance.address(&service)?).await?;
            }
            other => return Err(http::unsupported(format_args!("the instance request {other:?}"))),
        }
        Ok(json!({"type": request.action}))
    }

    /// Replaces the connection's instances of a service.
    async fn batch(&self, request: NamingRequest) -> Result<Value> {
        let service = request.service()?.located_for_write(&self.principal).await?;
        let id = self.session.id();
        let registrations = request
            .instances
            .into_iter()
            .filter(|instance| !instance.is_consumer(&service))
            .map(|instance| instance.registration(&service, Some(&id)));
        let registrations = registrations.collect::<Result<Vec<_>>>()?;

        let mut gone = self.session.addresses().await;
        gone.retain(|address| {
            address.ns == service.ns && registrations.iter().all(|it| it.address != *address)
        });
        for registration in registrations {
            self.session.register(&self.principal, registration).await?;
        }
        for address in gone {
            self.session.deregister(&self.principal, address).await?;
        }
        Ok(json!({"type": request.action}))
    }

    async fn subscribe(&self, request: &NamingRequest) -> Result<Value> {
        let service = request.service()?;
        if request.clusters.len() > PART_MAX_BYTES {
            return Err(ApiError::invalid("clusters", format!("must have at most {PART_MAX_BYTES} bytes")));
        }
        let view = self.principal.read(Freshness::BestEffort).await?;
        view.namespace(&service.located(&view).ns)?;

        let selection = self.session.selection(&request.clusters, false);
        let subscription = Subscription::Service { service: service.clone(), selection: selection.clone() };
        // Dated before the subscription, so that every push is newer.
        let before_ms = self.session.subscribers.clock.response_ms().await;
        if request.subscribe {
            self.session.subscribe(subscription)?;
            service.called_namespaces(&view).for_each(|ns| self.principal.note_lookup(&ns));
        } else {
            self.session.unsubscribe(&subscription);
        }
        // Read after subscribing, so that no change is missed.
        let view = self.principal.read(Freshness::Stale).await?;
        Ok(json!({"serviceInfo": service.info(&view, &selection, before_ms)?}))
    }

    async fn query(&self, request: &NamingRequest) -> Result<Value> {
        let service = request.service()?;
        let selection = self.session.selection(&request.clusters, request.healthy_only);
        let clock = &self.session.subscribers.clock;
        Ok(json!({"serviceInfo": service.query(&self.principal, &selection, clock).await?}))
    }

    async fn list(&self, request: &NamingRequest) -> Result<Value> {
        let view = self.principal.read(Freshness::BestEffort).await?;
        let (count, names) =
            service::list(&view, &request.namespace, &request.group_name, request.page_no, request.page_size);
        Ok(json!({"count": count, "serviceNames": names}))
    }

    async fn get_config(&self, name: &ConfigName) -> Result<Value> {
        let content = name.get(&self.principal).await?;
        Ok(json!({
            "content": content.text,
            "md5": content.md5,
            "contentType": content.format,
            "lastModified": content.modified_at_ms,
            "encryptedDataKey": "",
            "beta": false,
        }))
    }

    async fn publish_config(&self, request: &ConfigRequest) -> Result<Value> {
        let format = request.addition_map.get("type").map(String::as_str).filter(|format| !format.is_empty());
        let cas_md5 = Some(request.cas_md5.as_str()).filter(|md5| !md5.is_empty());
        request
            .name
            .publish(&self.principal, &Publication { text: &request.content, format, cas_md5 })
            .await?;
        Ok(json!({}))
    }

    /// Also names the configurations that differ from the client's already.
    async fn listen(&self, request: ConfigRequest) -> Result<Value> {
        let listened = request.config_listen_contexts;
        if listened.len() > LISTEN_MAX_CONFIGS {
            return Err(ApiError::invalid(
                "configListenContexts",
                format!("has more than {LISTEN_MAX_CONFIGS} configurations"),
            ));
        }

        let view = self.principal.read(Freshness::BestEffort).await?;
        for Listened { name, .. } in &listened {
            let key = name.key()?;
            view.config(&key)?;
            let subscription = Subscription::Config { name: name.clone(), key };
            match request.listen {
                Some(false) => self.session.unsubscribe(&subscription),
                _ => self.session.subscribe(subscription)?,
            }
        }

        // Read after subscribing, so that no change is missed.
        let view = self.principal.read(Freshness::Stale).await?;
        let listened = if request.listen == Some(false) { &[] } else { &listened[..] };
        Ok(json!({"changedConfigs": self.session.subscribers.hashes.changed(&view, listened)?}))
    }
}

impl NamingRequest {
    fn service(&self) -> Result<Service> {
        Service::new(&self.namespace, &self.group_name, &self.service_name)
    }
}
