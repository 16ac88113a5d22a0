//! Remembers the recent crashes of each application, and recognizes crash loops.

use kenger_state::State;
use kenger_types::resource::{Descriptor, Kind, Quota, Scope, Visibility};
use kenger_types::{NamespaceName, ServiceVersion, Timestamp};
use serde::{Deserialize, Serialize};

/// This many crashes of one program within [`WINDOW_MS`] are a loop.
const LOOP_CRASHES: usize = 3;
const WINDOW_MS: u64 = 600_000;
/// A fast loop ends after this time without a crash, as when a database has finished starting.
const QUIET_MIN_MS: u64 = 45_000;
/// A known loop is written at most this often.
const WRITE_INTERVAL_MS: u64 = 10_000;
/// Enough for a loop of each worker of a version.
const CRASHES_MAX: usize = 128;

#[derive(Debug, Serialize, Deserialize)]
pub struct Crash {
    pub version: ServiceVersion,
    pub worker: Option<String>,
    pub at: Timestamp,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct RecentCrashes {
    /// The latest first.
    crashes: Vec<Crash>,
}

impl Kind for RecentCrashes {
    const NAME: &str = "recent-crashes";
    const DESCRIPTOR: Descriptor =
        Descriptor::new(Scope::Namespace, Visibility::Internal, Quota { count: 10_000, bytes: 64 << 20 });
}

impl RecentCrashes {
    pub fn of(state: &State, ns: &NamespaceName) -> Self {
        state.resource(ns.as_str()).map(|stored| stored.value).unwrap_or_default()
    }

    /// A version that is deployed again starts afresh.
    #[must_use]
    pub fn without(mut self, version: &ServiceVersion) -> Self {
        self.crashes.retain(|crash| crash.version != *version);
        self
    }

    /// Returns false if the crash need not be stored.
    pub fn add(&mut self, crash: Crash) -> bool {
        let is_known = self.ages_ms(&crash, crash.at).is_some_and(|[last, ..]| last < WRITE_INTERVAL_MS);
        self.crashes.retain(|other| other.at.unix_ms().abs_diff(crash.at.unix_ms()) < WINDOW_MS);
        self.crashes.insert(0, crash);
        self.crashes.truncate(CRASHES_MAX);
        !is_known
    }

    /// Returns the crashes of the programs that are in a loop, the latest first.
    pub fn loops(&self, now: Timestamp) -> impl Iterator<Item = &Crash> {
        self.crashes.iter().filter(move |crash| self.is_loop(crash, now))
    }

    pub(super) fn has_server_crashed(&self, version: &ServiceVersion, since: Timestamp) -> bool {
        self.crashes
            .iter()
            .any(|crash| crash.version == *version && crash.worker.is_none() && crash.at >= since)
    }

    /// Returns the ages of the last crashes of the same program, if there are enough for a loop.
    fn ages_ms(&self, crash: &Crash, now: Timestamp) -> Option<[u64; LOOP_CRASHES]> {
        let same = self
            .crashes
            .iter()
            .filter(|other| other.version == crash.version && other.worker == crash.worker);
        Vec::from_iter(same.map(|other| other.at.unix_ms().abs_diff(now.unix_ms()))).first_chunk().copied()
    }

    /// A loop lasts until the program has run for twice the time that those crashes took.
    fn is_loop(&self, crash: &Crash, now: Timestamp) -> bool {
        self.ages_ms(crash, now)
            .is_some_and(|[last, .., first]| last < QUIET_MIN_MS.max(2 * first.abs_diff(last)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_frequent_crashes_of_one_program_are_a_loop() {
        for (crashes, expected) in [
            ([("a", 0), ("a", 25), ("a", 50)], true),
            ([("a", 0), ("b", 25), ("a", 50)], false),
            ([("a", 0), ("a", 400), ("a", 800)], false),
        ] {
            let mut recent = RecentCrashes::default();
            for (worker, seconds) in crashes {
                let at = Timestamp::from_unix_ms(seconds * 1_000);
                assert!(recent.add(Crash {
                    version: ServiceVersion::none(),
                    worker: Some(worker.to_owned()),
                    at
                }));
            }

            let last = &recent.crashes[0];
            assert_eq!(recent.is_loop(last, last.at), expected, "{crashes:?}");
            assert!(!recent.is_loop(last, Timestamp::from_unix_ms(last.at.unix_ms() + 100_000)));
        }
    }
}
