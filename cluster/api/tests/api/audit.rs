//! The audit log: actors, paging, and the rights to read and to undo.

use kenger_api::token::Role;
use kenger_types::api::path;
use reqwest::Method;
use serde_json::{Value, json};

use crate::support::{ADMIN, Answer, Options, Server, answer, one, token};
use crate::tokens;

async fn write(server: &Server, path: &str, body: Value) -> u64 {
    let response = server.post(path, body).await;
    assert_eq!(response.status, 200, "{}", response.text);
    response.header("x-kenger-revision").unwrap().parse().unwrap()
}

async fn set_weight(server: &Server, ns: &str) -> u64 {
    write(server, path::NODE_REGISTER, json!({"ns": ns, "host": "127.0.0.1", "port": 1})).await;
    write(server, path::NODE_WEIGHT, json!({"ns": ns, "host": "127.0.0.1", "port": 1, "weight": 10})).await
}

async fn add_config(server: &Server, key: &str, value: Value) -> u64 {
    write(server, path::CONFIG_ADD, json!({"key": key, "value": value, "value_type": "json"})).await
}

async fn list(server: &Server, token: &str, query: &str) -> Answer {
    answer(server.bare(Method::GET, &format!("{}?{query}", path::AUDIT_LIST)).bearer_auth(token)).await
}

async fn undo(server: &Server, token: &str, revision: u64) -> Answer {
    answer(
        server.bare(Method::POST, path::AUDIT_UNDO).bearer_auth(token).json(&json!({"revision": revision})),
    )
    .await
}

/// Returns kind and namespace or name of each change on a page.
fn objects(page: &Answer) -> Vec<String> {
    let entries = page.data()["entries"].as_array().unwrap();
    let changes = entries.iter().flat_map(|entry| entry["changes"].as_array().unwrap());
    let object = |change: &Value| {
        let words = ["kind", "ns", "name"].into_iter().filter_map(|field| change[field].as_str());
        words.take(2).collect::<Vec<_>>().join(" ")
    };
    changes.map(object).collect()
}

fn scoped_tokens() -> Options {
    let mut options = Options::default();
    options.tokens.extend([token("web", Role::Admin, &["web"]), token("reader", Role::Read, &[])]);
    options
}

