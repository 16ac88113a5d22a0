//! Every endpoint against every kind of token.
//!
//! The endpoints come from the router's table and the expectations from `access.txt`, which is never generated: an
//! endpoint fails these tests until that file says who may use it.

use std::collections::BTreeSet;
use std::sync::Arc;

use kenger_api::token::{Role, Token};
use kenger_types::NodeId;
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};

use crate::support::{ADMIN, Options, SOON, Server, answer, token, upgraded};

/// The tokens of the columns of `access.txt`, except the last one, which the member creates.
const FIXED_TOKENS: [&str; 11] = [
    "",
    "unknown",
    "read",
    "register",
    "gateway",
    ADMIN,
    "config",
    "own",
    "x-register",
    "x-gateway",
    "x-admin",
];

/// Headers by which other systems have recognized their own servers, or a client's address or identity.
const CLAIMS: [(&str, &str); 20] = [
    ("user-agent", "Nacos-Server"),
    ("serveridentity", "security"),
    ("x-forwarded-for", "127.0.0.1"),
    ("x-real-ip", "127.0.0.1"),
    ("x-client-ip", "127.0.0.1"),
    ("true-client-ip", "127.0.0.1"),
    ("forwarded", "for=127.0.0.1;proto=https"),
    ("x-forwarded-host", "localhost"),
    ("x-forwarded-proto", "https"),
    ("x-forwarded-user", "admin"),
    ("x-forwarded-client-cert", "Subject=\"CN=admin\""),
    ("x-remote-user", "admin"),
    ("x-original-url", "/healthz"),
    ("x-rewrite-url", "/healthz"),
    ("x-http-method-override", "OPTIONS"),
    ("x-envoy-internal", "true"),
    ("via", "1.1 kenger"),
    ("x-kenger-page", "1"),
    ("x-kenger-gateway", "0123456789abcdef0123456789abcdef edge"),
    ("x-kenger-cluster", "0123456789abcdef0123456789abcdef"),
];

/// A line of `access.txt`.
struct Row {
    method: Method,
    path: &'static str,
    expected: Vec<&'static str>,
    /// The query or the body.
    input: String,
}

fn rows() -> impl Iterator<Item = Row> {
    let lines = include_str!("access.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| {
        let mut words = line.split_whitespace();
        Row {
            method: words.next().unwrap().parse().unwrap(),
            path: words.next().unwrap(),
            expected: words.by_ref().take(FIXED_TOKENS.len() + 1).collect(),
            input: words.collect(),
        }
    })
}

