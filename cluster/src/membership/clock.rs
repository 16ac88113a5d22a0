//! The cluster's time: the median of the members' wall clocks. Tokens and sessions expire by it, so that one wrong clock
//! neither revives nor ends them.
//!
//! Each member reads the others' clocks every second, and advances the readings by its monotonic clock. So a member that is
//! down or cut off still counts. If the number of clocks is even, the time of the previous round breaks the tie.
//!
//! After a start, the time is *settled* once all clocks are known, a majority agrees, or a member with a settled time responds.
//! Until then there may be two middle clocks. Lifetimes begin by the earlier one and end by the later one, so neither extends them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kenger_types::log::THROTTLED;
use kenger_types::problem::{Problem, Subject};
use kenger_types::{MemberId, reason, text};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use crate::leader::LeaderCall;
use crate::peer::{PeerAddress, Purpose, Request, Response};

const READ_INTERVAL: Duration = Duration::from_secs(1);
/// The same until the time is settled.
const UNSETTLED_READ_INTERVAL: Duration = Duration::from_millis(100);
/// A reading is wrong by at most half of its round trip, so later responses are ignored.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// A member uses its own clock while that is this close to the median, because it has no error of measurement.
const TOLERANCE_MS: u64 = 1_000;
/// A clock that differs more from the cluster's time causes a warning.
const SKEW_MAX_MS: u64 = 2_000;

pub(crate) struct ClusterClock {
    leader: LeaderCall,
    readings: watch::Sender<Readings>,
    /// Begins the next round early.
    wanted: Notify,
}

impl ClusterClock {
    pub(crate) fn new(leader: LeaderCall) -> Self {
        Self { leader, readings: watch::Sender::default(), wanted: Notify::new() }
    }

    /// Returns the cluster's time in milliseconds since 1970.
    pub(crate) fn unix_ms(&self) -> u64 {
        self.readings.borrow().median_ms(self.leader.env.unix_ms(), self.leader.env.now())
    }

    /// As [`Self::unix_ms`], but returns the earlier of two middle clocks.
    pub(crate) fn earliest_unix_ms(&self) -> u64 {
        self.readings.borrow().middle_ms(self.leader.env.unix_ms(), self.leader.env.now())[0]
    }

    /// Returns by how many milliseconds each known clock is ahead of the cluster's time, this member's included.
    pub(crate) fn skews_ms(&self) -> BTreeMap<MemberId, i64> {
        let own_ms = self.leader.env.unix_ms();
        let now = self.leader.env.now();
        let readings = self.readings.borrow();
        let median_ms = readings.median_ms(own_ms, now);

        let others = readings.others.iter().map(|(id, reading)| (*id, reading.unix_ms_at(now)));
        let clocks = others.chain([(self.leader.observer.id(), own_ms)]);
        clocks.map(|(id, clock_ms)| (id, clock_ms.wrapping_sub(median_ms).cast_signed())).collect()
    }

    /// Waits at most [`READ_TIMEOUT`] for the time to settle after a start. Returns false if no other clock could be read.
    /// A member that is cut off waits only for its first attempt.
    pub(crate) async fn learn(&self) -> bool {
        let mut readings = self.readings.subscribe();
        let is_done = |readings: &Readings| match readings.first_read_at {
            // A member that stays down must not delay every request.
            Some(at) => readings.previous.is_some() || self.leader.env.now() >= at + READ_TIMEOUT,
            None => readings.has_tried && self.leader.observer.leadership().leader.is_none(),
        };

        if !is_done(&readings.borrow()) && !self.decides_alone() {
            self.wanted.notify_one();
            let _ = timeout(READ_TIMEOUT, readings.wait_for(is_done)).await;
        }
        readings.borrow().first_read_at.is_some() || self.decides_alone()
    }

    /// The only voter must not depend on a member that has failed to join.
    fn decides_alone(&self) -> bool {
        let observer = &self.leader.observer;
        self.leader.observer.others().is_empty()
            || observer.metrics().membership_config.membership().voter_ids().eq([observer.id().0])
    }

    /// Returns a problem for each clock that causes a warning.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let problem = |(id, skew_ms): (MemberId, i64)| {
            let sign = if skew_ms > 0 { '+' } else { '-' };
            let offset = format!("{sign}{}", text::age(skew_ms.unsigned_abs().saturating_add(500) / 1_000));
            Problem::new(Subject::Member, id, reason::clock_skew(id.0, offset), reason::synchronize_clock())
        };
        self.skews_ms()
            .into_iter()
            .filter(|(_, skew_ms)| skew_warning(*skew_ms).is_some())
            .map(problem)
            .collect()
    }

    /// Responds to [`Request::Clock`].
    pub(crate) fn respond(&self) -> Response {
        // Otherwise two members that start together would adopt each other's clock.
        let is_agreed = self.readings.borrow().previous.is_some();
        Response::Clock { own_ms: self.leader.env.unix_ms(), cluster_ms: is_agreed.then(|| self.unix_ms()) }
    }

    /// Reads the other clocks as long as it is polled.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            let others = self.leader.observer.others();
            join_all(others.iter().map(|other| self.read(other, others.len() + 1))).await;
            self.end_round(&others);

            let skew_ms = self.skews_ms().remove(&self.leader.observer.id());
            if let Some(warning) = skew_ms.and_then(skew_warning) {
                tracing::warn!(target: THROTTLED, "{warning}");
            }

            let is_settled = others.is_empty() || self.readings.borrow().previous.is_some();
            let interval = if is_settled { READ_INTERVAL } else { UNSETTLED_READ_INTERVAL };
            let _ = timeout(interval, self.wanted.notified()).await;
        }
    }

    async fn read(&self, other: &PeerAddress, members: usize) {
        let LeaderCall { env, peers, .. } = &self.leader;
        let sent_at = env.now();
        let response = peers.call(other, Purpose::Client, &Request::Clock, READ_TIMEOUT).await;
        let round_trip = env.now() - sent_at;

        if let Ok(Response::Clock { own_ms, cluster_ms }) = response
            && round_trip <= READ_TIMEOUT
        {
            let at = sent_at + round_trip / 2;
            self.readings.send_modify(|readings| {
                readings.others.insert(other.member, Reading { unix_ms: own_ms, at });
                readings.previous = readings.previous.or(cluster_ms.map(|unix_ms| Reading { unix_ms, at }));
                readings.first_read_at.get_or_insert(at);
                readings.settle(members, env.unix_ms(), env.now());
            });
        }
    }

    fn end_round(&self, others: &[PeerAddress]) {
        let reading = Reading { unix_ms: self.unix_ms(), at: self.leader.env.now() };
        // The time of a single member prevails over that of the first one that joins.
        let leads = self.leader.observer.lead().is_some();

        self.readings.send_modify(|readings| {
            readings.has_tried |= !others.is_empty();
            readings.others.retain(|id, _| others.iter().any(|other| other.member == *id));
            let is_settled = readings.previous.is_some() && !readings.others.is_empty();
            if is_settled || (leads && self.leader.observer.others().is_empty()) {
                readings.previous = Some(reading);
            }
        });
    }
}

