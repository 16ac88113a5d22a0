//! The endpoints for services and their instances.

use std::collections::BTreeSet;

use axum::response::Response;
use kenger_api::adapter::{Freshness, Result};
use kenger_types::api::ConfigAdd;
use kenger_types::config::ValueType;
use kenger_types::{ApiError, ErrorCode};
use serde_json::{Map, Value, json};

use super::{Call, header};
use crate::http;
use crate::nacos::clock::Clock;
use crate::nacos::naming::InstanceDefinition;
use crate::nacos::service::{self, Selection, Service};
use crate::nacos::settings::Settings;
use crate::node_data::NodeData;
use crate::registration::{self, Registration};

const HEARTBEAT_INTERVAL_KEY: &str = "preserved.heart.beat.interval";
const HEARTBEAT_INTERVAL_MS: u64 = 5_000;
/// The codes in the response to a heartbeat. After the second one, the client registers again.
const BEAT_OK: u32 = 10_200;
const BEAT_NOT_FOUND: u32 = 20_404;

impl Call<'_> {
    pub(super) fn service(&self) -> Result<Service> {
        Service::new(self.text("namespaceId"), self.text("groupName"), self.params.required("serviceName")?)
    }

    async fn service_for_write(&self) -> Result<Service> {
        self.service()?.located_for_write(&self.principal).await
    }

    fn enabled(&self) -> Result<Option<bool>> {
        Ok(self.params.boolean("enabled")?.or(self.params.boolean("enable")?))
    }

    pub(super) fn definition(&self) -> Result<InstanceDefinition> {
        let params = &self.params;
        Ok(InstanceDefinition {
            ip: params.required("ip")?.to_owned(),
            port: params.parsed("port")?,
            weight: params.parsed("weight")?.unwrap_or(1.0),
            healthy: params.boolean("healthy")?.unwrap_or(true),
            enabled: self.enabled()?.unwrap_or(true),
            ephemeral: params.boolean("ephemeral")?.unwrap_or(true),
            cluster_name: params.get("clusterName").unwrap_or(self.text("cluster")).to_owned(),
            metadata: metadata(self.text("metadata"))?,
        })
    }

    pub(super) async fn register(&self) -> Result<()> {
        self.definition()?.registration(&self.service_for_write().await?, None)?.submit(&self.principal).await
    }

    pub(super) async fn deregister(&self) -> Result<()> {
        let address = self.definition()?.address(&self.service_for_write().await?)?;
        self.principal.deregister(address, None).await
    }

    /// Changes the given properties.
    pub(super) async fn modify(&self) -> Result<()> {
        let definition = self.definition()?;
        let address = definition.address(&self.service_for_write().await?)?;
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
    pub(super) async fn heartbeat(&self) -> Result<Response> {
        let service = self.service_for_write().await?;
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

    pub(super) async fn instances(&self, clock: &Clock) -> Result<Value> {
        let service = self.service()?;
        let selection = Selection {
            clusters: self.text(if self.is_v2 { "clusterName" } else { "clusters" }).to_owned(),
            healthy_only: self.params.boolean("healthyOnly")?.unwrap_or(false),
            avoid_empty: header(self.headers, "user-agent").is_some_and(service::ignores_empty_lists),
        };
        let mut info = service.query(&self.principal, &selection, clock).await?;
        info.name = service.grouped_name();
        Ok(json!(info))
    }

    pub(super) async fn instance(&self) -> Result<Value> {
        let view = self.principal.read(Freshness::BestEffort).await?;
        let service = self.service()?.located(&view);
        let address = self.definition()?.address(&service)?;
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
        Ok(instance)
    }

    pub(super) async fn services(&self) -> Result<Value> {
        let page = self.params.parsed("pageNo")?.unwrap_or(1);
        let page_size = self.params.parsed("pageSize")?.unwrap_or(usize::MAX);
        let view = self.principal.read(Freshness::BestEffort).await?;
        let (count, names) =
            service::list(&view, self.text("namespaceId"), self.text("groupName"), page, page_size);
        Ok(json!({"count": count, (if self.is_v2 { "services" } else { "doms" }): names}))
    }

    pub(super) async fn describe_service(&self) -> Result<Value> {
        let service = self.service()?;
        let view = service.read(&self.principal).await?;
        let service = service.located(&view);
        let clusters: BTreeSet<_> =
            service.instances(&view)?.into_iter().map(|host| host.cluster_name).collect();
        let settings =
            Settings::of(&view, &service.ns).or((!clusters.is_empty()).then(|| service.settings()));
        let mut fields =
            json!(settings.ok_or_else(|| service.error(ErrorCode::NamespaceNotFound, "not found"))?);

        let cluster =
            |field: &str, name: &str| json!({field: name, "healthChecker": {"type": "TCP"}, "metadata": {}});
        fields["selector"] = json!({"type": "none", "contextType": "NONE"});
        if self.is_v2 {
            fields["namespace"] = service.tenant.into();
            fields["serviceName"] = service.name.into();
            fields["clusterMap"] = clusters.iter().map(|name| (name, cluster("clusterName", name))).collect();
        } else {
            fields["clusters"] = clusters.iter().map(|name| cluster("name", name)).collect();
        }
        Ok(fields)
    }

    /// Creates, replaces or deletes the settings. The namespace stays, with what an operator has set for it.
    pub(super) async fn change_service(&self, method: &str) -> Result<()> {
        let service = self.service_for_write().await?;
        let key = Settings::key(service.ns.as_str())?;
        let principal =
            self.principal.granted(key.clone(), &service.ns).unwrap_or_else(|| self.principal.clone());
        let view = principal.read(Freshness::Linearizable).await?;
        let is_stored = view.config(&key)?.is_some();
        let is_in_use = !service.instances(&view)?.is_empty();
        let is_known = is_stored || view.namespace(&service.ns)?.is_some();

        let mut settings = service.settings();
        settings.protect_threshold = self.params.parsed("protectThreshold")?.unwrap_or(0.0);
        settings.metadata = registration::metadata(metadata(self.text("metadata"))?);
        settings.ephemeral = self.params.flag("ephemeral")?;
        match method {
            "POST" if is_stored || is_in_use => {
                Err(service.error(ErrorCode::NamespaceExists, "already exists"))
            }
            "PUT" | "DELETE" if !is_known => Err(service.error(ErrorCode::NamespaceNotFound, "not found")),
            "DELETE" if is_in_use => Err(service.error(ErrorCode::Conflict, "still has instances")),
            "DELETE" => principal.delete_config(key, None).await,
            _ if !settings.protect_threshold.is_finite() => {
                Err(ApiError::invalid("protectThreshold", "is no number"))
            }
            _ => {
                principal
                    .put_config(ConfigAdd::new(key, json!(settings), ValueType::Json), is_stored, None)
                    .await
            }
        }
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
    let pairs: Option<_> = text.split_terminator(',').map(pair).collect();
    pairs
        .ok_or_else(|| ApiError::invalid("metadata", "must be a JSON object, or KEY=VALUE pairs with commas"))
}
