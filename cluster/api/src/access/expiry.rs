//! Makes the expiry of tokens and sessions final, so that a clock that is set back does not revive them. This protects a
//! single member, which has no other clock to compare its own with.
//!
//! Only lifetimes that run out on the monotonic clock count. So a wall clock that jumps ahead and back ends nothing for good.

use std::time::Duration;

use kenger_cluster::Member;
use kenger_cluster::state::{Actor, Command, ResourceWrite, State, Typed};
use kenger_types::Timestamp;
use tokio::time::{Instant, sleep};

use super::issued::IssuedToken;
use super::session::Session;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Periods overlap by this much, so that no expiry falls between two of them.
const ROUNDING_MS: u128 = 10;

/// Records expiries while this member leads. Never returns.
pub(crate) async fn record_expiries(member: Member) {
    // The cluster's time is unknown at a start, so the first period is counted back from its end.
    let mut since = (None, Instant::now());
    loop {
        sleep(CHECK_INTERVAL).await;
        let knows_time = member.learn_cluster_time().await;
        let now = (u128::from(member.earliest_cluster_time().unix_ms()), Instant::now());
        let leadership = member.leadership();
        let state = member.state();

        // After a failure or an election, the next attempt covers this period, too.
        if leadership.leader.is_none() || !knows_time {
            continue;
        }
        if leadership.is_leader {
            let elapsed_ms = (now.1 - since.1).as_millis();
            let start_ms = since.0.unwrap_or(now.0.saturating_sub(elapsed_ms));
            let writes = endings(&state, |expires_at| {
                (start_ms..=start_ms + elapsed_ms + ROUNDING_MS).contains(&expires_at.unix_ms().into())
            });
            if !writes.is_empty()
                && member.propose(Command::write_resources(writes), Actor::Leader).await.is_err()
            {
                continue;
            }
        }
        since = (Some(now.0), now.1);
    }
}

fn endings(state: &State, has_passed: impl Fn(Timestamp) -> bool) -> Vec<ResourceWrite> {
    let tokens = state.resources::<IssuedToken>().filter_map(|Typed { mut value, record }| {
        value.terms.expired = value.final_end().is_none() && value.terms.expires_at.is_some_and(&has_passed);
        let write = value.terms.expired.then(|| ResourceWrite::put(record.key.name.as_str(), &value))?;
        Some(write.ok()?.if_revision(record.mod_revision))
    });

    let sessions = state.resources::<Session>().filter(|session| has_passed(session.value.expires_at));
    let sessions =
        sessions.filter_map(|it| ResourceWrite::delete::<Session>(it.record.key.name.as_str()).ok());
    tokens.chain(sessions).collect()
}
