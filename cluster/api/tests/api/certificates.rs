//! Tests who gets private keys, and that nothing else contains them.

use kenger_types::api::header::{PLAINTEXT_CLIENT, RESOURCES};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::support::{ADMIN, Options, SOON, Server, answer, until, upgraded};
use crate::tls::remote;

pub(crate) const PEM: &str = include_str!("../../../../sdk/internal/tls/tests/shop.test.pem");

fn has_key(text: &str) -> bool {
    text.contains(PEM.lines().skip_while(|line| !line.contains("PRIVATE KEY")).nth(1).unwrap())
}

/// Returns a member with one certificate, and its fingerprint.
async fn with_certificate() -> (Server, Value) {
    let server = upgraded(Options::default()).await;
    let added = server.post("/api/cert/add", json!({"pem": PEM})).await;
    let fingerprint = added.data()["certificate"]["fingerprint"].clone();
    (server, fingerprint)
}

async fn gateway_token(server: &Server, keys: bool) -> String {
    let request = json!({"name": format!("keys-{keys}"), "rights": {"role": "gateway", "keys": keys}});
    server.post("/api/token/create", request).await.data()["token"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_need_the_grant_and_tls() {
    let (server, fingerprint) = with_certificate().await;
    let granted = gateway_token(&server, true).await;
    let body = json!({"fingerprints": [fingerprint, "0".repeat(64)]});
    let fetch = |scheme, token: &str| {
        remote(&server, scheme, Method::POST, "/api/cert/keys").bearer_auth(token).json(&body)
    };

    let fetched = answer(fetch("https", &granted)).await;
    assert!(has_key(&fetched.text) && fetched.data().as_array().unwrap().len() == 1);

    let upload =
        remote(&server, "http", Method::POST, "/api/cert/add").bearer_auth(ADMIN).json(&json!({"pem": PEM}));
    for (request, remedy) in [
        (fetch("https", &gateway_token(&server, false).await), "--role gateway --keys"),
        (fetch("http", &granted), "KENGER_PIN"),
        (fetch("https", ADMIN).header(PLAINTEXT_CLIENT, "127.0.0.2"), "KENGER_PIN"),
        (upload, "KENGER_PIN"),
    ] {
        let rejected = answer(request).await;
        assert!(rejected.status == 403 && rejected.text.contains(remedy), "{}", rejected.text);
    }

    server.post("/api/token/revoke", json!({"name": "keys-true"})).await.data();
    assert_eq!(answer(fetch("https", &granted)).await.status, 401);
    let reader = json!({"name": "reader", "rights": {"role": "read", "keys": true}});
    assert_eq!(server.post("/api/token/create", reader).await.status, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_feed_the_audit_log_and_backups_have_the_certificate_but_not_its_key() {
    let (server, fingerprint) = with_certificate().await;
    let fingerprint = fingerprint.as_str().unwrap();

    let watch = server
        .bare(Method::GET, "/api/upstream/watch")
        .bearer_auth(ADMIN)
        .header(RESOURCES, "certificate,sealed-key");
    let mut stream = watch.send().await.unwrap();
    let mut feed = String::new();
    while !(feed.contains(fingerprint) && feed.ends_with("\n\n")) {
        feed += str::from_utf8(&timeout(SOON, stream.chunk()).await.unwrap().unwrap().unwrap()).unwrap();
    }
    assert!(!feed.contains("sealed"), "{feed}");

    let mut backup = Vec::new();
    server.member.backup().unwrap().write_to(&mut backup).unwrap();
    for text in
        [feed, server.get("/api/audit/list").await.text, String::from_utf8_lossy(&backup).into_owned()]
    {
        assert!(text.contains(fingerprint) && !has_key(&text));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn generic_writes_cannot_separate_a_certificate_from_its_key() {
    let (server, _) = with_certificate().await;
    let undo = json!({"revision": server.member.state().revision()});
    let batch = json!({"delete": [{"kind": "certificate", "name": "shop.test"}]});

    assert_eq!(server.post("/api/audit/undo", undo).await.status, 409);
    assert_eq!(server.post("/api/resource/batch", batch).await.status, 400);
    assert_eq!(*server.get("/api/resource/list").await.data(), json!([]));

    server.post("/api/cert/delete", json!({"name": "shop.test"})).await.data();
    assert_eq!(server.member.state().resource_records("sealed-key").count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn repeating_an_upload_leaves_no_audit_record() {
    let (server, _) = with_certificate().await;
    let before = server.get("/api/audit/list").await;

    server.post("/api/cert/add", json!({"pem": PEM})).await.data();
    assert_eq!(server.get("/api/audit/list").await.data(), before.data());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dashboard_shows_the_expiry() {
    let (server, _) = with_certificate().await;
    let listed = server.get("/api/cert/list").await;
    let expiry = format!("datetime={}", listed.data()["certificates"][0]["certificate"]["not_after"]);

    until("the dashboard has the certificate", || async {
        let html = answer(server.bare(Method::GET, "/ui/routes").bearer_auth(ADMIN)).await.text;
        html.contains("<td>shop.test</td>") && html.contains(&expiry)
    })
    .await;
}
