//! Routes: who reads and writes them, and how they depend on their namespaces.

use kenger_types::api::path::{NAMESPACE_DELETE, NAMESPACE_UPDATE, RESOURCE_BATCH, RESOURCE_LIST, WATCH};
use reqwest::Method;
use serde_json::{Value, json};

use crate::resources::{WEB, change, names, start, watch};
use crate::support::events::Events;
use crate::support::{ADMIN, Answer, Server, answer};

const UNDO: &str = "/api/audit/undo";

fn route(name: &str, namespace: &str) -> Value {
    json!({"kind": "route", "name": name, "spec": {"namespace": namespace}})
}

/// Returns the revision.
async fn put(server: &Server, routes: &[Value]) -> Value {
    server.post(RESOURCE_BATCH, json!({"put": routes, "create_namespaces": true})).await.data()["revision"]
        .clone()
}

/// Returns the revision.
async fn delete(server: &Server, name: &str) -> Value {
    server.post(RESOURCE_BATCH, json!({"delete": [{"kind": "route", "name": name}]})).await.data()["revision"]
        .clone()
}

async fn as_web(server: &Server, path: &str) -> Answer {
    answer(server.bare(Method::GET, path).bearer_auth(WEB)).await
}

#[track_caller]
fn assert_rejected(response: &Answer, status: u16, cause: &str) {
    assert!(
        response.status == status && response.json["message"].as_str().unwrap().contains(cause),
        "{}",
        response.text
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn all_spellings_of_a_key_name_one_route() {
    let server = start().await;
    let revision = put(&server, &[route("https://Shop.test/api/", "web")]).await;
    assert_eq!(put(&server, &[route("shop.test./api/*", "web")]).await, revision);
    assert_eq!(
        names(server.get(&format!("{RESOURCE_LIST}?kind=route&name=SHOP.test/api")).await.data()),
        ["shop.test/api"]
    );

    for (second, status, cause) in [
        (route("A.test/", "web"), 409, "twice"),
        (route("b.test:443", "web"), 400, "route \"b.test:443\""),
        (route("b.test", "missing"), 404, "no namespace"),
    ] {
        assert_rejected(
            &server.post(RESOURCE_BATCH, json!({"put": [route("a.test", "web"), second]})).await,
            status,
            cause,
        );
    }
    assert_eq!(names(server.get(RESOURCE_LIST).await.data()), ["shop.test/api"]);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_admin_of_a_namespace_writes_no_route_and_reads_only_the_names_of_others() {
    let server = start().await;
    let own = put(&server, &[route("shop.test", "web")]).await;
    put(&server, &[route("shop.test/pay", "billing")]).await;

    for (path, body) in [
        (RESOURCE_BATCH, json!({"put": [route("new.test", "web")]})),
        (RESOURCE_BATCH, json!({"put": [{"kind": "route", "name": "new.test", "spec": {"redirect": "/a"}}]})),
        (RESOURCE_BATCH, json!({"delete": [{"kind": "route", "name": "shop.test"}]})),
        (UNDO, json!({"revision": own})),
    ] {
        let request = server.bare(Method::POST, path).bearer_auth(WEB).json(&body);
        assert_eq!(answer(request).await.status, 403, "{body}");
    }

    let listed = as_web(&server, RESOURCE_LIST).await;
    assert_eq!(names(listed.data()), ["shop.test", "shop.test/pay"]);
    assert_eq!(names(as_web(&server, &format!("{RESOURCE_LIST}?ns=web")).await.data()), ["shop.test"]);
    for text in [listed.text, as_web(&server, "/api/audit/list").await.text] {
        assert!(text.contains("shop.test") && !text.contains("billing"), "{text}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn routes_reach_only_subscribers_that_ask_and_hide_other_namespaces() {
    let server = start().await;
    put(&server, &[route("shop.test", "web"), route("shop.test/pay", "billing")]).await;

    let mut all = Events::open(watch(&server, ADMIN, "route")).await;
    let mut web = Events::open(watch(&server, WEB, "route")).await;
    let mut others = [
        Events::open(server.request(Method::GET, WATCH)).await,
        Events::open(watch(&server, ADMIN, "policy")).await,
    ];
    assert_eq!(all.snapshot().await.data["resources"][1]["spec"], json!({"namespace": "billing"}));
    assert_eq!(web.snapshot().await.data["resources"][1]["spec"], json!({}));
    for events in &mut others {
        assert_eq!(events.snapshot().await.data.get("resources"), None);
    }

    let revision = put(&server, &[route("shop.test", "billing")]).await;
    assert_eq!(change(&mut all).await["resources"][0]["spec"], json!({"namespace": "billing"}));
    let hidden = change(&mut web).await;
    assert!(
        names(&hidden["resources"]) == ["shop.test"] && !hidden.to_string().contains("billing"),
        "{hidden}"
    );
    for events in &mut others {
        assert_eq!(change(events).await, json!({"revision": revision, "changes": []}));
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn routes_follow_a_renamed_namespace_and_prevent_its_deletion() {
    let server = start().await;
    put(&server, &[route("a.test", "web"), route("b.test", "web"), route("web", "other")]).await;
    let mut events = Events::open(watch(&server, ADMIN, "route")).await;
    events.snapshot().await;

    server.post(NAMESPACE_UPDATE, json!({"name": "web", "new_name": "www"})).await.data();
    let renamed = change(&mut events).await;
    assert_eq!(renamed["changes"][0]["type"], "namespace_deleted", "in the same revision");
    assert_eq!(names(&renamed["resources"]), ["a.test", "b.test"]);
    assert_eq!(renamed["resources"][1]["spec"], json!({"namespace": "www"}));

    let delete_namespace = || server.post(NAMESPACE_DELETE, json!({"name": "www"}));
    assert_rejected(&delete_namespace().await, 409, r#"used by route "a.test" and 1 more"#);
    delete(&server, "a.test").await;
    put(&server, &[route("b.test", "other")]).await;
    delete_namespace().await.data();
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_restores_a_route_unless_its_namespace_has_lost_its_name() {
    let server = start().await;
    let undo = |revision: Value| server.post(UNDO, json!({ "revision": revision }));
    put(&server, &[route("a.test", "web"), route("b.test", "shop")]).await;

    undo(put(&server, &[route("a.test", "shop"), route("c.test", "shop")]).await).await.data();
    undo(delete(&server, "b.test").await).await.data();
    let listed = server.get(RESOURCE_LIST).await;
    assert_eq!(names(listed.data()), ["a.test", "b.test"]);
    assert_eq!([&listed.data()[0]["ns"], &listed.data()[1]["ns"]], ["web", "shop"]);

    for (name, namespace, path, body) in [
        ("a.test", "web", NAMESPACE_UPDATE, json!({"name": "web", "new_name": "www"})),
        ("b.test", "shop", NAMESPACE_DELETE, json!({"name": "shop"})),
    ] {
        let deleted = delete(&server, name).await;
        server.post(path, body).await.data();
        put(&server, &[route("another-service.test", namespace)]).await;
        assert_rejected(&undo(deleted).await, 409, "namespace");
    }
    server.stop().await;
}
