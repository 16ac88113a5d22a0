//! A release requests only what an operator has named, and suggests what to name.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Redirect};
use tokio::net::TcpListener;

use super::{HOST, Site, eventually, free_address, http_client};

const PAGE: &str = "<script src='/app.js'></script><a href='/vote/3'></a><a href='/preise'></a>";
const SUGGESTED: &str = "policy set shop --check / --check /posts/7 --check /preise";

/// The URLs that were requested by anyone but a visitor.
type Log = Arc<Mutex<BTreeSet<String>>>;

impl Site {
    /// Every page looks like a public document, and needs the client's address.
    async fn serve_blog(&self, version: &str, broken: &'static str, log: &Log) {
        let log = Arc::clone(log);
        let app = Router::new().fallback(async move |request: Request| {
            if !request.headers().contains_key("visitor") {
                log.lock().unwrap().insert(request.uri().to_string());
            }
            match request.uri().path() {
                "/api/status" | "/app.js" => "0".into_response(),
                path if path == broken || !request.headers().contains_key("x-forwarded-for") => {
                    StatusCode::INTERNAL_SERVER_ERROR.into_response()
                }
                "/" => Redirect::to("/home").into_response(),
                _ => ([("cache-control", "max-age=60"), ("etag", "\"1\"")], Html(PAGE)).into_response(),
            }
        });
        let address = free_address();
        tokio::spawn(axum::serve(TcpListener::bind(address).await.unwrap(), app).into_future());
        self.cluster.json(&format!("node register shop {address} -m version={version} --ttl 600")).await;
    }

    /// The visitor 9 is logged in.
    async fn visit(&self, visitor: u8, request: &str) -> bool {
        let (method, path) = request.split_once(' ').unwrap();
        let client = http_client().local_address(IpAddr::from([127, 0, 0, visitor])).build().unwrap();
        let request = client.request(method.parse().unwrap(), format!("http://{}{path}", self.address));
        let request = request.header("host", HOST).header("visitor", "1");
        let request = if visitor == 9 { request.header("cookie", "session=1") } else { request };
        request.send().await.is_ok_and(|response| response.status() == 200)
    }

    /// Returns the exit code and both outputs of `rollout wait`.
    async fn release_blog(&self, version: &str, broken: &'static str, log: &Log) -> (i32, String, String) {
        self.serve_blog(version, broken, log).await;
        eventually("the rollout starts", async || self.namespace().await["rollout"]["to"] == version).await;
        self.cluster.ctl("rollout wait shop").await
    }
}

#[tokio::test]
async fn a_default_release_requests_nothing_unnamed_and_its_suggestion_stops_a_broken_one() {
    let site = Site::start().await;
    let log = Log::default();
    site.cluster.json("policy set shop --steps 100 --bake-time 3s").await;
    site.serve_blog("v1", "", &log).await;
    eventually("v1 serves", async || site.visit(1, "GET /preise").await).await;
    for visitor in 1..=4 {
        for request in ["GET /posts/7", "GET /vote/3", "GET /cron/run", "GET /unsubscribe?id=4"] {
            assert!(site.visit(visitor, request).await);
        }
    }
    for (visitor, request) in [
        (1, "GET /preise"),
        (9, "GET /patients/some-name/some-test"),
        (9, "POST /patients/some-name"),
        (9, "POST /checkout"),
        (1, "POST /reset/qwhxkzjv"),
    ] {
        assert!(site.visit(visitor, request).await);
    }

    let (code, out, err) = site.release_blog("v2", "", &log).await;
    assert_eq!(code, 0, "{out}{err}");
    assert_eq!(Vec::from_iter(log.lock().unwrap().clone()), ["/", "/api/status", "/app.js", "/home"]);
    assert!(err.contains("  kenger ctl policy set shop --check / --check /posts/7"), "{err}");
    for part in ["POST /checkout, POST /patients/{", "no named paths", &format!("`kengerctl {SUGGESTED}`")] {
        assert!(out.contains(part), "{part}: {out}");
    }

    let logs = ["member-1.log", "gateway.log"]
        .map(|name| std::fs::read_to_string(site.cluster.directory().join(name)).unwrap());
    let shown = [out, err, logs.concat(), site.cluster.json("rollout list").await.to_string()].concat();
    assert!(!shown.contains("some-") && !shown.contains("qwhx"), "{shown}");

    site.cluster.json(SUGGESTED).await;
    let (code, out, _) = site.release_blog("v3", "/posts/7", &log).await;
    assert!(code == 76 && out.contains("GET /posts/7"), "{out}");
}

#[tokio::test]
async fn a_manual_rollout_suggests_checks_and_does_what_its_help_says() {
    let site = Site::start().await;
    let log = Log::default();
    site.serve_blog("v1", "", &log).await;
    eventually("v1 serves", async || site.visit(1, "GET /about").await).await;
    site.visit(1, "GET /about").await;

    let (_, help, _) = site.cluster.ctl("rollout start --help").await;
    assert!(help.contains("Begin step 1, then wait"), "{help}");
    site.cluster.json("rollout start shop --to v2 --manual --steps 10,100 --step-time 1s --quiet-ok").await;
    site.serve_blog("v2", "", &log).await;
    eventually("step 1 has outlasted its time", async || {
        let now = site.cluster.json("rollout status shop").await["now"].take();
        now["step"] == 1 && now["step_seconds"].as_u64() > Some(3)
    })
    .await;

    let (_, status, _) = site.cluster.ctl("rollout status shop").await;
    assert!(status.ends_with("\n  kengerctl policy set shop --check / --check /about\n"), "{status}");
    assert_eq!(site.cluster.json("rollout promote shop").await["step"], 2);
}
