//! Starts `docker-compose.yml` and stops, disconnects and restarts containers. No acknowledged write may be lost, and the
//! gateway must answer every request.
//!
//! Needs a Docker engine and the image named by `KENGER_TEST_IMAGE`, which `cargo xtask test --all` builds.

#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a test ends where something is not as it must be"
)]

mod compose;
mod ledger;
mod lost_members;
mod secrets;
mod sidecar;
mod swap;
mod traffic;

use compose::{MEMBERS, Project};
use kenger_testkit::skip;
use ledger::Ledger;
use traffic::Traffic;

/// Names the image; set by `cargo xtask test --all`.
const IMAGE: &str = "KENGER_TEST_IMAGE";
const TOKEN: &str = "token-of-the-docker-test";
const PEER_SECRET: &str = "peer-secret-of-the-docker-test";
/// Nodes registered between two faults.
const NODES_PER_ROUND: u16 = 20;

// The Compose commands block this thread. The traffic needs another one, or its requests would time out meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn stopped_and_disconnected_containers_lose_no_write_and_no_request() {
    let Some(image) = image() else { return };
    let mut project = Project::new(&image, "faults");
    project.set_secrets(TOKEN, PEER_SECRET);
    project.up().await;
    // `kengerctl` is a link in the image.
    project.compose(&["exec", "-T", "member-1", "kengerctl", "cluster", "status"]);
    let mut ledger = Ledger::new(&project, TOKEN);
    let traffic = Traffic::start(project.gateway_url());
    ledger.write(NODES_PER_ROUND, &MEMBERS).await;

    // Stop the leader's container, and start it again.
    let leader = project.leader(TOKEN).await;
    project.compose(&["stop", &leader.service()]);
    ledger.write(NODES_PER_ROUND, &leader.others()).await;
    project.compose(&["start", &leader.service()]);
    project.wait_until_members_are_ready(&MEMBERS).await;
    ledger.check_on(&MEMBERS).await;

    // Disconnect a leader from the network, and connect it again.
    let leader = project.leader(TOKEN).await;
    project.disconnect(leader);
    ledger.write(NODES_PER_ROUND, &leader.others()).await;
    project.connect(leader);
    project.wait_until_members_are_ready(&MEMBERS).await;
    ledger.check_on(&MEMBERS).await;

    // Restart all members at once.
    project.compose(&["restart", "member-1", "member-2", "member-3"]);
    project.wait_until_members_are_ready(&MEMBERS).await;
    ledger.check_on(&MEMBERS).await;
    ledger.write(NODES_PER_ROUND, &MEMBERS).await;

    // The gateway must have answered every request so far, with both versions.
    traffic.stop_and_check().await;

    // Restart everything, including the gateway and the services.
    project.compose(&["restart"]);
    project.wait_until_all_is_well().await;
    ledger.check_on(&MEMBERS).await;
    project.check_nobody_is_root();
}

/// Returns the name of the image, or reports that the test is skipped.
fn image() -> Option<String> {
    let image = std::env::var(IMAGE).ok();
    if image.is_none() {
        skip(
            "docker: containers",
            "no image was built; `cargo xtask test --all` does where a Docker engine is running",
        );
    }
    image
}
