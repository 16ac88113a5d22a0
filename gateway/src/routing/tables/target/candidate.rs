//! What a target contributes to the routing table, and its slow start.

use std::io::ErrorKind;
use std::time::Duration;

use kenger_types::standing::Standing;
use tokio::time::Instant;

use super::{StrictVersions, Target, VersionKey};
use crate::routing::nodes::check_history::CheckResult;
use crate::routing::nodes::endpoint::Reachability;
use crate::routing::tables::decisions::Decisions;
use crate::routing::tables::selection::{Candidate, Health, Presence};
use crate::routing::versions::choice::RoutingSplit;

/// A new node gets at least this part of its share.
const SHARE_PERCENT_MIN: u32 = 10;

/// The properties of a node that the routing table depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the properties are independent")]
pub(in crate::routing::tables) struct TableInput {
    accepts_connections: bool,
    pub(in crate::routing) weight: u16,
    is_draining: bool,
    presence: Presence,
    pub(in crate::routing::tables) is_in_doubt: bool,
    has_ended: bool,
    is_forgotten: bool,
    health: Health,
    has_responded: bool,
    reports_failure: bool,
    is_ejected: bool,
    version: VersionKey,
}

impl Target {
    pub(in crate::routing::tables) fn table_input(&self, strict: &StrictVersions) -> TableInput {
        TableInput {
            accepts_connections: self.accepts_connections(),
            weight: self.weight,
            is_draining: self.is_draining,
            presence: self.identity.presence(),
            is_in_doubt: self.identity.in_doubt_since().is_some(),
            has_ended: self.identity.has_ended(),
            is_forgotten: self.identity.is_forgotten(),
            health: self.health(strict),
            has_responded: self.has_responded,
            reports_failure: self.reports_failure,
            is_ejected: self.is_ejected(),
            version: self.version,
        }
    }

    /// Returns the node for the next table. `slow_start` is zero if no other node serves yet.
    pub(in crate::routing::tables) fn candidate(
        &self,
        strict: &StrictVersions,
        slow_start: Duration,
        split: Option<&RoutingSplit>,
        decisions: &Decisions,
        now: Instant,
    ) -> Candidate<'_> {
        let TableInput { weight, is_draining, presence, health, is_ejected, .. } = self.table_input(strict);
        let share_percent = self.share_percent(slow_start);
        let version = self.version_name();
        let position = split.map_or(Some(0), |split| split.position(version));
        let (endpoint, version_slot) = (&self.endpoint, self.version_slot);
        Candidate {
            endpoint,
            weight,
            addresses: 1,
            is_replica: false,
            presence,
            lifetime: self.lifetime(),
            health,
            reports_failure: self.reports_failure,
            is_draining,
            is_ejected,
            returns_errors: self.outlier.returns_errors(now),
            share_percent,
            version,
            position,
            version_slot,
            accepts_connections: self.accepts_connections(),
            side: decisions.side(version),
            role: decisions.role(version),
            is_withheld: position.is_none() && decisions.standings.of(version) == Standing::Withheld,
            is_outgoing: decisions.outgoing.contains(version),
            is_awaited: position.is_some_and(|position| decisions.awaited.contains(&position)),
        }
    }

    /// Returns the part of its weight by which the node gets requests. It grows with the time.
    fn share_percent(&self, slow_start: Duration) -> u32 {
        let served = match self.joined_at {
            _ if self.is_new => Duration::ZERO,
            None => return 100,
            Some(joined_at) => joined_at.elapsed(),
        };
        if served >= slow_start {
            return 100;
        }
        let percent = served.as_millis() * 100 / slow_start.as_millis().max(1);
        u32::try_from(percent).unwrap_or(100).clamp(SHARE_PERCENT_MIN, 100)
    }

    /// Must be called when the node serves. Returns true if it gets its full share later.
    pub(in crate::routing::tables) fn set_serving(&mut self, slow_start: Duration) -> bool {
        if std::mem::take(&mut self.is_new) {
            self.joined_at = (!slow_start.is_zero()).then(Instant::now);
        }
        self.joined_at = self.joined_at.filter(|joined_at| joined_at.elapsed() < slow_start);
        self.joined_at.is_some()
    }

    pub(in crate::routing::tables) fn is_serving(&self) -> bool {
        self.is_serving
    }

    /// Records whether the new table contains the node. Returns true if it is a draining node that did not serve before.
    pub(in crate::routing::tables) fn is_needed_again(&mut self, is_serving: bool) -> bool {
        !std::mem::replace(&mut self.is_serving, is_serving) && is_serving && self.is_draining
    }

    /// Must be called when the node serves because it is fit to.
    pub(in crate::routing::tables) fn set_trusted(&mut self) {
        self.is_trusted = true;
    }

    /// A connection that is closed without a response to a check does not count: a port forwarder does that for a dead process.
    fn accepts_connections(&self) -> bool {
        match (self.reachability, &self.history.last) {
            (Reachability::Reachable, _)
            | (_, Some(CheckResult::NoResponse(ErrorKind::TimedOut) | CheckResult::TlsTimeout)) => true,
            (Reachability::Unresponsive, last) => last.as_ref().is_some_and(CheckResult::is_response),
            (Reachability::Refusing, _) => false,
        }
    }
}
