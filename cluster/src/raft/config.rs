//! Configures openraft, with the reason for each setting that is not its default.

use std::sync::Arc;
use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

use crate::config::{Compaction, Timing, millis};
use crate::error::StartError;

/// A follower installs a snapshot within this time.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(30);

/// Most entries in one message between members. `network` splits messages that are larger than a frame.
const PAYLOAD_MAX_ENTRIES: u64 = 512;

/// Most writes that are appended to the log at once.
const APPEND_BATCH_ENTRIES: u64 = 4_096;

/// Pauses of replication to a member that cannot be reached. Connections have their own, shorter pauses.
const REPLICATION_BACKOFF: &str = "50ms 100ms ..500ms";

/// # Errors
/// The timers contradict each other.
pub(crate) fn config(timing: &Timing, compaction: &Compaction) -> Result<Arc<Config>, StartError> {
    let election = Election::of(timing);
    let config = Config {
        cluster_name: "kenger".to_owned(),
        heartbeat_interval: millis(timing.heartbeat_interval),
        election_timeout_min: millis(election.timeout_min),
        election_timeout_max: millis(election.lease),
        // See `elect_only_if_named` in `raft/start.rs`.
        enable_elect: false,
        // A member that was cut off must not depose a working leader when it returns.
        enable_pre_vote: Some(true),
        // A restarted leader would ask for votes without a pre-vote, and so depose its successor.
        enable_leader_restore: Some(false),
        // A leader without a quorum sends nothing for this long, so that members which still hear
        // it can elect another leader. This is the longest silence before an election.
        quorum_loss_probe_interval: Some(2 * millis(election.lease)),
        install_snapshot_timeout: millis(SNAPSHOT_TIMEOUT),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(compaction.snapshot_after_entries),
        max_in_snapshot_log_to_keep: compaction.keep_entries,
        max_payload_entries: PAYLOAD_MAX_ENTRIES,
        max_append_entries: Some(APPEND_BATCH_ENTRIES),
        api_batch_capacity: Some(APPEND_BATCH_ENTRIES),
        // A member that has lost acknowledged entries, because an old copy of its directory was put back,
        // gets them again. Without this setting, each leader panics in a debug build, and has wrong progress
        // of the member in others.
        allow_log_reversion: Some(true),
        backoff: Some(REPLICATION_BACKOFF.to_owned()),
        ..Config::default()
    };
    config
        .validate()
        .map(Arc::new)
        .map_err(|error| StartError::Raft(format!("the timers do not fit: {error}")))
}

/// openraft's election timers. After the last heartbeat, a follower first waits for the *leader lease*,
/// during which it votes for no other member. After that it waits for a random time, and then asks for votes.
/// openraft's `election_timeout_max` is both the lease and the longest random time, so the longest silence
/// before an election is twice as long.
struct Election {
    lease: Duration,
    /// Shortest random time. A pre-vote round is restarted after it, so it should exceed a round trip.
    timeout_min: Duration,
}

impl Election {
    fn of(timing: &Timing) -> Self {
        let lease = timing.leader_lease();
        let timeout_min = timing.election_timeout_min.saturating_sub(lease).max(lease / 2);
        Self { lease, timeout_min }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::config;
    use crate::config::{Compaction, Timing};

    #[test]
    fn an_election_begins_within_the_configured_timeouts() {
        let timing = Timing::default();
        let config = config(&timing, &Compaction::default()).unwrap();
        let lease = config.election_timeout_max;
        assert!(u128::from(lease + config.election_timeout_min) >= timing.election_timeout_min.as_millis());
        assert_eq!(u128::from(2 * lease), timing.election_timeout_max.as_millis());
    }

    #[test]
    fn a_leader_trusts_its_quorum_for_no_longer_than_followers_refuse_to_vote() {
        for (min, max) in [(500, 1_000), (900, 1_000), (100, 5_000)] {
            let (election_timeout_min, election_timeout_max) =
                (Duration::from_millis(min), Duration::from_millis(max));
            let timing = Timing { election_timeout_min, election_timeout_max, ..Timing::default() };
            let votes_again = config(&timing, &Compaction::default()).unwrap().election_timeout_max;
            assert!(timing.quorum_trust().as_millis() <= u128::from(votes_again), "{min} to {max} ms");
        }
    }

    #[test]
    fn timers_that_contradict_each_other_are_refused() {
        let timing = Timing { heartbeat_interval: Duration::from_secs(2), ..Timing::default() };
        assert!(config(&timing, &Compaction::default()).is_err());
    }
}
