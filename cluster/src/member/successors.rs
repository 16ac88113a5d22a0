//! Chooses the next leader for a transfer without a target, by the measures of a [handover](super::handover).

use kenger_types::MemberId;
use tokio::time::timeout;

use super::parts::Parts;
use crate::error::MembershipError;
use crate::health::{Members, Rehearsal, View};
use crate::leader::responsive_voters;

/// Maximum number of members that rehearse concurrently.
pub(super) const CANDIDATES_MAX: usize = 2;

const NO_SUCCESSOR: &str =
    "no other voter could serve a majority as the leader; `kengerctl cluster status` names their problems";

/// Returns the other voters that could take over, the best first. Of equal ones, that with the longest log is ready soonest.
pub(super) fn ranked(parts: &Parts, view: &View) -> Vec<MemberId> {
    let by_log =
        responsive_voters(&parts.leader.observer.metrics(), parts.config.timing.election_timeout_max);
    view.successors(by_log.into_iter().map(MemberId).collect())
}

/// As [`ranked`], for a leader that has time: the first one has just rehearsed a commit, if any could. A rehearsal does not show
/// whether a member has the log, so only those that are `up_to_date` count.
pub(super) async fn rehearsed(
    parts: &Parts,
    up_to_date: &[MemberId],
) -> Result<Vec<MemberId>, MembershipError> {
    let stall_limit = parts.config.timing.stall_limit();
    let view = parts.health.fresh_view(stall_limit / 2).await;
    let mut successors = ranked(parts, &view);
    successors.retain(|id| up_to_date.contains(id));
    if successors.is_empty() {
        return Err(MembershipError::Refused(NO_SUCCESSOR.to_owned()));
    }

    let best: Members = view.best_of(&successors).take(CANDIDATES_MAX).collect();
    if best.len() > 1 {
        let rehearsal = Rehearsal(&parts.health).fastest_of(&best, view.disputed(parts.config.id, &best));
        if let Ok(Some((fastest, _))) = timeout(2 * stall_limit, rehearsal).await {
            successors.sort_by_key(|id| *id != fastest);
        }
    }
    Ok(successors)
}
