//! Lists the nodes of a namespace whose [identity](crate::routing::tables::identity) is in doubt, and applies what is learned about them.

use std::collections::BTreeSet;

use kenger_types::NodeId;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::ServedNamespace;
use crate::routing::nodes::endpoint::Interruption;
use crate::routing::tables::claims::Claims;
use crate::routing::tables::identity::Event;
use crate::routing::tables::target::{Confirmation, Target};

/// The nodes whose process the gateway has seen end. Part of the cache file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EndedNodes {
    /// Since release 0.7.
    #[serde(default, rename = "ended_nodes", skip_serializing_if = "BTreeSet::is_empty")]
    all: BTreeSet<NodeId>,
    /// Those whose address another service has claimed. Since release 0.8.
    #[serde(default, rename = "claimed_nodes", skip_serializing_if = "BTreeSet::is_empty")]
    claimed: BTreeSet<NodeId>,
    /// Those that used to pass their checks, so that another status reveals another program. Since release 0.9.
    #[serde(default, rename = "passed_nodes", skip_serializing_if = "BTreeSet::is_empty")]
    passed: BTreeSet<NodeId>,
}

impl ServedNamespace {
    /// Returns each node with the start of the doubt.
    pub(in crate::routing) fn nodes_in_doubt(&self) -> impl Iterator<Item = (NodeId, Instant)> {
        let targets = self.in_doubt.iter().filter_map(|location| self.targets.get(location));
        targets.filter_map(|target| Some((target.node.id, target.identity().in_doubt_since()?)))
    }

    pub(in crate::routing) fn confirm(&mut self, confirmations: &dyn Fn(NodeId) -> Option<Confirmation>) {
        self.update_doubted(|target| {
            if let Some(confirmation) = confirmations(target.node.id) {
                target.confirm(confirmation);
            }
        });
    }

    pub(in crate::routing::tables) fn apply_claims(&mut self, claims: &Claims) {
        self.update_doubted(|target| apply_claim(target, claims));
    }

    fn update_doubted(&mut self, update: impl Fn(&mut Target)) {
        for location in &self.in_doubt {
            if let Some(target) = self.targets.get_mut(location) {
                let before = target.table_input(&self.strict_versions);
                update(target);
                self.needs_rebuild |= before != target.table_input(&self.strict_versions);
            }
        }
    }

    pub(in crate::routing) fn add_ended_nodes(&self, ended: &mut EndedNodes) {
        for (_, target) in self.nodes().filter(|(_, target)| target.identity().has_ended()) {
            ended.all.insert(target.node.id);
            ended.claimed.extend((target.is_claimed() && !target.is_foreign()).then_some(target.node.id));
            ended.passed.extend(target.used_to_pass().then_some(target.node.id));
        }
    }

    /// Adopts what an earlier process of this gateway has seen.
    pub(in crate::routing) fn restore_ended(&mut self, ended: &EndedNodes, at: Instant) {
        for target in self.targets.values_mut().filter(|target| ended.all.contains(&target.node.id)) {
            target.record(Event::Interrupted { cause: Interruption::Ended, last_response: at }, at);
            if ended.claimed.contains(&target.node.id) {
                target.record(Event::Claim, at);
            }
            if ended.passed.contains(&target.node.id) {
                target.restore_passed();
            }
            self.needs_rebuild = true;
        }
    }

    /// Must be called before a table is built. Returns whether other nodes are in doubt, have ended or are claimed than for the
    /// last one.
    pub(super) fn review_doubts(&mut self, claims: &Claims) -> bool {
        let in_doubt = std::mem::take(&mut self.in_doubt);
        let ended = std::mem::take(&mut self.ended);
        let claimed = std::mem::take(&mut self.claimed);
        for (location, target) in &mut self.targets {
            let was_lost = target.is_lost();
            target.update_lost();
            if target.is_lost() && !was_lost {
                self.lost.push(location.node.clone());
            }
            if target.identity().in_doubt_since().is_some() {
                apply_claim(target, claims);
                self.in_doubt.push(location.clone());
            }

            target.publish_identity(&self.health);
            self.ended += usize::from(target.identity().has_ended());
            self.claimed += usize::from(target.is_claimed() && !target.is_foreign());
        }
        in_doubt != self.in_doubt || ended != self.ended || claimed != self.claimed
    }
}

fn apply_claim(target: &mut Target, claims: &Claims) {
    if let Some(at) = claims.against(&target.endpoint) {
        target.record(Event::Claim, at);
    }
}
