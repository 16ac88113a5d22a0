//! The name of a service, and its instances as clients read them.

mod location;

use std::collections::{BTreeMap, BTreeSet};

use kenger_api::adapter::{Freshness, Principal, Result, View};
use kenger_cluster::state::NodeRecord;
use kenger_types::{ApiError, ErrorCode, Host, NamespaceName, Port};
use serde::Serialize;

use super::clock::Clock;
use super::settings::Settings;
use super::{DEFAULT_GROUP, DEFAULT_TENANT, listing, or_default};
use crate::instance::Instance;
use crate::node_data::{NacosOrigin, NodeData};
use crate::{dubbo, names};

pub(super) const DEFAULT_CLUSTER: &str = "DEFAULT";
const GROUP_SEPARATOR: &str = "@@";
/// HTTP clients poll this often.
const CACHE_MS: u64 = 1_000;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Service {
    pub(super) tenant: String,
    pub(super) group: String,
    pub(super) name: String,
    /// The usual one, until the service is [located](Service::located).
    pub(super) ns: NamespaceName,
}

/// What a client wants of a list.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Selection {
    /// With commas; empty: all.
    pub(super) clusters: String,
    pub(super) healthy_only: bool,
    /// See [`ignores_empty_lists`].
    pub(super) avoid_empty: bool,
}

/// These clients keep their last instances instead, but do skip disabled ones. Dubbo, on the Java client, would call those.
pub(super) fn ignores_empty_lists(client_version: &str) -> bool {
    // The npm package calls itself Java 1.0.0.
    ["Nacos-Go-Client", "Nacos-Java-Client:v1.0.0", "Nacos-Python-Client:v2", "Nacos-Python-Client:v3"]
        .iter()
        .any(|name| client_version.starts_with(name))
}

/// The instances of a service. No field may be null.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ServiceInfo {
    pub(super) name: String,
    group_name: String,
    clusters: String,
    cache_millis: u64,
    last_ref_time: u64,
    checksum: &'static str,
    #[serde(rename = "allIPs")]
    all_ips: bool,
    reach_protection_threshold: bool,
    valid: bool,
    pub(super) hosts: Vec<InstanceInfo>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct InstanceInfo {
    instance_id: String,
    pub(super) ip: Host,
    pub(super) port: Port,
    weight: f64,
    pub(super) healthy: bool,
    enabled: bool,
    ephemeral: bool,
    pub(super) cluster_name: String,
    service_name: String,
    metadata: BTreeMap<String, String>,
}

impl Service {
    /// `name` may be `GROUP@@NAME`.
    pub(super) fn new(tenant: &str, group: &str, name: &str) -> Result<Self> {
        let (group, name) = name.split_once(GROUP_SEPARATOR).unwrap_or((group, name));
        let group = or_default(group, DEFAULT_GROUP);
        let tenant = or_default(tenant, DEFAULT_TENANT);
        let ns = names::namespace("serviceName", &name_parts(tenant, group, name))?;
        Ok(Self { tenant: tenant.to_owned(), group: group.to_owned(), name: name.to_owned(), ns })
    }

    pub(super) fn grouped_name(&self) -> String {
        format!("{}{GROUP_SEPARATOR}{}", self.group, self.name)
    }

    /// Returns the settings of a service that only its instances have created.
    pub(super) fn settings(&self) -> Settings {
        let Self { tenant, group, name, .. } = self.clone();
        Settings { namespace_id: tenant, group_name: group, name, ephemeral: true, ..Settings::default() }
    }

    /// In Nacos, all errors about a service have the status 400.
    pub(super) fn error(&self, error: ErrorCode, what: &str) -> ApiError {
        let mut error = ApiError::new(error, format!("service {} {what}", self.grouped_name()));
        error.code = 400;
        error
    }

    /// Returns the state for [`Service::info`]. A Dubbo interface also depends on the namespaces of its applications.
    pub(super) async fn read(&self, principal: &Principal) -> Result<View> {
        if self.name.starts_with(dubbo::PROVIDERS_PREFIX) {
            principal.read(Freshness::BestEffort).await
        } else {
            principal.read_namespace(&self.ns, Freshness::BestEffort).await
        }
    }

    /// Returns the current list.
    pub(super) async fn query(
        &self,
        principal: &Principal,
        selection: &Selection,
        clock: &Clock,
    ) -> Result<ServiceInfo> {
        let before_ms = clock.response_ms().await;
        let view = self.read(principal).await?;
        self.called_namespaces(&view).for_each(|ns| principal.note_lookup(&ns));
        self.info(&view, selection, before_ms)
    }

    /// Returns the namespaces whose rollouts affect a caller of the service.
    pub(super) fn called_namespaces(&self, view: &View) -> impl Iterator<Item = NamespaceName> + use<> {
        let is_interface = self.name.starts_with(dubbo::PROVIDERS_PREFIX);
        let applications =
            if is_interface { BTreeSet::from_iter(self.dependencies(view)) } else { BTreeSet::new() };
        applications.into_iter().chain([self.located(view).ns])
    }

