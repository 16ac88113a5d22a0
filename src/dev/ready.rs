//! Waits for a stage of the start, with the same requests that any client can send.

use std::path::Path;
use std::time::Duration;

use kenger_sdk::{Client, NodeQuery};
use kenger_types::{MemberId, NodeStatus};

use super::components::Stage;
use super::healthcheck::is_healthy;
use super::layout::{MEMBERS, NAMESPACE, Ports, SERVICES, TOKEN};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// Waits until the components of the stage are ready, without a time limit.
pub(super) async fn wait(stage: Stage, ports: Ports, pin_file: &Path) {
    while !is_ready(stage, ports, pin_file).await {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the leader, if a member knows it.
pub(super) async fn leader(ports: Ports, pin_file: &Path) -> Option<MemberId> {
    client(ports, pin_file, 1..=MEMBERS)?.cluster_status().await.ok()?.data.leader_id
}

async fn is_ready(stage: Stage, ports: Ports, pin_file: &Path) -> bool {
    match stage {
        Stage::Members => members_are_ready(ports, pin_file).await,
        Stage::Services => services_are_registered(ports, pin_file).await.unwrap_or(false),
        Stage::Gateway => is_healthy(&format!("http://{}/", ports.gateway())).await,
    }
}

async fn members_are_ready(ports: Ports, pin_file: &Path) -> bool {
    for id in 1..=MEMBERS {
        let Some(client) = client(ports, pin_file, [id]) else { return false };
        if client.readyz(client.preferred()).await.is_err() {
            return false;
        }
    }
    true
}

/// Returns true if the registry lists every service as online, and each service reports that it has registered.
/// The list alone is not enough: a reused directory has the nodes of the last run.
async fn services_are_registered(ports: Ports, pin_file: &Path) -> Option<bool> {
    for index in (0..).take(SERVICES.len()) {
        if !is_healthy(&format!("http://{}/ready", ports.service(index))).await {
            return Some(false);
        }
    }
    let query = NodeQuery { ns: Some(NAMESPACE.parse().ok()?), ..NodeQuery::default() };
    let nodes = client(ports, pin_file, 1..=MEMBERS)?.nodes(&query).await.ok()?.data;
    let online =
        |port: u16| nodes.iter().any(|node| node.port.get() == port && node.status == NodeStatus::Online);
    Some((0..).take(SERVICES.len()).all(|index| online(ports.service(index).port())))
}

/// Returns `None` until the pin file exists.
fn client(ports: Ports, pin_file: &Path, members: impl IntoIterator<Item = u16>) -> Option<Client> {
    let endpoints = members.into_iter().map(|id| ports.api(id).to_string());
    let builder = Client::builder().endpoints(endpoints).token(TOKEN).attempt_timeout(ATTEMPT_TIMEOUT);
    builder.pin_file(pin_file).timeout(ATTEMPT_TIMEOUT).build().ok()
}