/// Returns the warning for a member whose clock is this far ahead, if that is too far.
pub(super) fn skew_warning(skew_ms: i64) -> Option<String> {
    let difference_ms = skew_ms.unsigned_abs();
    (difference_ms > SKEW_MAX_MS).then(|| {
        let difference = text::age(difference_ms.saturating_add(500) / 1_000);
        let direction = if skew_ms > 0 { "ahead of" } else { "behind" };
        format!("the clock is {difference} {direction} the cluster's time. Synchronize it with NTP")
    })
}

/// What a wall clock showed at an instant.
#[derive(Clone, Copy)]
struct Reading {
    unix_ms: u64,
    at: Instant,
}

impl Reading {
    fn unix_ms_at(self, now: Instant) -> u64 {
        let elapsed = now.saturating_duration_since(self.at);
        self.unix_ms.saturating_add(u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX))
    }
}

#[derive(Default)]
struct Readings {
    /// The last reading of each other member.
    others: BTreeMap<MemberId, Reading>,
    /// The cluster's time after the previous round. `None` until it is settled.
    previous: Option<Reading>,
    first_read_at: Option<Instant>,
    /// A round with other members has ended.
    has_tried: bool,
}

impl Readings {
    fn clocks_ms(&self, own_ms: u64, now: Instant) -> impl Iterator<Item = u64> {
        self.others.values().map(move |reading| reading.unix_ms_at(now)).chain([own_ms])
    }

    /// Settles the time if the missing clocks cannot change it.
    fn settle(&mut self, members: usize, own_ms: u64, now: Instant) {
        let unix_ms = self.median_ms(own_ms, now);
        let agreeing =
            self.clocks_ms(own_ms, now).filter(|clock_ms| clock_ms.abs_diff(unix_ms) <= TOLERANCE_MS).count();
        if agreeing > members / 2 || self.others.len() + 1 >= members {
            self.previous.get_or_insert(Reading { unix_ms, at: now });
        }
    }

    /// Of two middle clocks, the later one revives nothing.
    fn median_ms(&self, own_ms: u64, now: Instant) -> u64 {
        self.middle_ms(own_ms, now)[1]
    }

    /// Returns the earlier and the later middle clock, which are the same once the time is settled.
    fn middle_ms(&self, own_ms: u64, now: Instant) -> [u64; 2] {
        let mut clocks: Vec<_> = self.clocks_ms(own_ms, now).collect();
        if clocks.len().is_multiple_of(2) {
            clocks.extend(self.previous.map(|reading| reading.unix_ms_at(now)));
        }
        clocks.sort_unstable();

        let middle = [clocks[(clocks.len() - 1) / 2], clocks[clocks.len() / 2]];
        middle.map(|clock_ms| if clock_ms.abs_diff(own_ms) <= TOLERANCE_MS { own_ms } else { clock_ms })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 86_400_000;

    #[test]
    fn one_wrong_clock_never_decides_unless_it_is_the_only_one() {
        let at = Instant::now();
        let reading = |day: u64| Reading { unix_ms: day * DAY_MS, at };
        for (own, others, previous, expected) in [
            (9, &[][..], 5, 9),
            (9, &[5], 5, 5),
            (1, &[5], 5, 5),
            (5, &[9], 5, 5),
            (5, &[1], 5, 5),
            // Both clocks were corrected.
            (9, &[9], 5, 9),
            (1, &[5, 5], 1, 5),
            (5, &[9, 5], 9, 5),
            (9, &[5, 5, 5], 9, 5),
            (9, &[1, 5, 5, 5], 5, 5),
        ] {
            let readings = Readings {
                others: (1..).map(MemberId).zip(others.iter().copied().map(reading)).collect(),
                previous: Some(reading(previous)),
                ..Readings::default()
            };
            // The readings are a day old.
            let median_ms = readings.median_ms((own + 1) * DAY_MS, at + Duration::from_millis(DAY_MS));
            assert_eq!(median_ms, (expected + 1) * DAY_MS, "{own} with {others:?} after {previous}");
        }
    }
}
