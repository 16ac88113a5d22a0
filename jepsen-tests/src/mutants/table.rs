//! For each mutant: the run that shows it, the rules that can catch it, and how many runs that may take.

use std::fmt;

use kenger_mutant::Mutant;

/// A run without its seed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Schedule {
    pub workloads: &'static [&'static str],
    pub nemeses: &'static [&'static str],
    pub members: u64,
    /// The storage engine: `sled` or `redb`.
    pub store: &'static str,
    /// Duration of the workloads and faults.
    pub seconds: u64,
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nemeses = if self.nemeses.is_empty() { "no faults".to_owned() } else { self.nemeses.join("+") };
        write!(
            f,
            "{}, {nemeses}, {} members, {}, {} s",
            self.workloads.join("+"),
            self.members,
            self.store,
            self.seconds
        )
    }
}

/// One of these rules must catch a mutant. Each is written as `checker/rule`.
pub type Rules = &'static [&'static str];

#[derive(Debug, Clone, Copy)]
pub struct Entry {
    pub mutant: Mutant,
    pub schedule: Schedule,
    /// The mutant must be caught within this many runs with different seeds.
    pub tries: u32,
    pub caught_by: Rules,
}

pub fn table() -> Vec<Entry> {
    Mutant::ALL.into_iter().map(entry).collect()
}

const fn run(workloads: &'static [&'static str], nemeses: &'static [&'static str], seconds: u64) -> Schedule {
    Schedule { workloads, nemeses, members: 3, store: "sled", seconds }
}

/// A history that is not linearizable may break any of these rules: it depends on the order of the search.
const LINEARIZABLE: Rules = &[
    "linearizable/stale_read",
    "linearizable/wrong_read",
    "linearizable/wrong_write",
    "linearizable/wrong_refusal",
    "linearizable/unexplained_change",
];

/// A node goes offline or is deleted in spite of its heartbeats.
const LEASE_LOST: Rules = &[
    "heartbeats/offline_early",
    "heartbeats/seen_offline",
    "heartbeats/deleted_early",
    "heartbeats/forgotten",
];

/// The other members notice that a data directory has lost votes or entries, and the member exits. If all of
/// them have lost the same entries, none notices, and clients miss their writes.
const WRITES_LOST: Rules = &[
    "sanity/process_exited",
    "linearizable/stale_read",
    "linearizable/wrong_read",
    "linearizable/wrong_write",
    "linearizable/wrong_refusal",
    "linearizable/unexplained_change",
];

const EVENTS_LOST: Rules = &["feed/gap"];
const STATES_DIFFER: Rules = &["agreement/differs"];
/// A good version loses its traffic.
const WRONGLY_ROLLED_BACK: Rules = &["rollouts/wrongly_rolled_back"];
const REQUESTS_FAIL: Rules = &["availability/request_failed", "availability/stale_route"];

