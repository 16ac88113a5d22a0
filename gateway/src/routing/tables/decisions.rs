//! What has been decided about the versions of a namespace besides their shares: by its last rollout, and by this gateway.

use std::collections::BTreeSet;
use std::sync::Arc;

use kenger_types::Reason;
use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::standing::{Standing, Standings};
use kenger_types::{Revision, ServiceVersion, Share, Shares, Split};
use serde::{Deserialize, Serialize};

use super::selection::Role;
use crate::routing::versions::release::Side;

/// The gateway has stopped a canary while it could not reach the registry. It lasts until the rollout ends, and is a part of the
/// cache.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LocalStop {
    pub(crate) rollout: Revision,
    pub(crate) reason: String,
    /// `None` in the cache of release 0.4.
    #[serde(default)]
    pub(crate) coded_reason: Option<Reason>,
}

impl LocalStop {
    pub(crate) fn new(rollout: Revision, reason: Reason) -> Self {
        Self { rollout, reason: reason.to_string(), coded_reason: Some(reason) }
    }
}

#[derive(Debug, Default)]
pub(super) struct Decisions {
    /// The last rollout, which may have ended.
    rollout: Option<Arc<Rollout>>,
    stop: Option<LocalStop>,
    pub(super) standings: Standings,
    /// The positions in the split of the [awaited](super::selection::Candidate::is_awaited) versions.
    pub(super) awaited: BTreeSet<usize>,
    /// The [outgoing](super::selection::Candidate::is_outgoing) versions.
    pub(super) outgoing: BTreeSet<String>,
}

impl Decisions {
    pub(super) fn set_rollout(&mut self, rollout: Option<&Arc<Rollout>>) {
        self.rollout = rollout.cloned();
        self.stop = self.stop.take().filter(|stop| self.active(stop.rollout).is_some());
    }

    /// Returns the canary, unless it is already stopped or the rollout is not active.
    pub(in crate::routing) fn stop_canary(&mut self, stop: &LocalStop) -> Option<ServiceVersion> {
        let canary = self.active(stop.rollout).filter(|_| self.stop.is_none())?.to.clone();
        self.stop = Some(stop.clone());
        Some(canary)
    }

    pub(in crate::routing) fn stop(&self) -> Option<&LocalStop> {
        self.stop.as_ref()
    }

    /// Returns the registry's split without the share of a stopped canary.
    pub(super) fn effective_split(&self, split: &Arc<Split>) -> Arc<Split> {
        let (Some(rollout), Some(_)) = (&self.rollout, &self.stop) else { return Arc::clone(split) };
        let shares = Shares::between(rollout.to.clone(), Share::NONE, rollout.from.clone());
        Arc::new(Split { shares, ..Split::clone(split) })
    }

    pub(in crate::routing) fn side(&self, version: &str) -> Option<Side> {
        let rollout = self.rollout.as_ref()?;
        let sides = [(&rollout.to, Side::New), (&rollout.from, Side::Old)];
        sides.into_iter().find_map(|(name, side)| (name.as_str() == version).then_some(side))
    }

    pub(super) fn role(&self, version: &str) -> Role {
        if self.standings.of(version) == Standing::Rejected {
            return Role::Rejected;
        }
        let (Some(rollout), Some(side)) = (&self.rollout, self.side(version)) else { return Role::Other };
        match side {
            Side::Old if rollout.state.is_active() => Role::Stable,
            Side::New if rollout.state.is_active() && self.stop.is_none() => Role::Canary,
            Side::New if rollout.state != RolloutState::Done => Role::Rejected,
            Side::Old | Side::New => Role::Proven,
        }
    }

    /// Forgets the outgoing versions once a version with a share has started.
    pub(super) fn end_handover(&mut self, shares: &[Share]) {
        let has_started =
            |(position, share): (usize, &Share)| *share > Share::NONE && !self.awaited.contains(&position);
        if shares.iter().enumerate().any(has_started) {
            self.outgoing.clear();
        }
    }

    fn active(&self, id: Revision) -> Option<&Rollout> {
        self.rollout.as_deref().filter(|rollout| rollout.id == id && rollout.state.is_active())
    }
}
