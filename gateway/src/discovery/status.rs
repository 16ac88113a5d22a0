//! The state of the gateway's connection to the registry, for the admin API and the metrics.

use std::collections::BTreeSet;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::counters::{Counter, Latency};

/// Most errors of one outage that are remembered as logged.
const LOGGED_ERRORS_MAX: usize = 32;

/// Records the state of the feed and the cache. Each counter is written by one task, as [`Counter`] requires.
#[derive(Debug, Default)]
pub(crate) struct FeedStatus {
    state: Mutex<State>,
    /// Notified when the registry wants a report at once.
    pub(crate) report_wanted: Notify,
    pub(crate) snapshots: Counter,
    pub(crate) changes: Counter,
    /// Events without a change. Each confirms that all changes up to a revision have been sent.
    pub(crate) bookmarks: Counter,
    pub(crate) disconnects: Counter,
    /// Connections to members of another cluster. Their events were ignored.
    pub(crate) foreign_clusters: Counter,
    /// Events that did not fit the known state, so that a new snapshot was requested.
    pub(crate) rejected: Counter,
    /// From the arrival of an event to the new tables.
    pub(crate) event_to_table: Latency,
    pub(crate) cache_writes: Counter,
    pub(crate) cache_write_errors: Counter,
}

#[derive(Debug, Default)]
struct State {
    /// The member that the gateway is connected to.
    member: Option<String>,
    is_leader: bool,
    /// The time of the last event, or of loading the cache, and the age of the information at that time.
    updated: Option<(Instant, Duration)>,
    from_cache: bool,
    last_error: Option<String>,
    /// The error of the last connection to a member of another cluster. It says what the operator can do.
    foreign_cluster_error: Option<String>,
    /// Since the last connection, a member has rejected the request for the feed, or was one of another cluster.
    was_turned_away: bool,
    /// The errors since the last connection.
    logged_errors: BTreeSet<String>,
    /// The time at which the registry last took a report.
    report_taken: Option<Instant>,
}

/// A copy of the current state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FeedReport {
    /// The member that the gateway is connected to.
    pub(crate) member: Option<String>,
    pub(crate) is_leader: bool,
    /// The age of the known state of the registry; `None` if nothing is known.
    pub(crate) age: Option<Duration>,
    /// The state comes from the cache: the gateway has received no event since its start.
    pub(crate) from_cache: bool,
    pub(crate) last_error: Option<String>,
}

impl FeedReport {
    /// Returns whether the known state may be out of date, because the gateway is not connected to a member.
    pub(crate) fn is_stale(&self) -> bool {
        self.member.is_none()
    }
}

impl FeedStatus {
    /// Records that a cache of this age was loaded.
    pub(crate) fn set_cache_loaded(&self, age: Duration) {
        let mut state = self.lock();
        state.updated = Some((Instant::now(), age));
        state.from_cache = true;
    }

    pub(crate) fn set_connected(&self, member: String, is_leader: bool) {
        let mut state = self.lock();
        (state.member, state.is_leader, state.last_error) = (Some(member), is_leader, None);
        state.foreign_cluster_error = None;
        state.was_turned_away = false;
        state.logged_errors.clear();
    }

    /// Records whether the connected member is the leader.
    pub(crate) fn set_from_leader(&self, is_leader: bool) {
        self.lock().is_leader = is_leader;
    }

    /// Records that an event has arrived.
    pub(crate) fn set_updated(&self) {
        let mut state = self.lock();
        state.updated = Some((Instant::now(), Duration::ZERO));
        state.from_cache = false;
    }

    /// Records that a connection has ended or an attempt has failed. Returns whether to log the error: while
    /// the registry is down, the same errors repeat with each attempt.
    pub(crate) fn set_disconnected(&self, error: String) -> bool {
        self.disconnects.increment();
        let mut state = self.lock();
        (state.member, state.is_leader, state.last_error) = (None, false, Some(error.clone()));
        state.logged_errors.len() < LOGGED_ERRORS_MAX && state.logged_errors.insert(error)
    }

    /// As [`FeedStatus::set_disconnected`], for a member of another cluster.
    pub(crate) fn set_foreign_cluster(&self, error: String) -> bool {
        self.foreign_clusters.increment();
        self.lock().foreign_cluster_error = Some(error.clone());
        self.set_disconnected(error)
    }

    pub(crate) fn set_turned_away(&self) {
        self.lock().was_turned_away = true;
    }

    /// Returns whether waiting for the feed is likely to be in vain.
    pub(crate) fn was_turned_away(&self) -> bool {
        self.lock().was_turned_away
    }

    /// Records that the registry has taken a report.
    pub(crate) fn set_report_taken(&self) {
        self.lock().report_taken = Some(Instant::now());
    }

    /// Returns whether the registry has taken no report for this time.
    pub(crate) fn is_alone_for(&self, time: Duration) -> bool {
        self.lock().report_taken.is_none_or(|taken| taken.elapsed() >= time)
    }

    pub(crate) fn report(&self) -> FeedReport {
        let state = self.lock();
        FeedReport {
            member: state.member.clone(),
            is_leader: state.is_leader,
            age: state.updated.map(|(at, age)| at.elapsed() + age),
            from_cache: state.from_cache,
            // If a member belongs to another cluster, the operator must act. Later errors must not hide that.
            last_error: state.foreign_cluster_error.clone().or_else(|| state.last_error.clone()),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_error_is_logged_once_in_an_outage() {
        let status = FeedStatus::default();
        let refused = |member: u32| format!("http://192.0.2.{member}:5000: connection refused");
        assert!(status.set_disconnected(refused(1)));
        assert!(status.set_disconnected(refused(2)), "another member");
        assert!(!status.set_disconnected(refused(1)));
        status.set_connected("http://192.0.2.1:5000".to_owned(), true);
        assert!(status.set_disconnected(refused(1)), "another outage");
        let logged = (0..1_000).filter(|member| status.set_disconnected(refused(*member))).count();
        assert!(logged < LOGGED_ERRORS_MAX, "the number of remembered errors is limited");
        assert_eq!(status.report().last_error, Some(refused(999)), "the last error is reported anyway");
    }
}
