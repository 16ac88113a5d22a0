//! Which versions may serve while no version with a share can. Gateways, adapters and `pick()` all follow this rule.
//!
//! The Python SDK has it too; `sdk/contract/discovery/pick.json` tests both.

use std::sync::Arc;

use crate::feed::NamespaceExtension;
use crate::resource::Spec;
use crate::rollout::{Rollout, RolloutState};
use crate::{Namespace, ServiceVersion, Share, Split};

/// Whether a version may get requests that do not name it. Those that may are listed in the order of preference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Standing {
    /// It has a share, or the namespace has no split.
    HasShare,
    /// A fallback: the old version of the last rollout.
    Proven,
    /// A fallback: with automatic rollouts, the new version of a rollout before its first step.
    Canary,
    /// A fallback: with automatic rollouts, any other version that the split does not name.
    Unnamed,
    /// It gets only the requests that name it.
    Withheld,
    /// It was rolled back or aborted. It must get no write.
    Rejected,
}

impl Standing {
    /// Returns whether the version may get any request, also a write.
    pub fn may_serve(self) -> bool {
        self < Self::Withheld
    }
}

/// The [`Standing`] of each version of a namespace. The default is that of a namespace without a split.
#[derive(Debug, Clone, Default)]
pub struct Standings {
    split: Option<Arc<Split>>,
    rollout: Option<Arc<Rollout>>,
    rejected: Vec<ServiceVersion>,
    has_auto_rollouts: bool,
}

impl Standings {
    /// `policy` is the spec of the namespace's [`Policy`](crate::policy::Policy), which a later release may have written.
    pub fn new(namespace: &Namespace, extension: &NamespaceExtension, policy: Option<&Spec>) -> Self {
        let Some(split) = &namespace.split else { return Self::default() };
        Self {
            split: Some(Arc::clone(split)),
            rollout: namespace.rollout.clone(),
            rejected: extension.rejected_versions.clone(),
            has_auto_rollouts: policy.is_some_and(|policy| policy.value()["rollout"]["auto"] == true),
        }
    }

    /// Returns the standing of a version; `""` is that of nodes without one.
    pub fn of(&self, version: &str) -> Standing {
        let Some(split) = self.split.as_ref().filter(|split| split.shares.of(version) == Share::NONE) else {
            return Standing::HasShare;
        };

        // The state of the last rollout, if this is its new version.
        let rollout = self.rollout.as_deref();
        let state = rollout.filter(|rollout| rollout.to.as_str() == version).map(|rollout| rollout.state);
        if matches!(state, Some(RolloutState::RolledBack | RolloutState::Aborted))
            || self.rejected.iter().any(|rejected| rejected.as_str() == version)
        {
            return Standing::Rejected;
        }
        if rollout.is_some_and(|rollout| rollout.from.as_str() == version) {
            return Standing::Proven;
        }

        // With automatic rollouts, starting a version releases it, unless an operator has named it in the split.
        if !self.has_auto_rollouts || split.rules.iter().any(|rule| rule.version.as_str() == version) {
            return Standing::Withheld;
        }
        match state {
            // Its rollout has put it into the split.
            Some(state) if state.is_active() => Standing::Canary,
            // It has won, and an operator has taken its share since.
            Some(_) => Standing::Withheld,
            None if split.shares.iter().any(|(listed, _)| listed.as_str() == version) => Standing::Withheld,
            None => Standing::Unnamed,
        }
    }
}
