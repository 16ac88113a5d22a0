//! Drains and waits while members reject a gateway that keeps routing.

use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};

use crate::support::{Options, Server, answer, cluster, until, upgraded};
use crate::{gateways, tokens};

/// Asks for the feed as the gateway `edge` does. [`gateways::report`] has the same process.
fn watch(server: &Server, token: &str, query: &str) -> RequestBuilder {
    let request = server.bare(Method::GET, &format!("/api/upstream/watch?{query}")).bearer_auth(token);
    request.header("x-kenger-gateway", "0123456789abcdef0123456789abcdef edge")
}

async fn wait(server: &Server, ns: &str) -> Value {
    server.get(&format!("/api/upstream/gateway/wait?ns={ns}")).await.json["data"].clone()
}

/// Repeats a rejected request, as a gateway does, until a wait for `web` names this cause.
async fn until_cut_off(server: &Server, request: &RequestBuilder, cause: &str) {
    until(cause, async || {
        assert!(answer(request.try_clone().unwrap()).await.status >= 401);
        wait(server, "web").await["waiting_for"].to_string().contains(cause)
    })
    .await;
}

async fn until_complete(server: &Server, ns: &str) {
    until("no gateway is expected", async || wait(server, ns).await["complete"] == true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_that_no_leader_has_seen_blocks_drains_with_a_revoked_token() {
    let mut servers = cluster(3, Options::default()).await;
    let token = tokens::create(&servers[0], "edge", json!({"role": "gateway"})).await;
    tokens::revoke(&servers[0], "edge").await.data();
    let node = json!({"ns": "web", "host": "127.0.0.1", "port": 1});
    servers[0].post("/api/upstream/node/register", node.clone()).await.data();
    let leader = servers.iter().position(|server| server.member.leadership().is_leader).unwrap();
    let leader = servers.remove(leader);
    servers[0].member.read_barrier().await.unwrap();

    let request = watch(&servers[0], &token, "ns=web");
    until_cut_off(&leader, &request, "was revoked").await;
    leader.stop().await;
    until_cut_off(&servers[1], &request, "was revoked").await;

    until_complete(&servers[1], "shop").await;
    assert_eq!(servers[1].post("/api/upstream/node/drain", node).await.data()["drained"], false);

    // It has stopped trying.
    let forget = || servers[1].post("/api/upstream/gateway/forget", json!({"gateway": "edge"}));
    until("it is forgotten", async || forget().await.json["data"]["forgotten"] == 1).await;
    until_complete(&servers[1], "web").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_token_blocks_only_its_namespaces_and_a_stranger_none() {
    let server = upgraded(Options::default()).await;
    let token = tokens::create(&server, "lua", json!({"role": "read", "namespaces": ["web"]})).await;
    server.clock.set_offset_ms(400 * 86_400_000);

    assert_eq!(answer(watch(&server, "guessed", "")).await.status, 401);
    assert_eq!(answer(watch(&server, &token, "ns=shop")).await.status, 401);
    let poll = server.bare(Method::GET, "/api/upstream/sync").bearer_auth(&token);
    until_cut_off(&server, &poll, "expired at").await;

    until_complete(&server, "shop").await;
    let listed = server.get("/api/upstream/gateway/list").await;
    assert_eq!(
        (&listed.data()[0]["cut_off"]["code"], &listed.data()[1]),
        (&json!("token_expired"), &Value::Null)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_known_gateway_is_cut_off_by_any_rejection() {
    let server = upgraded(Options::default()).await;
    gateways::report(&server, 1, &json!(1), json!({})).await;
    let narrow = tokens::create(&server, "shop", json!({"role": "gateway", "namespaces": ["shop"]})).await;

    until_cut_off(&server, &watch(&server, "removed", "ns=web"), "does not know the token").await;
    until_cut_off(&server, &watch(&server, &narrow, "ns=web"), "not valid for the namespace").await;

    server.post("/api/tls/require", json!({"force": true})).await.data();
    let plaintext = watch(&server, &narrow, "").header("x-kenger-plaintext-client", "192.0.2.7");
    until_cut_off(&server, &plaintext, "requires TLS").await;
}