#[tokio::test(flavor = "multi_thread")]
async fn an_entry_has_the_token_the_socket_address_and_the_reason() {
    let server = one(Options::default()).await;
    let add = |reason| {
        let request = server.request(Method::POST, path::NAMESPACE_ADD).json(&json!({"name": "web"}));
        answer(request.header("x-forwarded-for", "127.9.9.9").header("x-kenger-reason", reason))
    };
    assert_eq!(add("%1B[2J").await.field(), "x-kenger-reason");
    assert_eq!(add("%E6%96%B0 service").await.status, 200);

    let page = list(&server, ADMIN, "").await;
    let entry = &page.data()["entries"][0];
    assert_eq!(
        [&entry["actor"]["token"], &entry["action"], &entry["reason"]],
        [ADMIN, "namespace/add", "新 service"]
    );
    assert!(entry["actor"]["address"].as_str().unwrap().starts_with("127.0.0.1:"), "{entry}");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_are_filtered_and_bounded_in_entries_and_bytes() {
    let server = one(Options::default()).await;
    let first = add_config(&server, "first", json!([1])).await;
    for key in ["a", "b", "c", "d", "e"] {
        add_config(&server, key, json!(["x".repeat(250_000)])).await;
    }

    let page = list(&server, ADMIN, "since=1h").await;
    assert_eq!(objects(&page).len(), 5);
    let last = list(&server, ADMIN, &format!("limit=1&before={}", page.data()["next"])).await;
    assert_eq!(objects(&last), ["config first"]);
    assert!(last.data()["next"].is_null());

    assert_eq!(objects(&list(&server, ADMIN, "limit=1").await), ["config e"]);
    assert_eq!(objects(&list(&server, ADMIN, &format!("revision={first}")).await), ["config first"]);
    assert!(objects(&list(&server, ADMIN, "since=9999-01-01").await).is_empty());
    for (field, value) in [("limit", "0"), ("limit", "1001"), ("since", "soon"), ("before", "-1")] {
        assert_eq!(list(&server, ADMIN, &format!("{field}={value}")).await.field(), field);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reading_and_undoing_need_the_rights_to_the_object() {
    let server = one(scoped_tokens()).await;
    let web = set_weight(&server, "web").await;
    let shop = set_weight(&server, "shop").await;
    add_config(&server, "api_tokens", json!(["a-stored-token-of-32-characters-"])).await;
    assert_eq!(server.get(path::BACKUP).await.status, 200);

    let all = list(&server, ADMIN, "").await;
    assert_eq!(objects(&all), ["backup", "config api_tokens", "weight shop", "weight web"]);
    assert_eq!(all.data()["entries"][1]["changes"][0]["after"], "(redacted)");
    assert_eq!(objects(&list(&server, "reader", "").await), ["weight shop", "weight web"]);
    assert_eq!(objects(&list(&server, "web", "").await), ["weight web"]);
    assert_eq!(list(&server, "web", "ns=shop").await.status, 403);

    assert_eq!(undo(&server, "reader", web).await.status, 403);
    assert_eq!(undo(&server, "web", shop).await.status, 409);
    let undone = undo(&server, "web", web).await;
    assert_eq!(undone.data()["changes"][0]["after"], json!({"weight": 100, "override": false}));

    // The rights follow the namespace, not its old name.
    write(&server, path::NAMESPACE_UPDATE, json!({"name": "web", "new_name": "www"})).await;
    assert!(objects(&list(&server, "web", "").await).is_empty());
    assert_eq!(undo(&server, "web", undone.data()["revision"].as_u64().unwrap()).await.status, 409);
    assert_eq!(objects(&list(&server, ADMIN, "ns=www").await), ["namespace www", "weight web", "weight web"]);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_is_shown_in_part_but_undone_only_with_the_rights_to_all_of_it() {
    let server = one(scoped_tokens()).await;
    let put =
        ["web", "shop"].map(|ns| json!({"kind": "policy", "name": ns, "spec": {"health": {"rise": 3}}}));
    let batch = write(&server, path::RESOURCE_BATCH, json!({"put": put, "create_namespaces": true})).await;

    assert_eq!(objects(&list(&server, "web", "").await), ["namespace web", "policy web"]);
    let denied = undo(&server, "web", batch).await;
    assert!(denied.status == 403 && !denied.text.contains("shop"), "{}", denied.text);

    assert_eq!(undo(&server, ADMIN, batch).await.status, 200);
    assert_eq!(server.member.state().resource_records("policy").count(), 0);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn key_prefixes_apply_and_issued_tokens_are_recorded_without_hashes() {
    let server = one(Options::default()).await;
    let rights = json!({"role": "read", "read_config": ["common."], "write_config": ["shop."]});
    let app = tokens::create(&server, "app", rights).await;
    let login =
        server.bare(Method::POST, "/ui/login").header("x-api-token", &app).header("x-kenger-page", "1");
    assert_eq!(answer(login.json(&json!({}))).await.status, 200);

    for (key, status) in [("bank.a", 409), ("common.a", 403), ("shop.a", 200)] {
        let revision = add_config(&server, key, json!([1])).await;
        assert_eq!(undo(&server, &app, revision).await.status, status, "{key}");
    }
    assert_eq!(
        objects(&list(&server, &app, "").await),
        ["config shop.a", "config shop.a", "config common.a"]
    );

    tokens::revoke(&server, "app").await.data();
    let all = list(&server, ADMIN, "").await;
    assert_eq!(objects(&all).len(), 6, "{}", all.text);
    let revoked = &all.data()["entries"][0];
    assert_eq!(revoked["action"], "token/revoke");

    let listed = server.get("/api/token/list").await.data()[1].clone();
    let mut terms =
        json!({"rights": listed["rights"], "expires_at": listed["expires_at"], "revoked_at": null});
    assert_eq!(all.data()["entries"][5]["changes"][0]["after"], terms);
    assert_eq!(revoked["changes"][0]["before"], terms);
    terms["revoked_at"] = listed["revoked_at"].as_str().unwrap().into();
    assert_eq!(revoked["changes"][0]["after"], terms);

    assert_eq!(undo(&server, ADMIN, revoked["revision"].as_u64().unwrap()).await.status, 409);
    server.stop().await;
}
