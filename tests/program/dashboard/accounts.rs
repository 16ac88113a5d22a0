//! The dashboard and `kengerctl` tell the same about a rollout, and only what is in effect.

use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use axum::routing::any;
use kenger_harness::{eventually_some, http_client};
use reqwest::Method;
use tokio::net::TcpListener;

use super::{Dashboard, Gateway};
use crate::support::{TOKEN, eventually};

/// A changed path blocks a rollout within a minute.
const BLOCK_PATIENCE: Duration = Duration::from_secs(200);

impl Dashboard {
    /// Starts and registers a node that responds with its version, and with `status` for `/form`.
    async fn serve(&self, ns: &str, version: &'static str, status: StatusCode) {
        let app = Router::new().route("/form", any(status)).fallback(version);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(axum::serve(listener, app).into_future());
        self.cluster.json(&format!("node register {ns} {address} -m version={version} --ttl 600")).await;
    }

    /// Waits until the page of a service and `rollout status` both have this text. Returns the status.
    async fn until_both_say(&self, ns: &str, text: &str) -> String {
        self.open(&format!("ns/{ns}")).await;
        self.browser.until("#rollouts", text).await;
        let status = self.cluster.ctl(&format!("rollout status {ns}")).await.1;
        assert!(status.contains(text), "{text}: {status}");
        status
    }

    async fn timeline(&self) -> String {
        let steps = "[...document.querySelectorAll('.timeline li')].map(step => step.querySelector('span')?.innerText).join()";
        self.browser.value(steps).await.as_str().unwrap().to_owned()
    }
}

impl Gateway {
    async fn request(&self, method: Method, path: &str) -> String {
        let request = http_client().build().unwrap().request(method, format!("http://{}{path}", self.http));
        let Ok(response) = request.header("host", "web.test").send().await else { return String::new() };
        response.text().await.unwrap()
    }
}

#[tokio::test]
async fn a_blocked_canary_without_visitors_has_no_share_and_is_promised_none() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let Dashboard { browser, cluster, .. } = &dashboard;
    cluster.json("route set web.test web --allow-http").await;
    cluster.json("policy set web --auto-rollout --steps 75,90,100").await;
    dashboard.serve("web", "v1", StatusCode::OK).await;
    let gateway = dashboard.start_gateway();
    eventually("v1 serves", async || gateway.request(Method::GET, "/").await == "v1").await;
    for _ in 0..5 {
        gateway.request(Method::POST, "/form").await;
    }

    dashboard.serve("web", "v2", StatusCode::FORBIDDEN).await;
    eventually_some("visitors are diverted", BLOCK_PATIENCE, async || {
        gateway.request(Method::GET, "/").await;
        gateway.request(Method::POST, "/form").await;
        let listed = cluster.json("rollout list web").await;
        (listed[0]["options"]["diverted"].is_array() && listed[0]["rollouts"][0]["state"] == "blocked")
            .then_some(())
    })
    .await;
    cluster.json("policy set web --no-retry --wait").await;
    for _ in 0..20 {
        assert_eq!(gateway.request(Method::GET, "/").await, "v1");
    }

    let status = dashboard.until_both_say("web", "blocked, step 1 of 3, visitors return to v1").await;
    assert!(status.lines().any(|line| line.split_whitespace().take(2).eq(["v2", "0%"])), "{status}");
    assert!(!cluster.ctl("rollout list").await.1.contains("75%"));
    browser.until("#rollouts table", "v2 has 0%").await;
    browser.until("#traffic", "75% planned").await;

    dashboard.open_dialog("ns/web", "Pause").await;
    browser.until("dialog", "No further step begins").await;
    dashboard.open_dialog("ns/web", "Next step").await;
    for text in
        ["it may not take effect", "ends without having passed", "does not accept the changed paths of web"]
    {
        browser.until("dialog", text).await;
    }
    browser.confirm("Begin the next step").await;
    let status = dashboard.until_both_say("web", "step 2 of 3").await;
    assert!(status.contains("steps: 75% blocked, 90% "), "{status}");
    assert!(dashboard.timeline().await.starts_with("blocked,"));
}

