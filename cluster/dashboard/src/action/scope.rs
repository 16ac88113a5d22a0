//! The data of an action, and what every action has.

use std::collections::BTreeMap;

use kenger_types::policy::Policy;
use kenger_types::review::Confirmed;
use kenger_types::{NamespaceName, Node, NodeStatus, ServiceVersion};
use maud::Markup;
use serde::Serialize;
use serde_json::Value;

use super::fields::Fields;
use super::obstacle::Obstacle;
use crate::language::Language;
use crate::model::Service;

/// What the actions on a namespace need to know besides its [`Service`].
#[derive(Default)]
pub struct NamespaceDetails {
    /// All registered nodes.
    pub nodes: Vec<Node>,
    pub policy: Policy,
}

/// The data that an action needs.
pub(super) struct Scope<'a> {
    pub(super) language: Language,
    pub(super) service: &'a Service,
    pub(super) details: &'a NamespaceDetails,
    pub(super) fields: &'a Fields,
}

/// A request that the viewer can confirm.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) effects: Vec<String>,
    /// What the viewer must read again if it changes, like the member's remarks.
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
}

impl Plan {
    pub(super) fn new(path: &'static str, body: &impl Serialize, command: Vec<String>) -> Self {
        Self { command, path, body: json(body), ..Self::default() }
    }

    /// Returns the body with the field `confirm`.
    pub(super) fn body_with(&self, confirmed: &Confirmed) -> String {
        let mut body: Value = serde_json::from_str(&self.body).unwrap_or_default();
        body["confirm"] = serde_json::json!(confirmed);
        body.to_string()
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

    /// Returns the total weight of each version's online nodes.
    pub(super) fn weights(&self) -> BTreeMap<ServiceVersion, u64> {
        let mut weights = BTreeMap::new();
        for node in self.details.nodes.iter().filter(|node| node.status == NodeStatus::Online) {
            *weights.entry(version(node)).or_default() += u64::from(node.weight.get());
        }
        weights
    }
}

/// Returns the version of a node.
pub(super) fn version(node: &Node) -> ServiceVersion {
    // A registered version is valid.
    node.metadata.version().unwrap_or_default().parse().unwrap_or_else(|_| ServiceVersion::none())
}

pub(super) fn words<const N: usize>(words: [&str; N]) -> Vec<String> {
    words.map(str::to_owned).into()
}

/// Returns the body of a request. It cannot fail, because all keys are strings.
pub(super) fn json(body: &impl Serialize) -> String {
    serde_json::to_string(body).unwrap_or_default()
}