    /// Returns the instances that clients may use or wait for. As in Nacos, disabled ones are omitted.
    pub(super) fn info(&self, view: &View, selection: &Selection, now_ms: u64) -> Result<ServiceInfo> {
        let Selection { clusters, healthy_only, avoid_empty } = selection;
        let is_selected = |it: &InstanceInfo| {
            clusters.is_empty() || clusters.split(',').any(|name| name.trim() == it.cluster_name)
        };
        let mut hosts = self.instances(view)?;
        hosts.retain(is_selected);

        let threshold = Settings::of(view, &self.located(view).ns).unwrap_or_default().protect_threshold;
        let enabled = hosts.iter().filter(|host| host.enabled);
        let healthy = enabled.clone().filter(|host| host.healthy).count();
        let is_protected = threshold > 0.0 && healthy as f64 / enabled.count() as f64 <= threshold;
        hosts.iter_mut().for_each(|host| host.healthy |= is_protected);
        hosts.retain(|host| host.healthy || !healthy_only);
        if !avoid_empty || hosts.iter().any(|it| it.enabled) {
            hosts.retain(|it| it.enabled);
        }

        Ok(ServiceInfo {
            name: self.name.clone(),
            group_name: self.group.clone(),
            clusters: clusters.to_owned(),
            cache_millis: CACHE_MS,
            last_ref_time: now_ms,
            checksum: "",
            all_ips: false,
            reach_protection_threshold: is_protected,
            valid: true,
            hosts,
        })
    }

    pub(super) fn instances(&self, view: &View) -> Result<Vec<InstanceInfo>> {
        let Some(namespace) = view.namespace(&self.located(view).ns)? else { return Ok(Vec::new()) };
        let all = listing::instances(view, namespace, |node| self.application_of(view, node));
        // Two services share a namespace if they have first registered at the same moment, or before release 0.13.
        let is_of_another = |it: &Instance<'_>| {
            it.data.nacos.as_ref().and_then(Self::of).is_some_and(|it| it.ns == self.ns && it != *self)
        };
        Ok(all
            .iter()
            .filter(|(instance, _)| !is_of_another(instance))
            .map(|(instance, enabled)| self.render(instance, *enabled))
            .collect())
    }

    /// Returns the other namespaces on which the list depends.
    pub(super) fn dependencies(&self, view: &View) -> Vec<NamespaceName> {
        let namespace = view.namespace(&self.located(view).ns).ok().flatten();
        let nodes = namespace.into_iter().flat_map(|it| view.nodes(it));
        let applications = nodes.filter_map(|node| self.application_of(view, node));
        applications.chain(self.separate_namespace()).collect()
    }

    fn application_of(&self, view: &View, node: &NodeRecord) -> Option<NamespaceName> {
        let name =
            node.metadata.get("application").filter(|_| self.name.starts_with(dubbo::PROVIDERS_PREFIX))?;
        Some(Self::new(&self.tenant, &self.group, name).ok()?.located(view).ns)
    }

    fn of(origin: &NacosOrigin) -> Option<Self> {
        Self::new(&origin.tenant, &origin.group, &origin.service).ok()
    }

    fn of_settings(settings: &Settings) -> Option<Self> {
        Self::new(&settings.namespace_id, &settings.group_name, &settings.name).ok()
    }

    fn render(&self, instance: &Instance<'_>, enabled: bool) -> InstanceInfo {
        let Instance { node, data, .. } = instance;
        let cluster = data.nacos.as_ref().map_or(DEFAULT_CLUSTER, |origin| &origin.cluster);
        let service_name = self.grouped_name();
        let mut metadata = data.all_metadata(node);
        dubbo::restore_interface_version(&self.name, &mut metadata);
        InstanceInfo {
            instance_id: format!("{}#{}#{cluster}#{service_name}", node.host, node.port),
            ip: node.host.clone(),
            port: node.port,
            weight: instance.listed_weight().into(),
            healthy: instance.is_healthy(),
            enabled,
            ephemeral: !(data.persistent || node.is_static),
            cluster_name: cluster.to_owned(),
            service_name,
            metadata: metadata.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
        }
    }
}

fn name_parts<'a>(tenant: &'a str, group: &'a str, name: &'a str) -> Vec<&'a str> {
    match (group, tenant) {
        (DEFAULT_GROUP, DEFAULT_TENANT) => vec![name],
        (_, DEFAULT_TENANT) => vec![name, group],
        _ => vec![name, group, tenant],
    }
}

/// Returns the number of services with nodes or settings in a group, and one page of their names. Pages begin with 1.
pub(super) fn list(
    view: &View,
    tenant: &str,
    group: &str,
    page: usize,
    page_size: usize,
) -> (usize, Vec<String>) {
    let services = view.namespaces().filter_map(|namespace| {
        let origin = NodeData::of(view.nodes(namespace).next()?).nacos;
        let registered = origin
            .as_ref()
            .and_then(Service::of)
            .filter(|service| service.located(view).ns == namespace.name);
        registered.or_else(|| Service::new("", "", namespace.name.as_str()).ok())
    });
    let is_listed = |it: &Service| {
        it.tenant == or_default(tenant, DEFAULT_TENANT)
            && [it.group.as_str(), "*"].contains(&or_default(group, DEFAULT_GROUP))
    };
    let created = Settings::all(view).into_iter().filter_map(|settings| Service::of_settings(&settings));
    let names: BTreeSet<_> = services.chain(created).filter(is_listed).map(|service| service.name).collect();

    let skipped = page.saturating_sub(1).saturating_mul(page_size);
    (names.len(), names.into_iter().skip(skipped).take(page_size).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_omitted_from_the_namespace() {
        for (tenant, group, name, ns) in [
            ("", "", "web", "web"),
            ("public", "DEFAULT_GROUP", "web", "web"),
            ("", "ignored", "PAY@@web", "web.PAY"),
            ("test", "", "web", "web.DEFAULT_GROUP.test"),
        ] {
            assert_eq!(Service::new(tenant, group, name).unwrap().ns.as_str(), ns);
        }
    }
}