#[tokio::test]
async fn steps_that_were_skipped_have_not_passed_and_unmeasured_requests_are_unknown() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let cluster = &dashboard.cluster;
    dashboard.serve("web", "v1", StatusCode::OK).await;
    dashboard.serve("web", "v2", StatusCode::OK).await;
    cluster.json("rollout start web --from v1 --to v2 --manual --steps 5,25,50,100").await;
    dashboard.until_both_say("web", "step 1 of 4, v2 has 5%").await;
    let promoted = cluster.ctl("rollout promote web --full").await.1;
    assert!(promoted.contains("running, step 4 of 4, v2 has "), "{promoted}");
    assert!(promoted.contains("`rollout promote` completes it"), "{promoted}");

    let status = dashboard.until_both_say("web", "step 4 of 4").await;
    assert_eq!(dashboard.timeline().await, "promoted,skipped,skipped,rolling out");
    assert!(status.contains("steps: 5% promoted, 25% skipped, 50% skipped, 100% current"), "{status}");
    assert_eq!(status.matches("unknown").count(), 2, "{status}");
    assert_eq!(dashboard.browser.text("#rollouts td.n").await, "–");

    let nodes = cluster.json("node list web").await;
    let canary = nodes.as_array().unwrap().iter().find(|node| node["metadata"]["version"] == "v2").unwrap();
    cluster.json(&format!("node drain web 127.0.0.1:{}", canary["port"])).await;
    dashboard.until_both_say("web", "may not be in effect").await;
    dashboard.use_chinese().await;
    dashboard.browser.until("#rollouts", "流量比例可能未生效").await;
}

#[tokio::test]
async fn a_joint_release_names_the_service_that_it_waits_for_and_offers_its_paths_everywhere() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let Dashboard { browser, cluster, .. } = &dashboard;
    for (ns, version) in [("web", "v2"), ("web", "v3"), ("api", "v6")] {
        cluster.json(&format!("route set {ns}.test {ns} --allow-http")).await;
        dashboard.serve(ns, version, StatusCode::OK).await;
    }
    let _gateway = dashboard.start_gateway();
    eventually("the gateway reports", async || {
        cluster.json("gateway list").await[0]["uptime_seconds"].is_number()
    })
    .await;
    cluster.json("rollout start web=v3,api=v7 --from web=v2 --manual --check /form").await;
    dashboard.until_both_say("web", "waiting for v7 (api) to be ready").await;

    let token = dashboard.create_token("team", "--role read --ns web").await;
    let scoped =
        cluster.command("rollout status web -o json").env("KENGER_TOKEN", token).output().await.unwrap();
    let scoped = String::from_utf8(scoped.stdout).unwrap();
    assert!(scoped.contains("waiting for each new version") && !scoped.contains("v7"), "{scoped}");

    dashboard.serve("api", "v7", StatusCode::NOT_FOUND).await;
    eventually_some("a path of api has changed", BLOCK_PATIENCE, async || {
        cluster.json("rollout status api").await["changed_paths"].is_array().then_some(())
    })
    .await;
    dashboard.open_dialog("ns/web", "Accept changes of api").await;
    browser.until("dialog .command", "rollout accept api 'GET /form'").await;
    browser.confirm("Accept the changes").await;
    assert_eq!(cluster.json("rollout status api").await["options"]["accepted"][0], "GET /form");
}

#[tokio::test]
async fn the_traffic_of_a_directly_called_service_is_unknown() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let Dashboard { browser, cluster, .. } = &dashboard;
    cluster.json("route set web.test web --allow-http").await;
    for ns in ["web", "direct"] {
        dashboard.serve(ns, "v1", StatusCode::OK).await;
    }
    let _gateway = dashboard.start_gateway();

    dashboard.open("ns/web").await;
    browser.until("#tiles", "Requests/s\n0.0").await;
    dashboard.open("ns/direct").await;
    assert!(browser.text("#tiles").await.starts_with("Requests/s\nunknown"));
    browser.until("#graphs", "The traffic is unknown").await;
    let top = cluster.ctl("top web direct --count 1").await.1;
    let unknown: Vec<_> = top.lines().filter(|line| line.contains("unknown")).collect();
    assert!(matches!(unknown[..], [line] if line.starts_with("direct")), "{top}");

    // The gateway serves `web`, but its only client calls the nodes.
    let client = kenger_sdk::Client::builder().endpoints(cluster.endpoints()).token(TOKEN).build().unwrap();
    let view = client.discover("web".parse().unwrap()).unwrap();
    view.ready().await.unwrap();
    dashboard.open("ns/web").await;
    browser.until("#tiles", "Requests/s\nunknown").await;
}
