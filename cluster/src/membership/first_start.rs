//! Explains a first start that needs more than the start of the missing members. See [`super::bootstrap`].

use std::collections::BTreeMap;

use kenger_types::problem::{Problem, Subject};
use kenger_types::{ClusterId, MemberId, reason};

use crate::peer::ProbeAnswer;

/// What a member's data directory holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// Unknown, because the member does not respond.
    Silent,
    Empty,
    /// The id of a cluster, but no log entry. That of the founder may also hold a backup.
    Enrolled(ClusterId),
    Begun(ClusterId),
}

impl Stage {
    pub(super) fn new(cluster: Option<ClusterId>, has_log: bool) -> Self {
        cluster.map_or(Self::Empty, if has_log { Self::Begun } else { Self::Enrolled })
    }

    pub(super) fn of(answer: &ProbeAnswer) -> Self {
        Self::new(answer.cluster, answer.initialized)
    }
}

/// What a member has learned about all listed members.
pub(super) struct FirstStart {
    pub(super) me: MemberId,
    /// This member was started with a restored backup.
    pub(super) is_restored: bool,
    pub(super) stages: BTreeMap<MemberId, Stage>,
}

impl FirstStart {
    pub(super) fn responds(&self, member: MemberId) -> bool {
        self.stages.get(&member).is_some_and(|stage| *stage != Stage::Silent)
    }

    pub(super) fn problem(&self) -> Option<Problem> {
        let (&MemberId(founder), stage) = self.stages.first_key_value()?;
        let (reason, remedy) = match *stage {
            // Without a backup, a founder that finds itself enrolled may only be rejoining its cluster.
            Stage::Enrolled(new) if self.is_restored || self.stages.get(&self.me) != Some(stage) => {
                if self.stages.values().any(|stage| *stage == Stage::Begun(new)) {
                    return None;
                }
                let awaited = self.list(|stage| stage != Stage::Empty && stage != Stage::Enrolled(new))?;
                (reason::founder_waits(founder, &awaited), reason::start_without_old_data(founder, &awaited))
            }
            Stage::Empty if !self.stages.values().any(|stage| matches!(stage, Stage::Begun(_))) => {
                let enrolled = self.list(|stage| matches!(stage, Stage::Enrolled(_)))?;
                // A silent member may have committed writes together with the founder.
                let remedy = match self.list(|stage| stage == Stage::Silent) {
                    Some(silent) => reason::start_with_data(silent),
                    None => reason::repeat_first_start(founder, &enrolled),
                };
                (reason::founder_emptied(founder, &enrolled), remedy)
            }
            _ => return None,
        };
        Some(Problem::new(Subject::Cluster, "", reason, remedy))
    }

    /// Lists the members at some stages, if there are any.
    fn list(&self, is_wanted: impl Fn(Stage) -> bool) -> Option<String> {
        let wanted = self.stages.iter().filter(|(_, stage)| is_wanted(**stage));
        wanted.map(|(id, _)| id.to_string()).reduce(|all, next| format!("{all}, {next}"))
    }
}

#[cfg(test)]
mod tests {
    use super::Stage::{Begun, Empty, Enrolled, Silent};
    use super::*;

    #[test]
    fn no_directory_is_moved_while_it_may_be_needed() {
        let [old, new] = [1, 2].map(ClusterId);
        for (me, is_restored, stages, expected) in [
            (1, true, [Enrolled(new), Empty, Silent], Some(reason::start_without_old_data(1_u64, "3"))),
            (2, false, [Enrolled(new), Empty, Begun(old)], Some(reason::start_without_old_data(1_u64, "3"))),
            (3, false, [Enrolled(new), Empty, Begun(old)], Some(reason::start_without_old_data(1_u64, "3"))),
            (1, false, [Empty, Enrolled(old), Empty], Some(reason::repeat_first_start(1_u64, "2"))),
            (1, false, [Empty, Enrolled(old), Silent], Some(reason::start_with_data("3"))),
            (1, false, [Empty, Enrolled(old), Begun(old)], None),
            // An ordinary first start.
            (1, false, [Empty, Empty, Silent], None),
            // Member 1 is being replaced in a cluster that has begun.
            (1, false, [Enrolled(old), Silent, Silent], None),
            (2, false, [Enrolled(old), Empty, Begun(old)], None),
        ] {
            let start = FirstStart {
                me: MemberId(me),
                is_restored,
                stages: (1..).map(MemberId).zip(stages).collect(),
            };
            assert_eq!(start.problem().map(|problem| problem.remedy), expected, "{stages:?}");
        }
    }
}
