//! What one command works with: its request, the Compose service, and that service's namespace in the registry.

use std::time::Duration;

use kenger_types::policy::Policy;
use kenger_types::{NamespaceName, Node};

use super::docker::host::Host;
use super::docker::service::Service;
use super::records::Records;
use super::request::Request;
use crate::containers::container::Container;
use crate::containers::context::Context;
use crate::containers::metadata;
use crate::driver::registry::Registry;
use crate::driver::verdict::PATIENCE;
use crate::{Result, eventually};

/// Outlasts an election.
pub(super) const CONTACT_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Session<'a> {
    pub(super) request: &'a Request,
    pub(super) service: Service<'a>,
    pub(super) registry: Registry,
}

impl<'a> Session<'a> {
    pub(super) async fn open(host: &'a Host, request: &'a Request, context: &Context) -> Result<Self> {
        let unfinished = |project: &str| Ok(Records::open(context, project, &request.service)?.companions());
        let service = Service::read(host, &request.compose, &request.service, unfinished).await?;
        let registry = Registry::with_client(context.client()?, service.labels()?.namespace);
        let registry = if request.rollback { registry.for_rollback()? } else { registry };
        Ok(Self { request, service, registry })
    }

    /// Returns the same for another labelled service of the project.
    pub(super) fn other<'b>(&'b self, name: &'b str, namespace: &NamespaceName) -> Session<'b> {
        let registry = Registry::with_client(self.registry.client.clone(), namespace.clone());
        Session { request: self.request, service: self.service.other(name), registry }
    }

    /// Returns the nodes of these containers, and the other nodes.
    pub(super) async fn partition_nodes(&self, containers: &[Container]) -> Result<(Vec<Node>, Vec<Node>)> {
        let nodes = eventually(PATIENCE, async || self.registry.nodes().await).await?;
        Ok(nodes.into_iter().partition(|node| containers.iter().any(|container| is_node_of(node, container))))
    }
}

/// Returns true if the policy names checks. Without a list of them, a required or forbidden text counts as one.
pub(super) fn names_checks(Policy { rollout, .. }: &Policy) -> bool {
    let has_texts =
        [&rollout.require_text, &rollout.forbid_text].into_iter().flatten().any(|texts| !texts.is_empty());
    rollout.checks.as_ref().map_or(has_texts, |checks| !checks.is_empty())
}

pub(super) fn is_node_of(node: &Node, container: &Container) -> bool {
    node.metadata.get(metadata::CONTAINER_ID) == Some(container.id())
}
