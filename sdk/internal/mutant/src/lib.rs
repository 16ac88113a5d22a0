//! Mutants: rules of the product that a debug build can break on purpose, to prove that the checkers of
//! `jepsen-tests` notice.
//!
//! The code that implements a rule asks [`is`] in one line. The environment variable `KENGER_MUTANT` selects the rule
//! that a process breaks. In a release build [`is`] is a constant `false`, and the compiler removes the other branch.

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The environment variable that names a mutant.
pub const VARIABLE: &str = "KENGER_MUTANT";

/// Defines the mutants, each with the name that [`VARIABLE`] and the tables of the tests use.
macro_rules! mutants {
    ($( $(#[$doc:meta])+ $mutant:ident = $name:literal, )+) => {
        /// A rule that can be broken.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Mutant { $( $(#[$doc])+ $mutant, )+ }

        impl Mutant {
            pub const ALL: [Mutant; [$( $name, )+].len()] = [$( Mutant::$mutant, )+];

            pub const fn name(self) -> &'static str {
                match self { $( Mutant::$mutant => $name, )+ }
            }
        }
    };
}

mutants! {
    /// The storage engine does not sync: acknowledged entries are only in the memory of the system (sled) or of the
    /// process (redb).
    SkipSync = "skip-sync",
    /// The log is purged, truncated and read as if no sled value had several entries.
    IgnorePacks = "ignore-packs",
    /// The vote is not stored, so a restarted member can vote twice in a term.
    ForgetVote = "forget-vote",
    /// A write is acknowledged when the leader has it in its log, before a quorum has it.
    AcknowledgeBeforeCommit = "acknowledge-before-commit",
    /// A read returns the member's own state without asking the leader for the read index.
    ReadWithoutIndex = "read-without-index",
    /// A read does not wait until the read index is applied.
    ReadBeforeApplied = "read-before-applied",
    /// An entry is applied twice, and the second result is returned.
    ApplyTwice = "apply-twice",
    /// Two writes of a group get each other's results.
    SwapResults = "swap-results",
    /// A batch of the configuration keeps its writes up to the first condition that fails.
    PartialBatch = "partial-batch",
    /// A resumed feed begins one revision too late.
    ResumeSkipsOne = "resume-skips-one",
    /// A subscriber that is too slow misses revisions, instead of being disconnected.
    DropOldest = "drop-oldest",
    /// An expiry is applied although its node sent a heartbeat after the decision.
    ExpireUnchecked = "expire-unchecked",
    /// A heartbeat is acknowledged without a write although the expiry of its node is proposed.
    RenewWhileExpiring = "renew-while-expiring",
    /// Leases use the wall clock, which can jump.
    WallClockLeases = "wall-clock-leases",
    /// A new leader does not give every node a full time to live.
    NoGrace = "no-grace",
    /// A leader acknowledges heartbeats without a quorum.
    HeartbeatWithoutQuorum = "heartbeat-without-quorum",
    /// A snapshot has no weights that operators have set.
    SnapshotWithoutOverrides = "snapshot-without-overrides",
    /// A snapshot has no times to live that nodes have asked for.
    SnapshotWithoutTtls = "snapshot-without-ttls",
    /// A gateway that loses its feed treats the registry as empty.
    GatewayEmptiesTable = "gateway-empties-table",
    /// A gateway keeps removed nodes.
    GatewayKeepsRemoved = "gateway-keeps-removed",
    /// A decision about a rollout is made twice, and the second one counts although the rollout has moved on.
    RepeatDecisions = "repeat-decisions",
    /// The requests in a gateway's report count again with the next report.
    CountReportsTwice = "count-reports-twice",
    /// The failures of one second can be enough to roll a version back.
    NoCap = "no-cap",
    /// Failures are compared as if both versions had the same traffic.
    EqualTraffic = "equal-traffic",
    /// A rollout continues without answers of the new version.
    AdvanceUnseen = "advance-unseen",
    /// A version is rolled back although the old one has no node.
    NoWayBack = "no-way-back",
    /// A leader that commits nothing keeps leading.
    StalledLeaderStays = "stalled-leader-stays",
    /// The status trusts the known leader, without evidence that the cluster commits.
    StatusWithoutCommit = "status-without-commit",
    /// A change of the membership is reported as done before it is committed.
    DoneBeforeCommit = "done-before-commit",
    /// A member is removed although too few of the others work.
    ChangeWithoutGuard = "change-without-guard",
}

impl Mutant {
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mutant| mutant.name() == name)
    }
}

impl fmt::Display for Mutant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The selected mutant as a number, or one of the two constants below.
static SELECTED: AtomicUsize = AtomicUsize::new(NOT_READ);
/// [`VARIABLE`] was not read yet.
const NOT_READ: usize = usize::MAX;
const NONE: usize = usize::MAX - 1;

/// Returns true if this process breaks the rule.
///
/// # Panics
/// [`VARIABLE`] names no mutant: a misspelt name must not look like a mutant that no checker notices.
#[inline(always)]
pub fn is(mutant: Mutant) -> bool {
    cfg!(debug_assertions) && selected() == mutant as usize
}

fn selected() -> usize {
    if SELECTED.load(Ordering::Relaxed) == NOT_READ {
        set(from_environment().unwrap_or_else(|error| panic!("{error}")));
    }
    SELECTED.load(Ordering::Relaxed)
}

/// Selects the rule that this process breaks from now on, instead of the one in [`VARIABLE`].
pub fn set(mutant: Option<Mutant>) {
    SELECTED.store(mutant.map_or(NONE, |mutant| mutant as usize), Ordering::Relaxed);
}

/// Returns the mutant that [`VARIABLE`] names. A release build ignores the variable.
///
/// # Errors
/// There is no mutant with this name.
pub fn from_environment() -> Result<Option<Mutant>, String> {
    match std::env::var(VARIABLE) {
        Ok(name) if cfg!(debug_assertions) && !name.is_empty() => Mutant::from_name(&name)
            .map(Some)
            .ok_or_else(|| format!("{VARIABLE}: there is no mutant {name:?}")),
        _ => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mutant_has_a_name_of_its_own() {
        for mutant in Mutant::ALL {
            assert_eq!(Mutant::from_name(mutant.name()), Some(mutant));
        }
        assert_eq!(Mutant::from_name("none"), None);
    }

    #[test]
    fn a_debug_build_breaks_the_selected_rule_and_a_release_build_none() {
        set(None);
        assert!(!Mutant::ALL.into_iter().any(is));
        set(Some(Mutant::NoGrace));
        let broken: Vec<_> = Mutant::ALL.into_iter().filter(|&mutant| is(mutant)).collect();
        assert_eq!(broken, if cfg!(debug_assertions) { vec![Mutant::NoGrace] } else { vec![] });
        // tests/release.rs sets the variable to an unknown name.
        assert!(cfg!(debug_assertions) || from_environment() == Ok(None));
    }
}
