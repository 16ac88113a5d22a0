//! Decides which instances clients may use. What an operator does to an application's node applies to its other entries too.

use std::collections::HashMap;

use kenger_api::adapter::View;
use kenger_cluster::state::{NamespaceRecord, NodeRecord};
use kenger_types::{NamespaceName, Share};

use crate::dubbo;
use crate::instance::{self, Instance};

/// Returns the instances, each with whether it is enabled. `application_of` names the namespace that an interface follows.
pub(super) fn instances<'a>(
    view: &'a View,
    namespace: &NamespaceRecord,
    application_of: impl Fn(&NodeRecord) -> Option<NamespaceName>,
) -> Vec<(Instance<'a>, bool)> {
    // A caller's token may be valid for the interface only.
    let whole = view.unrestricted();
    let mut applications = HashMap::new();

    let mut all = own_instances(view, namespace);
    for (Instance { node, .. }, is_enabled) in &mut all {
        let Some(application) = application_of(node).and_then(|ns| whole.namespace(&ns).ok()?) else {
            continue;
        };
        let nodes = applications.entry(application.id).or_insert_with(|| own_instances(&whole, application));

        // Interfaces register before their application, so their version is unknown at first.
        let is_held = || {
            application.split.as_ref().is_some_and(|split| split.shares.of("") == Share::NONE)
                && nodes
                    .iter()
                    .any(|(it, is_enabled)| *is_enabled && dubbo::is_application(&it.node.metadata))
        };
        let own =
            nodes.iter().find(|(it, _)| it.node.host == node.host && dubbo::listens_on(it.node, node.port));
        *is_enabled &=
            own.map_or_else(|| !is_held() && is_host_enabled(nodes, node), |(_, is_enabled)| *is_enabled);
    }
    all
}

fn own_instances<'a>(view: &'a View, namespace: &NamespaceRecord) -> Vec<(Instance<'a>, bool)> {
    let mut all = instance::instances(view, namespace);
    // A client may select a cluster, also after it has received the list.
    let cluster = |it: &Instance<'_>| it.data.nacos.as_ref().map(|origin| origin.cluster.clone());
    instance::keep_last_selected(namespace.split.as_deref(), &mut all, cluster, |_| true);

    let rpc_ports =
        all.iter_mut().filter(|it| it.data.rpc_only && !it.data.is_down() && !it.node.is_draining);
    instance::weigh(namespace.split.as_deref(), rpc_ports.collect(), NodeRecord::own_weight);

    let enabled: Vec<_> = all.iter().map(|it| !it.data.disabled && !it.is_taken_out()).collect();
    let mut all: Vec<_> = all.into_iter().zip(enabled).collect();
    for index in 0..all.len() {
        let (instance, _) = &all[index];
        if instance.data.rpc_only && !is_host_enabled(&all, instance.node) {
            all[index].1 = false;
        }
    }
    all
}

/// Returns false if the application has HTTP ports on the node's host, and none of them is enabled.
fn is_host_enabled(application: &[(Instance<'_>, bool)], node: &NodeRecord) -> bool {
    let http = application
        .iter()
        .filter(|(it, _)| it.node.host == node.host && !dubbo::is_application(&it.node.metadata));
    http.map(|(_, is_enabled)| *is_enabled).max().unwrap_or(true)
}
