//! Makes the expiry of tokens and sessions final, so that a clock that is set back does not revive them. This protects a
//! single member, which has no other clock to compare its own with.
//!
//! Only lifetimes that run out on the monotonic clock count. So a wall clock that jumps ahead and back ends nothing for good.

use std::time::Duration;

use kenger_cluster::Member;
use kenger_cluster::state::{Actor, Command, ResourceWrite, Schema, State, Typed};
use kenger_types::Timestamp;
use tokio::time::{Instant, sleep};

use super::issued::IssuedToken;
use super::session::Session;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Periods overlap by this much, so that no expiry falls between two of them.
const ROUNDING_MS: u128 = 10;

/// Records expiries while this member leads. Never returns.
pub(crate) async fn record_expiries(member: Member) {
    let mut since = (member.cluster_time(), Instant::now());
    loop {
        sleep(CHECK_INTERVAL).await;
        member.learn_cluster_time().await;
        let now = (member.cluster_time(), Instant::now());
        let leadership = member.leadership();
        let state = member.state();

        // After a failure or an election, the next attempt covers this period, too.
        if leadership.leader.is_none() {
            continue;
        }
        if leadership.is_leader && state.schema() >= Schema::V5 {
            let elapsed_ms = (now.1 - since.1).as_millis();
            let writes = endings(&state, |expires_at| {
                let left_ms = expires_at.unix_ms().checked_sub(since.0.unix_ms());
                left_ms.is_some_and(|left_ms| u128::from(left_ms) <= elapsed_ms + ROUNDING_MS)
            });
            if !writes.is_empty()
                && member.propose(Command::write_resources(writes), Actor::Leader).await.is_err()
            {
                continue;
            }
        }
        since = now;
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
