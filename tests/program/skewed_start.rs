//! Credentials have their lifetimes from the first moment of a cluster with one clock a day behind and one a day ahead.

use std::sync::Arc;

use futures_util::future::join_all;
use kenger_cluster::Env;
use kenger_harness::{Clocks, Cluster, Settings};
use kenger_types::Timestamp;
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};
use tokio::net::TcpStream;

use crate::support::{eventually, skip};

const BEHIND: u64 = 1;
const RIGHT: u64 = 2;
const AHEAD: u64 = 3;
const HOUR_SECONDS: i64 = 3_600;
const NODES: &str = "/api/upstream/node/list";

fn set_clocks(clocks: &Clocks, hours: i64) {
    for (id, skew_hours) in [(BEHIND, -24), (RIGHT, 0), (AHEAD, 24)] {
        clocks.of(id).set_offset((hours + skew_hours) * HOUR_SECONDS);
    }
}

fn request(cluster: &Cluster, id: u64, method: Method, path: &str) -> RequestBuilder {
    let client = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap();
    client.request(method, format!("http://{}{path}", cluster.api_address(id)))
}

async fn status(request: RequestBuilder) -> u16 {
    request.send().await.unwrap().status().as_u16()
}

fn creation(cluster: &Cluster, id: u64, hours: i64) -> RequestBuilder {
    let body = json!({"name": format!("at-{id}-for-{hours}"), "rights": {"role": "admin"}, "ttl_seconds": hours * HOUR_SECONDS});
    request(cluster, id, Method::POST, "/api/token/create").json(&body)
}

/// Returns a token, after a check that it expires by the right clock.
async fn create(cluster: &Cluster, id: u64, hours: i64) -> String {
    let mut response = Value::Null;
    eventually("the member knows the time", async || {
        let sent = creation(cluster, id, hours).bearer_auth(cluster.pinned_token()).send().await;
        response = sent.unwrap().json().await.unwrap();
        response["code"] != 503
    })
    .await;

    let expires_at: Timestamp = serde_json::from_value(response["data"]["expires_at"].take()).unwrap();
    let left_seconds = (expires_at.unix_ms() - Env::system().unix_ms()).cast_signed() / 1_000;
    assert!(left_seconds.abs_diff(hours * HOUR_SECONDS) < 600, "member {id}: {left_seconds} s");
    response["data"]["token"].as_str().unwrap().to_owned()
}

async fn start(cluster: &mut Cluster, id: u64) {
    cluster.start_member(id);
    eventually("it listens", async || TcpStream::connect(cluster.api_address(id)).await.is_ok()).await;
}

#[tokio::test]
async fn no_lifetime_begins_or_ends_by_a_wrong_clock() {
    let directory = tempfile::tempdir().unwrap();
    let clocks = match Clocks::new(directory.path(), 3).await {
        Ok(clocks) => Arc::new(clocks),
        Err(reason) => return skip("wrong clocks", &reason),
    };
    set_clocks(&clocks, 0);
    let mut cluster =
        Cluster::start(Settings { clocks: Some(Arc::clone(&clocks)), ..Settings::default() }).await;

    let login = request(&cluster, AHEAD, Method::POST, "/ui/login").bearer_auth(cluster.pinned_token());
    let tokens = join_all([BEHIND, RIGHT, AHEAD].map(|id| create(&cluster, id, 1)));
    let (expired, welcome) = tokio::join!(tokens, login.json(&json!({})).send());
    let session =
        welcome.unwrap().headers()["set-cookie"].to_str().unwrap().split(';').next().unwrap().to_owned();
    let valid = create(&cluster, RIGHT, 20).await;
    assert_eq!(status(request(&cluster, BEHIND, Method::GET, NODES).bearer_auth(&valid)).await, 200);

    // The session and the first tokens expire while the cluster is down.
    cluster.stop(BEHIND).await;
    cluster.kill(RIGHT);
    cluster.kill(AHEAD);
    set_clocks(&clocks, 13);

    start(&mut cluster, BEHIND).await;
    eventually("a stale read needs no quorum", async || {
        let stale = request(&cluster, BEHIND, Method::GET, &format!("{NODES}?consistency=stale"));
        status(stale.bearer_auth(&valid)).await == 200
    })
    .await;

    // These requests arrive before the quorum, and wait for it.
    let early = [
        creation(&cluster, BEHIND, 1_000).bearer_auth(&expired[0]),
        request(&cluster, BEHIND, Method::GET, NODES).bearer_auth(&expired[0]),
        request(&cluster, BEHIND, Method::GET, &format!("/ui{NODES}"))
            .header("cookie", &session)
            .header("x-kenger-page", "1"),
    ];
    let (statuses, ()) = tokio::join!(join_all(early.map(status)), start(&mut cluster, AHEAD));
    assert!(statuses.iter().all(|status| [401, 503].contains(status)), "{statuses:?}");

    // Two clocks cannot tell which of them is wrong.
    cluster.wait_until_all_ready().await;
    assert_eq!(status(creation(&cluster, AHEAD, 2).bearer_auth(cluster.pinned_token())).await, 503);

    start(&mut cluster, RIGHT).await;
    for id in cluster.ids() {
        let read = |token| status(request(&cluster, id, Method::GET, NODES).bearer_auth(token));
        eventually("the valid token works", async || read(&valid).await == 200).await;
        assert_eq!(join_all(expired.iter().map(read)).await, [401; 3]);
    }
}
