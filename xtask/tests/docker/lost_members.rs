//! Starts `docker-compose.yml` while members are broken, outdated or empty.

use crate::compose::{MAIN_FILE, MEMBERS, Project};
use crate::image;

// Members start faster with secrets that need no stretching.
const SECOND_SECRET: &str = "2222222222222222222222222222222222222222222222222222222222222222";
const THIRD_SECRET: &str = "3333333333333333333333333333333333333333333333333333333333333333";

/// Starts everything without a stored pin or a gateway cache, and compares the clients' pin with that of member 2.
async fn start_without(project: &Project, volumes: &[&str]) {
    project.compose(&["down", "--timeout=1"]);
    ["pin", "gateway"].iter().chain(volumes).for_each(|volume| project.remove_volume(volume));
    project.compose(&["up", "--detach", "--no-build"]);
    project.wait_until_the_demo_serves().await;

    let published = project.exec("gateway", "cd /etc/kenger; cat pin ca.pem");
    assert_eq!(published, project.exec("member-2", "cat pin ca.pem"));
}

#[tokio::test]
async fn any_two_members_are_enough_for_the_gateway_and_the_current_pin() {
    let Some(image) = image() else { return };
    let mut project = Project::new(&image, "lost");
    project.up().await;

    // The pin in member 1's volume is still accepted, but lacks the new CA.
    project.compose(&["stop", "member-1"]);
    project.exec("member-2", "kengerctl tls rotate --force");
    project.set_files(&[MAIN_FILE, "xtask/tests/docker/broken-member.yml"]);
    start_without(&project, &[]).await;
    assert_eq!(project.exec("gateway", "wc -l < /etc/kenger/pin"), "2");

    project.set_files(&[MAIN_FILE]);
    for id in [1, 3] {
        start_without(&project, &[&format!("member-{id}")]).await;
        project.exec("member-2", &format!("kengerctl member replace {id}"));
        project.wait_until_members_are_ready(&MEMBERS).await;
    }

    // Without a majority, the gateway starts from its cache. It needs no particular demo service.
    project.compose(&["kill"]);
    project.compose(&["up", "--detach", "--no-build", "member-2", "gateway", "demo-v1"]);
    project.wait_for(&project.gateway_url()).await;
}

#[tokio::test]
async fn the_previous_peer_secret_stays_until_the_new_one_unseals_the_ca() {
    let Some(image) = image() else { return };
    let mut project = Project::new(&image, "rotation");
    let has_previous = |project: &Project| project.exec("member-2", "ls /run/kenger").contains("previous");
    project.up().await;
    project.set_secrets("", SECOND_SECRET);
    project.up().await;
    assert!(!has_previous(&project));

    // The members still report the last rotation as finished, and know nothing of this one.
    project.set_secrets("", THIRD_SECRET);
    project.compose(&["run", "--rm", "-T", "secrets"]);
    project.compose(&["run", "--rm", "-T", "--no-deps", "pin"]);
    assert!(has_previous(&project));

    project.up().await;
    assert!(!has_previous(&project));
}
