//! Makes a leader give way to a member that would serve the cluster better.
//!
//! A stall only raises the question, because all members may be equally slow. Another member must first succeed in a
//! [`Rehearsal`]. If no member takes over after that, this one continues.

use std::sync::Arc;
use std::time::Duration;

use kenger_mutant::{self as mutant, Mutant};
use kenger_types::MemberId;
use tokio::time::{Instant, sleep, timeout};

use super::parts::Parts;
use crate::health::{MUCH_SLOWER, Members, Rehearsal, View};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum number of members that rehearse concurrently.
const CANDIDATES_MAX: usize = 2;

// The following are multiples of `Timing::stall_limit`.

/// While writes commit, another member must stay better for this long.
const PATIENCE: u32 = 2;
/// The same if leadership has recently moved for a stall, so that hiccups which take turns do not move it each time.
const PATIENCE_AFTER_YIELD: u32 = 10;
/// The pause after a rehearsal doubles up to this, because it adds load to a cluster that is already slow.
const PAUSE_MAX: u32 = 8;
/// If the leader would be allowed longer than this, the others are slow too, and its rehearsal would only add load.
const OWN_REHEARSAL_MAX: u32 = 2;
/// The others have this long to begin an election.
const MUTED_MAX: u32 = 4;

/// Never returns.
pub(super) async fn run(parts: Arc<Parts>) {
    let stall_limit = parts.config.timing.stall_limit();
    let mut pause = stall_limit;
    loop {
        let started = parts.leader.env.now();
        wait_for_doubt(&parts).await;
        if started.elapsed() > PAUSE_MAX * stall_limit {
            pause = stall_limit;
        }

        if let Some(successor) = find_successor(&parts).await
            && !mutant::is(Mutant::StalledLeaderStays)
        {
            give_way(&parts, successor).await;
        }
        sleep(pause).await;
        pause = (2 * pause).min(PAUSE_MAX * stall_limit);
    }
}

/// Waits until this member leads, and either its commits stall or another member has long looked better.
async fn wait_for_doubt(parts: &Parts) {
    let me = parts.config.id;
    let mut outranked_since: Option<Instant> = None;
    loop {
        sleep(CHECK_INTERVAL).await;
        if !parts.leader.observer.holds_quorum() {
            outranked_since = None;
            continue;
        }

        let view = parts.health.view();
        let is_outranked = !view.better_than(me).is_empty();
        outranked_since = is_outranked.then(|| outranked_since.unwrap_or_else(|| parts.leader.env.now()));

        let can_wait = has_anyone_yielded(&view) && view.is_majority(&view.served_by(me));
        let patience = view.timing.stall_limit() * if can_wait { PATIENCE_AFTER_YIELD } else { PATIENCE };
        let is_stalled = do_commits_stall(parts) && !view.candidates(me).is_empty();
        if is_stalled || outranked_since.is_some_and(|since| since.elapsed() >= patience) {
            return;
        }
    }
}

/// Returns a member that has just shown that it would do better.
async fn find_successor(parts: &Parts) -> Option<MemberId> {
    let Parts { health, config, .. } = parts;
    let stall_limit = config.timing.stall_limit();
    let rehearsal = Rehearsal(health);
    let view = health.view();
    let better = view.better_than(config.id);
    let candidates = if better.is_empty() { view.candidates(config.id) } else { better };
    let candidates = candidates.into_iter().take(CANDIDATES_MAX).collect();
    // Any majority is better than none.
    let is_urgent = !view.is_majority(&view.served_by(config.id));
    let disputed = if is_urgent { Members::new() } else { view.disputed(config.id, &candidates) };

    let (fastest, took) = rehearsal.fastest_of(&candidates, disputed).await?;
    let much_longer = took.saturating_mul(MUCH_SLOWER).max(stall_limit / 2);

    // The rehearsal has put the others' disks and links to work, which may have changed their vitals.
    let is_outranked = async {
        while !health.fresh_view(stall_limit / 2).await.better_than(config.id).contains(&fastest) {
            sleep(CHECK_INTERVAL).await;
        }
    };
    if timeout(stall_limit, is_outranked).await.is_ok() {
        return Some(fastest);
    }

    // This member makes progress, but perhaps far too little. Under overload, that may be true of any leader.
    let is_much_slower = do_commits_stall(parts)
        && !has_anyone_yielded(&view)
        && much_longer <= OWN_REHEARSAL_MAX * stall_limit
        && timeout(much_longer, rehearsal.run()).await.is_err();
    is_much_slower.then_some(fastest)
}

async fn give_way(parts: &Parts, successor: MemberId) {
    let Parts { health, config, leader, replica, .. } = parts;
    if !leader.observer.holds_quorum() {
        return;
    }
    let view = health.view();
    let own = health.vitals();
    tracing::warn!(
        commit_wait = ?health.commit_wait(),
        disk_wait = ?own.disk_wait,
        serves = ?Vec::from_iter(view.served_by(config.id).iter().map(|id| id.0)),
        "member {successor} makes better progress than this one; giving up leadership"
    );
    health.record_yield();

    // A transfer interrupts nothing, but its target needs all entries.
    if !do_commits_stall(parts) {
        let is_transferred = parts.hand_over(Some(successor)).await;
        if is_transferred || view.is_majority(&view.served_by(config.id)) {
            return;
        }
    }

    let muted_max = MUTED_MAX * config.timing.stall_limit();
    let mut changes = parts.changes.subscribe();
    let replaced = changes.wait_for(|now| now.leader.as_ref().is_some_and(|next| next.id != config.id));
    replica.elections.abstain_for(muted_max);
    replica.elections.set_muted(true);
    let _ = timeout(muted_max, replaced).await;
    replica.elections.set_muted(false);
}

fn do_commits_stall(parts: &Parts) -> bool {
    parts.health.commit_wait() >= parts.config.timing.stall_limit()
}

fn has_anyone_yielded(view: &View) -> bool {
    view.vitals.values().any(|vitals| vitals.has_yielded)
}
