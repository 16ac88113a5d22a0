//! A version that fails harms no GET request, and a good one gets its share in each step.

use std::time::Duration;

use jepsen_tests::releases::rollbacks::{self, Release, Setup};
use jepsen_tests::releases::steps::{self, Report};
use kenger_types::rollout::RolloutState;

const LIMIT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn a_version_that_fails_every_request_is_rolled_back_and_no_client_notices() {
    let setup = Setup::new(&["--steps=5,100"], LIMIT);
    let release = Release { rate: 100, failing: 100 };
    for outcome in rollbacks::measure(&setup, &[release; 3], |_, _| ()).await.unwrap() {
        assert_eq!(
            (outcome.rollout.state, outcome.failed_requests),
            (RolloutState::RolledBack, 0),
            "{outcome:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_good_version_gets_its_share_in_each_step_and_no_request_fails() {
    let Report { steps, requests, failed, .. } = steps::measure(10, 4).await.unwrap();
    assert_eq!((steps.len(), failed), (6, 0), "{steps:?}, {requests} requests");
    // By chance, one of two million steps is so far off.
    assert!(steps.iter().all(|step| step.requests > 100 && step.deviation().abs() < 5.0), "{steps:?}");
}
