//! Follows a certificate through each of its states in an open dashboard.

use std::sync::Arc;

use kenger_harness::{Clocks, Settings};
use serde_json::json;

use super::ca_proxy::{CaProxy, NEW_ORDER};
use super::{Gateway, HOST, fails};
use crate::dashboard::Dashboard;
use crate::support::{Pebble, eventually, skip};

/// Shorter than a session.
const LIFETIME_SECONDS: i64 = 10 * 3_600;

/// Waits until the row of a host has this state in the color of this class, and this text.
async fn until_row(dashboard: &Dashboard, host: &str, class: &str, state: &str, text: &str) {
    let rows = "[...document.querySelectorAll('#certificates tbody tr')]\
                .map(row => [row.cells[0].innerText, row.cells[1].className, row.cells[1].innerText, row.innerText])";
    eventually(&format!("{host} is {state}: {text}"), async || {
        let rows: Vec<[String; 4]> = serde_json::from_value(dashboard.browser.value(rows).await).unwrap();
        rows.iter().any(|row| row[..3] == [&format!("acme:{host}"), class, state] && row[3].contains(text))
    })
    .await;
}

#[tokio::test]
async fn the_certificate_page_shows_each_acme_state() {
    let directory = tempfile::tempdir().unwrap();
    let clocks = match Clocks::new(directory.path(), 1).await {
        Ok(clocks) => Arc::new(clocks),
        Err(reason) => return skip("states of certificates", &reason),
    };
    let Some(pebble) = Pebble::start(json!({"certificateValidityPeriod": LIFETIME_SECONDS})).await else {
        return;
    };
    let settings = Settings { clocks: Some(Arc::clone(&clocks)), ..Settings::default() };
    let Some(dashboard) = Dashboard::start_with(settings).await else { return };
    let cluster = &dashboard.cluster;
    let ca = CaProxy::start(&pebble).await;

    dashboard.open("routes").await;
    dashboard.browser.until("#certificates", "kengerctl acme enable").await;
    cluster.json("ns add web").await;
    for host in [HOST, "*.shop.test", "old.test", "busy.test"] {
        cluster.json(&format!("route set {host} web")).await;
    }
    cluster.json(&pebble.enable_line(ca.address)).await;
    until_row(&dashboard, HOST, "held", "pending", "waiting for a gateway").await;
    until_row(&dashboard, "*.shop.test", "held", "ineligible", "wildcard").await;

    let mut gateway = Gateway::start(cluster, "edge", "--keys").await;
    pebble.point_at([gateway.http]);
    for host in [HOST, "old.test", "busy.test"] {
        // The first probe may have come before the gateway was reachable.
        cluster.json(&format!("cert renew {host} --wait")).await;
        until_row(&dashboard, host, "good", "valid", "in 9h").await;
    }
    cluster.json("route delete old.test").await;
    until_row(&dashboard, "old.test", "held", "unused", "no route needs it").await;

    ca.script().rate_limit = Some(NEW_ORDER);
    fails(cluster, "cert renew busy.test --wait", 1, "as scripted").await;
    until_row(&dashboard, "busy.test", "bad", "failing", "rateLimited: as scripted").await;

    // Without a gateway, a renewal cannot begin.
    gateway.stop().await;
    clocks.of(1).set_offset(LIFETIME_SECONDS * 9 / 10);
    until_row(&dashboard, HOST, "held", "renewing", "waiting for a gateway").await;

    cluster.json("acme disable").await;
    until_row(&dashboard, HOST, "bad", "expiring", "not renewed until").await;
    clocks.of(1).set_offset(LIFETIME_SECONDS * 11 / 10);
    until_row(&dashboard, HOST, "bad", "expired", "ago").await;
    dashboard.browser.until("#alerts", HOST).await;
}
