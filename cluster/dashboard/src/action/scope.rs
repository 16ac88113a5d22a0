//! The data of an action, and what every action has.

use kenger_types::api::RolloutRequest;
use kenger_types::policy::Policy;
use kenger_types::standing::Standings;
use kenger_types::version_check::VersionCheck;
use kenger_types::{ApiError, Namespace, NamespaceName, Node, NodeId, ServiceVersion, Weight};
use maud::Markup;
use serde::Serialize;

use super::fields::Fields;
use super::forecast::Forecast;
use super::obstacle::Obstacle;
use super::opening::Opening;
use crate::language::Language;
use crate::model::{ListedNode, Service};

/// A namespace with its registered nodes.
pub(super) type NamespaceNodes = (Namespace, Vec<ListedNode>);

/// What the actions on a namespace need to know besides its [`Service`].
pub struct NamespaceDetails<'a> {
    /// All registered nodes.
    pub nodes: Vec<ListedNode>,
    /// The other namespaces of its active rollout.
    pub released_with: Vec<NamespaceNodes>,
    pub policy: Policy,
    pub standings: Standings,
    /// With automatic rollouts, the version that gets all requests if the split is removed.
    pub stable: Option<ServiceVersion>,
    /// Returns the error with which the API would reject the start of a rollout.
    pub rollout_rejection: &'a dyn Fn(&RolloutRequest) -> Option<ApiError>,
}

#[cfg(test)]
impl NamespaceDetails<'_> {
    pub(crate) fn example(nodes: Vec<ListedNode>) -> Self {
        Self {
            nodes,
            released_with: Vec::new(),
            policy: Policy::default(),
            standings: Standings::default(),
            stable: None,
            rollout_rejection: &|_| None,
        }
    }
}

/// The data that an action needs.
pub(super) struct Scope<'a> {
    pub(super) language: Language,
    pub(super) service: &'a Service,
    pub(super) details: &'a NamespaceDetails<'a>,
    pub(super) fields: &'a Fields,
}

/// A request that the viewer can confirm.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) effects: Vec<String>,
    /// Effects that can hurt.
    pub(super) warnings: Vec<String>,
    pub(super) diff: Markup,
    /// The words after `kengerctl`.
    pub(super) command: Vec<String>,
    /// The standard input of the command.
    pub(super) input: Option<String>,
    pub(super) path: &'static str,
    pub(super) body: String,
    /// It would overwrite a later change, and the viewer has not agreed to that.
    pub(super) has_conflict: bool,
    pub(super) opening: Option<Opening>,
}

impl Plan {
    pub(super) fn new(path: &'static str, body: &impl Serialize, command: Vec<String>) -> Self {
        Self { command, path, body: json(body), ..Self::default() }
    }

    /// Returns whether the viewer has yet to tick a box.
    pub(super) fn needs_consent(&self) -> bool {
        self.has_conflict || self.opening.as_ref().is_some_and(|opening| !opening.is_confirmed)
    }
}

pub(super) struct Dialog {
    pub(super) title: String,
    /// The fields that the viewer can change.
    pub(super) fields: Markup,
    pub(super) plan: Result<Plan, Obstacle>,
}

impl Scope<'_> {
    pub(super) fn ns(&self) -> &NamespaceName {
        self.service.name()
    }

    pub(super) fn field(&self, name: &str) -> Option<&str> {
        self.fields.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.details.nodes.iter().map(|listed| &listed.node)
    }

    /// Returns the check that the API applies to the confirmed request.
    pub(super) fn version_check(&self) -> VersionCheck<'_> {
        let nodes = self.nodes().map(|node| (&node.metadata, node.status, node.weight));
        VersionCheck::new(nodes, self.service.namespace.split.as_ref().map(|split| &split.shares))
    }

    /// `changed`: a node that has another weight.
    pub(super) fn forecast(&self, changed: Option<(NodeId, Weight)>) -> Forecast<'_> {
        Forecast::new(&self.service.namespace, &self.details.nodes, changed)
    }
}

pub(super) fn words<const N: usize>(words: [&str; N]) -> Vec<String> {
    words.map(str::to_owned).into()
}

/// Returns the body of a request. It cannot fail, because all keys are strings.
pub(super) fn json(body: &impl Serialize) -> String {
    serde_json::to_string(body).unwrap_or_default()
}
