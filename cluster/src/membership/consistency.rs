//! Compares the states of all members, which must be equal after the same log entry.
//!
//! While the state changes, the leader regularly writes a [checkpoint](Command::Checkpoint) to the log. Each member
//! calculates the checksum of its state at that entry, in the background. Before the next checkpoint, the leader compares the
//! checksums. If a majority has the same one, each member with another one ends, because its answers and its snapshots would
//! be wrong. Without a majority nothing shows which state is right, so all members log it and continue.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kenger_state::Command;
use kenger_types::MemberId;
use kenger_types::cluster::StateDigest;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::status::StatusReporter;
use crate::fatal::FirstFatalError;
use crate::leader::{LeadTerm, Proposer};
use crate::peer::StateDifference;

/// Interval between two checkpoints.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Writes checkpoints and compares them while this member leads.
pub(crate) struct ConsistencyChecks {
    pub(crate) reporter: Arc<StatusReporter>,
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) fatal: Arc<FirstFatalError>,
}

impl ConsistencyChecks {
    /// Runs until `stop` is cancelled.
    pub(crate) async fn run(self, lead: watch::Receiver<Option<LeadTerm>>, stop: CancellationToken) {
        while stop.run_until_cancelled(tokio::time::sleep(CHECK_INTERVAL)).await.is_some() {
            let Some(term) = *lead.borrow() else { continue };
            let last = self.reporter.digest.last();
            if let Some(last) = last {
                self.compare(&last).await;
            }
            let has_changed = last.is_none_or(|last| self.reporter.applied_index() > last.index);
            if has_changed {
                // If it fails, there is another one soon.
                let _ = self.proposer.propose_here(Command::Checkpoint, Some(term)).await;
            }
        }
    }

    /// Compares the digest of this member with those of the others.
    async fn compare(&self, own: &StateDigest) {
        let me = self.reporter.leader.observer.id();
        let reports = self.reporter.others().await;
        let mut voters = self.reporter.voters();
        let is_comparable = |digest: &StateDigest| digest.index == own.index && digest.format == own.format;
        let mut checksums = BTreeMap::from([(me, own.checksum)]);
        for (id, report) in reports {
            if let Some(digest) = report.and_then(|report| report.digest).filter(is_comparable) {
                checksums.insert(id, digest.checksum);
            }
        }
        voters.sort_unstable();
        let Some((majority, differing)) = judge(&checksums, &voters) else { return };
        let difference = StateDifference { index: own.index, majority };
        for id in differing {
            if id == me {
                self.reporter.digest.compare(me, &difference, &self.fatal);
            } else {
                tracing::error!(
                    "member {id} has another state after log entry {} than other members",
                    own.index
                );
                self.reporter.send_difference(id, difference).await;
            }
        }
    }
}

/// Returns the checksum that a majority of all voters has, and the members with another one; without a majority, all members.
/// `None` if all checksums are equal.
fn judge(checksums: &BTreeMap<MemberId, u32>, voters: &[MemberId]) -> Option<(Option<u32>, Vec<MemberId>)> {
    let mut counts: BTreeMap<u32, usize> = BTreeMap::new();
    for (id, checksum) in checksums {
        *counts.entry(*checksum).or_default() += usize::from(voters.contains(id));
    }
    if counts.len() < 2 {
        return None;
    }
    let majority =
        counts.into_iter().find(|(_, count)| *count > voters.len() / 2).map(|(checksum, _)| checksum);
    let differing = checksums.iter().filter(|(_, checksum)| Some(**checksum) != majority);
    Some((majority, differing.map(|(id, _)| *id).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_of_all_voters_decides_which_state_is_right() {
        let judge = |checksums: &[u32], voters: u64| {
            let checksums = (1..).map(MemberId).zip(checksums.iter().copied()).collect();
            let voters: Vec<_> = (1..=voters).map(MemberId).collect();
            judge(&checksums, &voters).map(|(majority, ids)| (majority, ids.iter().map(|id| id.0).collect()))
        };
        assert_eq!(judge(&[7, 7, 7], 3), None);
        assert_eq!(judge(&[7], 3), None, "the others do not answer");
        assert_eq!(judge(&[7, 8, 7], 3), Some((Some(7), vec![2])));
        assert_eq!(judge(&[7, 8, 8], 3), Some((Some(8), vec![1])));
        assert_eq!(judge(&[7, 8], 3), Some((None, vec![1, 2])), "the third does not answer");
        assert_eq!(judge(&[7, 8, 9], 3), Some((None, vec![1, 2, 3])));
        assert_eq!(judge(&[7, 7, 8, 8], 5), Some((None, vec![1, 2, 3, 4])));
        // Learners are checked, too, but do not count.
        assert_eq!(judge(&[7, 7, 7, 8, 8], 3), Some((Some(7), vec![4, 5])));
    }
}
