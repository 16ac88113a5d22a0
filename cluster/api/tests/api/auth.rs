//! Roles and namespaces of tokens. The table repeats the roles of the routes, so that a change by mistake is found.

use kenger_api::token::Role;
use reqwest::Method;
use serde_json::json;

use crate::support::{Answer, Options, Server, answer, one, token};

const READ: u8 = 1;
const REGISTER: u8 = 2;
const GATEWAY: u8 = 3;
const ADMIN: u8 = 4;

const NEEDED: [(&str, &str, u8); 40] = [
    ("GET", "/api/upstream/namespace/list", READ),
    ("POST", "/api/upstream/namespace/add", ADMIN),
    ("POST", "/api/upstream/namespace/update", ADMIN),
    ("POST", "/api/upstream/namespace/delete", ADMIN),
    ("GET", "/api/upstream/node/list", READ),
    ("POST", "/api/upstream/node/register", REGISTER),
    ("POST", "/api/upstream/node/deregister", REGISTER),
    ("POST", "/api/upstream/node/drain", REGISTER),
    ("POST", "/api/upstream/node/weight", ADMIN),
    ("POST", "/api/upstream/node/update", ADMIN),
    ("POST", "/api/upstream/node/delete", ADMIN),
    ("POST", "/api/upstream/split/set", ADMIN),
    ("POST", "/api/upstream/split/clear", ADMIN),
    ("GET", "/api/upstream/rollout/list", READ),
    ("POST", "/api/upstream/rollout/start", ADMIN),
    ("POST", "/api/upstream/rollout/pause", ADMIN),
    ("POST", "/api/upstream/rollout/resume", ADMIN),
    ("POST", "/api/upstream/rollout/promote", ADMIN),
    ("POST", "/api/upstream/rollout/abort", ADMIN),
    ("POST", "/api/upstream/heartbeat", REGISTER),
    ("GET", "/api/upstream/sync", READ),
    ("POST", "/api/upstream/gateway/report", GATEWAY),
    ("GET", "/api/upstream/gateway/list", READ),
    ("GET", "/api/upstream/gateway/wait", READ),
    ("POST", "/api/upstream/gateway/forget", ADMIN),
    ("GET", "/api/cluster/status", READ),
    ("POST", "/api/cluster/replaces", ADMIN),
    ("GET", "/api/cluster/backup", ADMIN),
    ("POST", "/api/cluster/transfer-leader", ADMIN),
    ("POST", "/api/cluster/member/add", ADMIN),
    ("POST", "/api/cluster/member/promote", ADMIN),
    ("POST", "/api/cluster/member/remove", ADMIN),
    ("POST", "/api/cluster/member/replace", ADMIN),
    ("GET", "/metrics", READ),
    ("GET", "/api/config/list", ADMIN),
    ("GET", "/api/config/search", ADMIN),
    ("POST", "/api/config/add", ADMIN),
    ("POST", "/api/config/update", ADMIN),
    ("POST", "/api/config/delete", ADMIN),
    ("POST", "/api/tools/email/_send", READ),
];

