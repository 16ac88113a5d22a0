//! Tests `kenger run --sidecar` with a server whose container hangs, disappears and returns at another address.

use std::time::Duration;

use kenger_testkit::Poller;
use serde_json::Value;

use crate::compose::{MAIN_FILE, MEMBERS, Project};
use crate::image;

/// Returns `None` if the member responds with an error, as it does during an election.
async fn nodes(project: &Project) -> Option<Vec<Value>> {
    let url = format!("{}/api/upstream/node/list?ns=demo", project.member_url(MEMBERS[0]));
    let response = project.client().get(url).bearer_auth("change-me").send().await.unwrap();
    response.json::<Value>().await.unwrap()["data"].as_array().cloned()
}

async fn wait_until_node_is(project: &Project, status: &str) {
    let has_status = async || nodes(project).await.iter().flatten().any(|node| node["status"] == status);
    Poller::new(Duration::from_secs(90)).every_ms(200).until(status, has_status).await;
}

#[tokio::test]
async fn a_node_is_online_only_while_its_container_serves() {
    let Some(image) = image() else { return };
    let mut project = Project::new(&image, "sidecar");
    project.set_files(&[MAIN_FILE, "xtask/tests/docker/sidecar.yml"]);
    let page = format!("{}GPL-3", project.gateway_url());
    project.compose(&["up", "--detach", "--no-build", "member-1", "member-2", "member-3", "gateway"]);
    project.compose(&["up", "--detach", "sidecar"]);
    project.wait_for(&page).await;

    project.compose(&["pause", "web"]);
    wait_until_node_is(&project, "offline").await;
    project.compose(&["unpause", "web"]);
    wait_until_node_is(&project, "online").await;

    let address = project.exec("web", "hostname -i");
    project.compose(&["rm", "--stop", "--force", "web"]);
    project.compose(&["up", "--detach", "squatter"]);
    project.compose(&["up", "--detach", "web"]);
    assert_ne!(project.exec("web", "hostname -i"), address);
    project.wait_for(&page).await;

    // Only a sidecar that looks the name up again sees this recovery.
    project.compose(&["stop", "web"]);
    wait_until_node_is(&project, "offline").await;
    project.compose(&["start", "web"]);
    wait_until_node_is(&project, "online").await;

    project.compose(&["stop", "web", "sidecar"]);
    assert_eq!(nodes(&project).await, Some(Vec::new()));
}
