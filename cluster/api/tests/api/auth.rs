//! Scoped tokens in detail, and members without tokens. `access.rs` has the roles of all endpoints.

use kenger_api::token::Role;
use reqwest::Method;
use serde_json::json;

use crate::support::{Answer, Options, Server, answer, one, token};

fn options() -> Options {
    let tokens = vec![
        token("admin-token", Role::Admin, &[]),
        token("shop-service", Role::Register, &["shop"]),
        token("shop-admin", Role::Admin, &["shop"]),
    ];
    Options { tokens, ..Options::default() }
}

async fn ask(server: &Server, method: &str, path: &str, token: Option<&str>) -> Answer {
    let mut request = server.bare(method.parse().unwrap(), path);
    if method == "POST" {
        request = request.json(&json!({}));
    }
    if let Some(token) = token {
        request = request.header("x-api-token", token);
    }
    answer(request).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scoped_token_reads_and_changes_its_namespaces_only() {
    let server = one(options()).await;
    for ns in ["shop", "bank"] {
        server.post("/api/upstream/node/register", json!({"ns": ns, "host": "h", "port": 1})).await.data();
        let rollout = json!({"ns": ns, "to": "v2", "manual": true});
        server.post("/api/upstream/rollout/start", rollout).await.data();
    }
    let nodes = server.get("/api/upstream/node/list").await;
    let id_in = |ns: &str| {
        let nodes = nodes.data().as_array().unwrap();
        nodes.iter().find(|node| node["ns"] == ns).unwrap()["id"].clone()
    };
    let namespaces = server.get("/api/upstream/namespace/list").await;
    let bank_id =
        namespaces.data().as_array().unwrap().iter().find(|ns| ns["name"] == "bank").unwrap()["id"].clone();
    let post = async |token: &str, path: &str, body: serde_json::Value| {
        answer(server.bare(Method::POST, path).bearer_auth(token).json(&body)).await
    };
    for (token, path, body) in [
        (
            "shop-service",
            "/api/upstream/heartbeat",
            json!({"nodes": [
            {"ns": "shop", "host": "h", "port": 1}, {"ns": "bank", "host": "h", "port": 1}]}),
        ),
        ("shop-admin", "/api/upstream/node/update", json!({"id": id_in("bank"), "weight": 0})),
        ("shop-admin", "/api/upstream/node/delete", json!({"id": id_in("bank")})),
        (
            "shop-admin",
            "/api/upstream/rollout/start",
            json!({"ns": "bank", "to": "v3", "manual": true, "replace": true}),
        ),
        ("shop-admin", "/api/upstream/namespace/update", json!({"name": "shop", "new_name": "other"})),
        ("shop-admin", "/api/upstream/namespace/update", json!({"id": bank_id, "description": "x"})),
        ("shop-admin", "/api/upstream/namespace/delete", json!({"name": "bank"})),
    ] {
        let refused = post(token, path, body.clone()).await;
        assert_eq!((refused.status, refused.error()), (403, "permission_denied"), "{path} {body}");
    }
    for (token, path, body) in [
        ("shop-service", "/api/upstream/heartbeat", json!({"ns": "shop", "host": "h", "port": 1})),
        ("shop-admin", "/api/upstream/node/update", json!({"id": id_in("shop"), "weight": 3})),
        ("shop-admin", "/api/upstream/namespace/update", json!({"name": "shop", "description": "x"})),
        ("shop-admin", "/api/upstream/rollout/pause", json!({"ns": "shop"})),
    ] {
        assert_eq!(post(token, path, body.clone()).await.status, 200, "{path} {body}");
    }
    for (path, shown) in [
        ("/api/upstream/node/list", "ns"),
        ("/api/upstream/namespace/list", "name"),
        ("/api/upstream/rollout/list", "ns"),
    ] {
        let listed = ask(&server, "GET", path, Some("shop-service")).await;
        let listed = listed.data().as_array().unwrap();
        assert_eq!((listed.len(), &listed[0][shown]), (1, &json!("shop")), "{path}");
    }
    let synced = ask(&server, "GET", "/api/upstream/sync", Some("shop-service")).await;
    assert_eq!(synced.data().as_object().unwrap().keys().collect::<Vec<_>>(), ["shop"]);
    for path in [
        "/api/upstream/sync?ns=shop,bank",
        "/api/upstream/node/list?ns=bank",
        "/api/upstream/rollout/list?ns=shop,bank",
        "/api/upstream/watch?ns=bank",
    ] {
        assert_eq!(ask(&server, "GET", path, Some("shop-service")).await.status, 403, "{path}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_needs_a_token_for_all_its_namespaces() {
    let server = one(options()).await;
    for ns in ["shop", "bank"] {
        server.post("/api/upstream/node/register", json!({"ns": ns, "host": "h", "port": 1})).await.data();
    }
    let both = json!({"ns": "shop", "to": "v2", "with": [{"ns": "bank", "to": "v2"}], "manual": true});
    let post = async |path: &str, body: &serde_json::Value| {
        let path = format!("/api/upstream/rollout/{path}");
        answer(server.bare(Method::POST, &path).bearer_auth("shop-admin").json(body)).await
    };
    assert_eq!(post("start", &both).await.error(), "permission_denied");
    server.post("/api/upstream/rollout/start", both).await.data();
    let replace = json!({"ns": "shop", "to": "v3", "manual": true, "replace": true});
    for (path, body) in [("abort", json!({"ns": "shop"})), ("start", replace)] {
        assert_eq!(post(path, &body).await.error(), "permission_denied", "{path}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_can_be_open_to_clients_without_a_token() {
    let server = one(Options { metrics_without_token: true, ..options() }).await;
    assert_eq!(ask(&server, "GET", "/metrics", None).await.status, 200);
    assert_eq!(ask(&server, "GET", "/api/upstream/sync", None).await.status, 401);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_tokens_every_client_but_a_web_page_is_admin() {
    let server = one(Options { tokens: Vec::new(), ..Options::default() }).await;
    let body = r#"{"ns": "shop", "host": "h", "port": 1}"#;
    let post = async |headers: &[(&'static str, &'static str)]| {
        let request = server.bare(Method::POST, "/api/upstream/node/register").body(body);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        answer(request).await.status
    };
    let json = ("content-type", "application/json");
    assert_eq!(post(&[json]).await, 200);
    assert_eq!(post(&[json, ("host", "localhost:5000")]).await, 200);
    // Browsers send these requests to another site without its permission.
    assert_eq!(post(&[]).await, 415);
    assert_eq!(post(&[("content-type", "text/plain")]).await, 415);
    // A page whose host name resolves to this machine needs no permission.
    assert_eq!(post(&[json, ("host", "evil.example:5000")]).await, 403);
    let read = server.bare(Method::GET, "/api/upstream/node/list").header("host", "evil.example");
    assert_eq!(answer(read).await.status, 403);
    server.stop().await;

    // With tokens, any host name is accepted: a proxy may forward its own.
    let server = one(Options::default()).await;
    let named = server.request(Method::GET, "/api/upstream/node/list").header("host", "kenger.example");
    assert_eq!(answer(named).await.status, 200);
    server.stop().await;
}
