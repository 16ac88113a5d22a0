//! Makes a leader give way to a member that would serve the cluster better.
//!
//! A stall or a slow disk only raises the question, because all members may be equally slow. Another member must first succeed
//! in a [`Rehearsal`]. If no member takes over after that, this one continues.

use std::sync::Arc;
use std::time::Duration;

use kenger_mutant::{self as mutant, Mutant};
use kenger_state::Actor;
use kenger_types::MemberId;
use kenger_types::cluster::DiskStatus;
use tokio::time::{Instant, sleep, timeout};

use super::parts::Parts;
use super::successors::CANDIDATES_MAX;
use crate::health::{MUCH_SLOWER, Members, Rehearsal, View};
use crate::peer::MemberChange;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A leader with a slow disk gives way to a member whose syncs are this many times faster.
const FASTER_DISK: u64 = 4;

// The following are multiples of `Timing::stall_limit`.

/// While writes commit, another member must stay better for this long.
const PATIENCE: u32 = 2;
/// The same if leadership has recently moved for a stall, so that hiccups which take turns do not move it each time.
/// A healthy member that cannot reach this leader serves nothing meanwhile. Including detection and rehearsal, that must end within 10 s.
const PATIENCE_AFTER_YIELD: u32 = 5;
/// The pause after a rehearsal doubles up to this, because it adds load to a cluster that is already slow.
const PAUSE_MAX: u32 = 8;
/// If the leader would be allowed longer than this, the others are slow too, and its rehearsal would only add load.
const OWN_REHEARSAL_MAX: u32 = 2;
/// The others have this long to begin an election.
const MUTED_MAX: u32 = 4;

/// Never returns.
pub(super) async fn run(parts: Arc<Parts>) {
    tokio::join!(watch_progress(&parts), watch_syncs(&parts));
}

async fn watch_progress(parts: &Parts) {
    let stall_limit = parts.config.timing.stall_limit();
    let mut pause = stall_limit;
    loop {
        let started = parts.leader.env.now();
        wait_for_doubt(parts).await;
        if started.elapsed() > PAUSE_MAX * stall_limit {
            pause = stall_limit;
        }

        if let Some(successor) = find_successor(parts).await
            && !mutant::is(Mutant::StalledLeaderStays)
        {
            give_way(parts, successor).await;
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
        let is_transferred = parts.hand_over(&[successor]).await;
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

/// A slow disk delays each commit without stalling it.
async fn watch_syncs(parts: &Arc<Parts>) {
    let mut measurements = parts.reporter.disk.subscribe();
    while measurements.changed().await.is_ok() {
        let own = measurements.borrow().unwrap_or_default();
        let Some(successor) = find_faster_disk(parts, own).await else { continue };

        tracing::warn!("member {successor} has a much faster disk: transferring leadership to it");
        let transfer = MemberChange::TransferLeadership(Some(successor));
        if let Err(error) = parts.change_members(transfer, Actor::Leader).await {
            tracing::warn!("leadership was not transferred: {error}");
        }
    }
}

/// Returns a member whose disk is much faster than this leader's slow one, and which has just shown that it could lead.
async fn find_faster_disk(parts: &Parts, own: DiskStatus) -> Option<MemberId> {
    let Parts { health, config, leader, reporter, .. } = parts;
    let own_micros = own.sync_micros.filter(|_| own.is_slow())?;
    let term = leader.observer.lead()?;

    // Leadership would come back from a member with worse links.
    let view = health.view();
    let is_eligible = |id: MemberId| view.voters().contains(&id) && view.better_than(id).is_empty();
    let reports = reporter.others().await.into_iter();
    let mut faster: Vec<_> =
        reports.filter_map(|(id, report)| Some((report?.disk?.sync_micros?, id))).collect();
    faster.retain(|(micros, id)| micros.saturating_mul(FASTER_DISK) <= own_micros && is_eligible(*id));
    faster.sort_unstable();

    // Only members with vitals know rehearsals.
    let able = faster.into_iter().map(|(_, id)| id).filter(|id| view.vitals.contains_key(id));
    let candidates = able.take(CANDIDATES_MAX).collect();
    let rehearsal = Rehearsal(health);
    let (fastest, took) = rehearsal.fastest_of(&candidates, view.disputed(config.id, &candidates)).await?;

    // Its links may cost more time than its disk saves.
    let is_worse = matches!(timeout(took / 2, rehearsal.run()).await, Ok(Some(_)));
    (!is_worse && leader.observer.lead() == Some(term)).then_some(fastest)
}

fn do_commits_stall(parts: &Parts) -> bool {
    parts.health.commit_wait() >= parts.config.timing.stall_limit()
}

fn has_anyone_yielded(view: &View) -> bool {
    view.vitals.values().any(|vitals| vitals.has_yielded)
}