fn entry(mutant: Mutant) -> Entry {
    let (schedule, caught_by, tries): (_, Rules, _) = match mutant {
        Mutant::SkipSync => (run(&["register"], &["power-cut-all"], 25), WRITES_LOST, 3),
        Mutant::IgnorePacks => (run(&["burst"], &["kill-all"], 25), WRITES_LOST, 9),
        Mutant::ForgetVote => (run(&["register"], &["kill-all"], 25), WRITES_LOST, 3),
        Mutant::AcknowledgeBeforeCommit => (run(&["register"], &["partition-leader"], 20), LINEARIZABLE, 2),
        Mutant::ReadWithoutIndex => (run(&["register"], &["partition-halves"], 14), LINEARIZABLE, 3),
        Mutant::ReadBeforeApplied => (run(&["register"], &["hung-fsync-follower"], 18), LINEARIZABLE, 3),
        Mutant::ApplyTwice => (
            run(&["register"], &[], 6),
            &["linearizable/wrong_refusal", "linearizable/unexplained_change"],
            1,
        ),
        Mutant::SwapResults => (run(&["burst"], &[], 8), LINEARIZABLE, 3),
        Mutant::PartialBatch => (run(&["batches"], &[], 6), &["batches/mixed"], 1),
        Mutant::ResumeSkipsOne => {
            (run(&["feed"], &[], 20), &["feed/gap", "feed/wrong_resume", "feed/wrong_first_event"], 2)
        }
        Mutant::DropOldest => (run(&["bulk"], &["slow-watcher"], 30), EVENTS_LOST, 3),
        Mutant::ExpireUnchecked => (run(&["expiry"], &[], 12), LEASE_LOST, 2),
        Mutant::RenewWhileExpiring => (run(&["expiry"], &[], 12), LEASE_LOST, 2),
        Mutant::WallClockLeases => (run(&["heartbeat", "register"], &["clock-jump"], 30), LEASE_LOST, 3),
        Mutant::NoGrace => (run(&["heartbeat", "register"], &["kill-leader"], 12), LEASE_LOST, 2),
        Mutant::HeartbeatWithoutQuorum => {
            (run(&["heartbeat", "register"], &["partition-leader"], 30), LEASE_LOST, 3)
        }
        Mutant::SnapshotWithoutOverrides => (run(&["settled"], &["kill-follower"], 12), STATES_DIFFER, 2),
        Mutant::SnapshotWithoutTtls => (run(&["settled"], &["kill-follower"], 12), STATES_DIFFER, 2),
        Mutant::GatewayEmptiesTable => (run(&["gateway"], &["kill-all"], 20), REQUESTS_FAIL, 2),
        Mutant::GatewayKeepsRemoved => (run(&["gateway"], &[], 15), REQUESTS_FAIL, 2),
        Mutant::RepeatDecisions => {
            (run(&["rollout"], &[], 30), &["rollouts/advanced_early", "rollouts/wrong_step"], 2)
        }
        Mutant::CountReportsTwice => (run(&["rollout"], &[], 20), &["rollouts/miscounted"], 2),
        Mutant::NoCap => (run(&["rollout"], &[], 120), WRONGLY_ROLLED_BACK, 2),
        Mutant::EqualTraffic => (run(&["rollout"], &[], 120), WRONGLY_ROLLED_BACK, 4),
        Mutant::AdvanceUnseen => (run(&["rollout"], &[], 120), &["rollouts/advanced_early"], 2),
        Mutant::NoWayBack => (run(&["rollout"], &[], 120), &["rollouts/no_way_back"], 2),
        Mutant::StalledLeaderStays => (run(&["probes"], &["mtu-leader"], 18), &["majority/no_write"], 4),
        Mutant::StatusWithoutCommit => (
            Schedule { members: 5, ..run(&["probes"], &["lose-majority"], 18) },
            &["status/false_success"],
            4,
        ),
        Mutant::DoneBeforeCommit => (
            run(&["probes"], &["add-without-quorum"], 20),
            &["membership/not_committed", "membership/undone"],
            3,
        ),
        Mutant::ChangeWithoutGuard => {
            (run(&["probes"], &["remove-needed-voter"], 18), &["membership/lost_quorum"], 2)
        }
    };
    Entry { mutant, schedule, tries, caught_by }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{check, nemesis, workload};

    #[test]
    fn every_entry_names_workloads_nemeses_and_rules_that_exist() {
        let workloads: Vec<_> = workload::all().iter().map(|entry| entry.name).collect();
        let nemeses: Vec<_> = nemesis::all().iter().map(|entry| entry.name).collect();
        let checkers = check::all();
        let rules: Vec<_> = checkers
            .iter()
            .flat_map(|checker| checker.rules().iter().map(|rule| format!("{}/{rule}", checker.name())))
            .collect();
        for Entry { mutant, schedule, tries, caught_by, .. } in table() {
            assert!(schedule.workloads.iter().all(|name| workloads.contains(name)), "{mutant}: {schedule}");
            assert!(schedule.nemeses.iter().all(|name| nemeses.contains(name)), "{mutant}: {schedule}");
            assert!(tries > 0 && schedule.seconds > 0 && !caught_by.is_empty(), "{mutant}");
            let unknown = caught_by.iter().find(|rule| !rules.iter().any(|known| known == *rule));
            assert_eq!(unknown, None, "{mutant}: there is no such rule");
        }
    }
}