fn options() -> Options {
    let tokens = vec![
        token("reader", Role::Read, &[]),
        token("service", Role::Register, &[]),
        token("gateway", Role::Gateway, &[]),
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
async fn each_path_requires_its_role() {
    let server = one(options()).await;
    for (method, path, needed) in NEEDED {
        let none = ask(&server, method, path, None).await;
        assert_eq!((none.status, none.error()), (401, "unauthenticated"), "{path}");
        assert!(none.header("www-authenticate").unwrap().starts_with("Bearer"), "{path}");
        let wrong = ask(&server, method, path, Some("guess")).await;
        assert_eq!((wrong.status, wrong.error()), (401, "unauthenticated"), "{path}");
        let roles = [("reader", READ), ("service", REGISTER), ("gateway", GATEWAY), ("admin-token", ADMIN)];
        for (token, role) in roles {
            let asked = ask(&server, method, path, Some(token)).await;
            // Services cannot report as gateways, nor gateways register.
            if ![READ, role].contains(&needed) && role != ADMIN {
                assert_eq!((asked.status, asked.error()), (403, "permission_denied"), "{path} as {token}");
                let name = ["", "read", "register", "gateway", "admin"][usize::from(needed)];
                assert!(
                    asked.json["message"].as_str().unwrap().contains(&format!("role {name}")),
                    "{}",
                    asked.text
                );
            } else {
                // Some paths refuse the empty body or every request, but only after the token.
                assert!([200, 400, 409, 501].contains(&asked.status), "{path} as {token}: {}", asked.text);
            }
        }
    }
    for path in ["/api/upstream/watch", "/api/config/watch", "/no/such/path"] {
        assert_eq!(ask(&server, "GET", path, None).await.status, 401, "{path}");
        assert_eq!(ask(&server, "POST", path, Some("guess")).await.status, 401, "{path}");
    }
    assert_eq!(ask(&server, "GET", "/no/such/path", Some("reader")).await.status, 404);
    for probe in ["/healthz", "/readyz"] {
        assert_eq!(ask(&server, "GET", probe, None).await.status, 200, "{probe}");
    }
    server.stop().await;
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
        ("shop-service", "/api/upstream/node/register", json!({"ns": "bank", "host": "h", "port": 2})),
        ("shop-service", "/api/upstream/node/deregister", json!({"ns": "bank", "host": "h", "port": 1})),
        ("shop-service", "/api/upstream/heartbeat", json!({"ns": "bank", "host": "h", "port": 1})),
        (
            "shop-service",
            "/api/upstream/heartbeat",
            json!({"nodes": [
            {"ns": "shop", "host": "h", "port": 1}, {"ns": "bank", "host": "h", "port": 1}]}),
        ),
        (
            "shop-admin",
            "/api/upstream/node/weight",
            json!({"ns": "bank", "host": "h", "port": 1, "weight": 0}),
        ),
        ("shop-admin", "/api/upstream/node/update", json!({"id": id_in("bank"), "weight": 0})),
        ("shop-admin", "/api/upstream/node/delete", json!({"id": id_in("bank")})),
        ("shop-admin", "/api/upstream/split/set", json!({"ns": "bank", "shares": {"v2": 100}})),
        ("shop-admin", "/api/upstream/split/clear", json!({"namespace": "bank"})),
        (
            "shop-admin",
            "/api/upstream/rollout/start",
            json!({"ns": "bank", "to": "v3", "manual": true, "replace": true}),
        ),
        ("shop-admin", "/api/upstream/rollout/pause", json!({"ns": "bank"})),
        ("shop-admin", "/api/upstream/rollout/resume", json!({"ns": "bank"})),
        ("shop-admin", "/api/upstream/rollout/promote", json!({"ns": "bank", "full": true})),
        ("shop-admin", "/api/upstream/rollout/abort", json!({"namespace": "bank"})),
        ("shop-admin", "/api/upstream/namespace/add", json!({"name": "other"})),
        ("shop-admin", "/api/cluster/replaces", json!({"cluster_id": "0123456789abcdef0123456789abcdef"})),
        ("shop-admin", "/api/cluster/transfer-leader", json!({})),
        ("shop-admin", "/api/cluster/member/add", json!({"id": 4, "peer": "h:5001"})),
        ("shop-admin", "/api/cluster/member/promote", json!({"id": 1})),
        ("shop-admin", "/api/cluster/member/remove", json!({"id": 1})),
        ("shop-admin", "/api/cluster/member/replace", json!({"id": 1})),
        ("shop-admin", "/api/upstream/namespace/update", json!({"name": "shop", "new_name": "other"})),
        ("shop-admin", "/api/upstream/namespace/update", json!({"id": bank_id, "description": "x"})),
        ("shop-admin", "/api/upstream/namespace/delete", json!({"name": "bank"})),
    ] {
        let refused = post(token, path, body.clone()).await;
        assert_eq!((refused.status, refused.error()), (403, "permission_denied"), "{path} {body}");
    }
    let backup = ask(&server, "GET", "/api/cluster/backup", Some("shop-admin")).await;
    assert_eq!((backup.status, backup.error()), (403, "permission_denied"));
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
