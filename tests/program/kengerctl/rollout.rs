//! Rollouts with a real cluster, gateways and services, under load.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use axum::Router;
use axum::http::HeaderMap;
use axum::routing::get;
use kenger_harness::http_client;

use super::registry::gateway;
use super::split::service;
use crate::support::{Cluster, eventually};

/// Sends about 100 requests a second until it is dropped.
struct Load {
    stop: Arc<AtomicBool>,
    failed: Arc<AtomicU32>,
}

impl Load {
    fn start(url: &str) -> Self {
        let (stop, failed) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU32::new(0)));
        let (client, url) = (http_client().build().unwrap(), url.to_owned());
        let (stopped, counter) = (Arc::clone(&stop), Arc::clone(&failed));
        tokio::spawn(async move {
            let mut ticks = tokio::time::interval(Duration::from_millis(10));
            while !stopped.load(Ordering::Relaxed) {
                ticks.tick().await;
                let (request, counter) = (client.get(&url), Arc::clone(&counter));
                tokio::spawn(async move {
                    if request.send().await.is_ok_and(|response| response.status() != 200) {
                        counter.fetch_add(1, Ordering::Relaxed);
                    }
                });
            }
        });
        Self { stop, failed }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

#[tokio::test]
async fn a_good_version_gets_everything_and_a_bad_one_is_rolled_back() {
    let cluster = Cluster::start(1).await;
    let (code, _, err) = cluster.ctl("rollout start web --to v2").await;
    assert_eq!((code, err.contains("there is no namespace")), (66, true), "{err}");
    let v1 = service("v1", 200).await;
    cluster.json(&format!("node register web {v1} -m version=v1 --ttl 600")).await;
    let (_gateway, url) = gateway(&cluster, "web", "cache").await;
    // It listens before it knows the nodes.
    eventually("the gateway serves", async || {
        http_client().build().unwrap().get(&url).send().await.is_ok_and(|response| response.status() == 200)
    })
    .await;
    let load = Load::start(&url);

    let start = "rollout start web --to v2 --steps 50,100 --step-time 2s --bake-time 2s --quiet-ok";
    let (code, out, err) = cluster.ctl(start).await;
    assert_eq!((code, out.contains("to follow it: kengerctl rollout wait web")), (0, true), "{out}{err}");
    let gateways = cluster.json("gateway list").await;
    assert!(gateways[0]["requests_per_minute"].is_object(), "{gateways}");
    assert_eq!(cluster.ctl("split set web v1").await.0, 73, "the rollout decides about the split");
    eventually("the status has the leader's verdict", async || {
        cluster.ctl("rollout status web").await.1.contains("verdict: no node of v2 is online")
    })
    .await;
    let v2 = service("v2", 200).await;
    cluster.json(&format!("node register web {v2} -m version=v2 --ttl 600")).await;
    let (code, out, err) = cluster.ctl("rollout wait web").await;
    assert_eq!((code, out.contains("done, v2 has replaced v1")), (0, true), "{out}{err}");
    assert_eq!(load.failed.load(Ordering::Relaxed), 0);

    let v3 = service("v3", 500).await;
    cluster.json(&format!("node register web {v3} -m version=v3 --ttl 600")).await;
    let (code, out, err) =
        cluster.ctl("rollout start web --to v3 --steps 10,100 --from v2 --no-retry --wait").await;
    assert_eq!((code, out.contains("returned 500"), err.contains("--again")), (76, true, true), "{out}{err}");
    let status = cluster.json("rollout status web").await;
    assert!(status["verdict"].as_str().unwrap().contains("returned 500"), "{status}");
    assert_eq!(status["options"]["no_retry"], true);

    // One request of ten for at most ten seconds.
    let failed = load.failed.load(Ordering::Relaxed);
    assert!((4..=100).contains(&failed), "{failed} requests failed");

    let status = cluster.ctl("rollout status web").await.1;
    assert!(status.contains("rolled back to v2"), "{status}");
    assert_eq!(cluster.ctl("rollout start web --to v3 --from v2").await.0, 73, "only with --again");
    assert_eq!(cluster.ctl("rollout list").await.1.lines().count(), 3);
}

/// Starts a service that responds with its version and the response of another service, whatever its status is. As a tracing
/// library would, it passes the header `baggage` on.
async fn caller(version: &'static str, url: String) -> SocketAddr {
    let client = http_client().build().unwrap();
    let respond = async move |headers: HeaderMap| {
        let baggage = headers.get("baggage").map(|value| ("baggage", value));
        let request =
            baggage.into_iter().fold(client.get(url), |request, (name, value)| request.header(name, value));
        let answer = request.send().await.unwrap().text().await.unwrap();
        format!("{version} {answer}")
    };
    let router = Router::new().route("/api/status", get(async || "")).route("/", get(respond));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, router).await });
    address
}

#[tokio::test]
async fn services_are_released_and_rolled_back_together() {
    let cluster = Cluster::start(1).await;
    let node = async |ns: &str, version: &str, address: SocketAddr| {
        cluster.json(&format!("node register {ns} {address} -m version={version} --ttl 600")).await;
    };
    node("orders", "v6", service("v6", 200).await).await;
    let (_orders, orders) = gateway(&cluster, "orders", "orders").await;
    node("web", "v1", caller("v1", orders.clone()).await).await;
    let (_web, web) = gateway(&cluster, "web", "web").await;
    let answers = async || {
        let mut answers = BTreeSet::new();
        for _ in 0..200 {
            answers
                .insert(http_client().build().unwrap().get(&web).send().await.unwrap().text().await.unwrap());
        }
        answers
    };
    let only = |answer: &str| BTreeSet::from([answer.to_owned()]);
    eventually("the gateways serve", async || answers().await == only("v1 v6")).await;

    let (code, out, err) = cluster.ctl("rollout start web=v2,orders=v7 --steps 30,100 --step-time 1h").await;
    assert_eq!((code, out.contains("orders: v6 to v7")), (0, true), "{out}{err}");
    node("web", "v2", caller("v2", orders.clone()).await).await;
    assert_eq!(answers().await, only("v1 v6"), "orders has no node of its new version yet");
    node("orders", "v7", service("v7", 200).await).await;
    eventually("both have the new version", async || answers().await.contains("v2 v7")).await;
    assert_eq!(answers().await, BTreeSet::from(["v1 v6".to_owned(), "v2 v7".to_owned()]));

    // Another rollout, in which the new version of one service fails.
    assert_eq!(cluster.ctl("rollout abort orders").await.0, 0);
    eventually("both have the old version again", async || answers().await == only("v1 v6")).await;
    node("orders", "v8", service("v8", 500).await).await;
    let load = Load::start(&web);
    let start = "rollout start web=v2,orders=v8 --from web=v1,orders=v6 --steps 50,100 --again --wait";
    let (code, out, err) = cluster.ctl(start).await;
    assert_eq!((code, out.contains("returned 500")), (76, true), "{out}{err}");
    assert!(err.contains("--again"), "{err}");
    drop(load);
    // `--wait` ends when the registry has the outcome. When a later change is in effect, the rollback is too.
    for ns in ["web", "orders"] {
        cluster.json(&format!("ns update {ns} --description rolled-back --wait")).await;
    }
    assert_eq!(answers().await, only("v1 v6"));
    let (_, out, _) = cluster.ctl("rollout status orders").await;
    assert!(out.contains("web: v1 to v2") && out.contains("the old versions: orders: "), "{out}");
    let (code, _, err) = cluster.ctl("rollout start web,orders=v8").await;
    assert_eq!((code, err.contains("name one new version of web")), (64, true), "{err}");
}