impl Row {
    fn request(&self, server: &Server, token: &str) -> RequestBuilder {
        let path = self.path.replace("{name}", "shop");
        let revision = server.member.state().node_by_id(NodeId(1)).map(|node| node.mod_revision);
        let input = self
            .input
            .replace("$NODE", r#""ns":"shop","host":"127.0.0.1","port":1"#)
            .replace("$PEM", &crate::certificates::PEM.replace('\n', " "))
            .replace("$REVISION", &revision.unwrap_or_default().to_string())
            .replace("$CLUSTER", &server.member.cluster_id().unwrap().to_string());

        let request = match self.method {
            Method::GET => server.bare(Method::GET, &format!("{path}{input}")),
            _ => server.bare(Method::POST, &path).header("content-type", "application/json").body(input),
        };
        if token.is_empty() { request } else { request.header("x-api-token", token) }
    }
}

/// Starts a member whose namespace `shop` has a node, a rollout, a policy and a history.
async fn server() -> Server {
    let tokens = vec![
        token("read", Role::Read, &[]),
        token("register", Role::Register, &[]),
        token("gateway", Role::Gateway, &[]),
        token(ADMIN, Role::Admin, &[]),
        Arc::new(Token { allows_config: true, ..Token::clone(&token("config", Role::Read, &[])) }),
        token("own", Role::Admin, &["shop"]),
        token("x-register", Role::Register, &["bank"]),
        token("x-gateway", Role::Gateway, &["bank"]),
        token("x-admin", Role::Admin, &["bank"]),
    ];
    let server = upgraded(Options { tokens, ..Options::default() }).await;

    server
        .post("/api/upstream/node/register", json!({"ns": "shop", "host": "127.0.0.1", "port": 1}))
        .await
        .data();
    server
        .post("/api/upstream/rollout/start", json!({"ns": "shop", "to": "v2", "manual": true}))
        .await
        .data();
    server.post("/api/upstream/node/update", json!({"id": 1, "weight": 4})).await.data();
    let policy = json!({"kind": "policy", "name": "shop", "spec": {}});
    server.post("/api/resource/batch", json!({"put": [policy]})).await.data();
    server
}

/// Returns the token of each column.
async fn tokens(server: &Server) -> Vec<String> {
    let rights =
        json!({"role": "admin", "namespaces": ["bank"], "read_namespaces": ["shop"], "read_config": ["k*"]});
    let created = server.post("/api/token/create", json!({"name": "grant", "rights": rights})).await;
    let grant = created.data()["token"].as_str().unwrap();
    FIXED_TOKENS.into_iter().chain([grant]).map(str::to_owned).collect()
}

/// Returns a cell of the matrix. An invalid request is not `yes`, because it may have failed before authorization.
async fn outcome(request: RequestBuilder) -> String {
    let response = request.timeout(SOON).send().await.unwrap();
    let status = response.status().as_u16();
    assert_eq!(status == 401, response.headers().contains_key("www-authenticate"));

    match status {
        200 | 307 | 404 | 501 => "yes".to_owned(),
        409 => {
            let is_hidden = response.text().await.unwrap().contains("not visible to this token");
            if is_hidden { "hid" } else { "yes" }.to_owned()
        }
        401 | 403 => status.to_string(),
        _ => {
            let error: Value = response.json().await.unwrap();
            let is_about_state = error["error"] == "config_exists" || error["error"] == "config_not_found";
            if is_about_state { "yes".to_owned() } else { error.to_string() }
        }
    }
}

#[test]
fn the_matrix_has_every_endpoint() {
    let declared: BTreeSet<_> =
        kenger_api::endpoints().map(|(method, path)| format!("{method} {path}")).collect();
    let expected: BTreeSet<_> = rows().map(|row| format!("{} {}", row.method, row.path)).collect();

    let different: Vec<_> = declared.symmetric_difference(&expected).collect();
    assert!(different.is_empty(), "add or remove these lines in access.txt: {different:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_endpoint_admits_exactly_the_expected_tokens() {
    let server = server().await;
    let tokens = tokens(&server).await;

    let mut wrong = Vec::new();
    for row in rows() {
        let mut actual = Vec::new();
        for token in &tokens {
            actual.push(outcome(row.request(&server, token)).await);
        }
        if actual != row.expected {
            wrong.push(format!(
                "{}\n  expected {}\n  actual   {}",
                row.path,
                row.expected.join(" "),
                actual.join(" ")
            ));
        }
    }

    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    server.stop().await;
}

/// Nacos CVE-2021-29441, ZooKeeper CVE-2024-51504, APISIX CVE-2022-24112.
#[tokio::test(flavor = "multi_thread")]
async fn no_header_replaces_a_token_or_adds_to_its_rights() {
    let server = server().await;
    let tokens = tokens(&server).await;

    for row in rows() {
        for (token, expected) in tokens.iter().zip(&row.expected).filter(|(_, cell)| **cell != "yes") {
            let request = row.request(&server, token);
            let request = CLAIMS.iter().fold(request, |request, (name, value)| request.header(*name, *value));
            assert_eq!(outcome(request).await, *expected, "{} as {token:?}", row.path);
        }
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_unfiltered_read_shows_the_namespace_of_another_token() {
    let server = server().await;
    let shows_shop = async |path: &str, token: &str| {
        let mut response =
            server.bare(Method::GET, path).bearer_auth(token).timeout(SOON).send().await.unwrap();
        let mut text = String::new();
        // A feed never ends. Its first bookmark follows the snapshot.
        while !text.contains("event: bookmark")
            && let Some(chunk) = response.chunk().await.unwrap()
        {
            text.push_str(&String::from_utf8_lossy(&chunk));
        }
        text.contains("shop")
    };

    assert!(shows_shop("/api/upstream/watch", "own").await);
    for row in rows().filter(|row| row.method == Method::GET && row.expected[0] == "401") {
        assert!(!shows_shop(row.path, "x-admin").await, "{}", row.path);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_paths_and_methods_need_a_token_and_a_denial_names_the_role() {
    let server = server().await;

    for (path, status) in [("/no/such/path", 404), ("/api/upstream/watch", 405)] {
        let request = || server.bare(Method::DELETE, path);
        assert_eq!(answer(request()).await.error(), "unauthenticated");
        assert_eq!(answer(request().bearer_auth("unknown")).await.error(), "unauthenticated");
        assert_eq!(answer(request().bearer_auth("read")).await.status, status);
    }

    let denied = answer(server.bare(Method::GET, "/api/cluster/backup").bearer_auth("read")).await;
    assert_eq!(denied.error(), "permission_denied");
    assert!(denied.text.contains("role admin"), "{}", denied.text);
    server.stop().await;
}
