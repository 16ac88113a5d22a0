//! The generic endpoints and the feed of resources.

use kenger_api::token::Role;
use kenger_cluster::state::{Actor, Command, ResourceWrite};
use kenger_types::FeedDigest;
use kenger_types::api::path::{NAMESPACE_UPDATE, RESOURCE_BATCH, RESOURCE_LIST, WATCH};
use kenger_types::api::{ResourceBatch, header};
use kenger_types::limits::{FILTER_MAX_KINDS, RESOURCE_BATCH_MAX_BYTES, RESOURCE_BATCH_MAX_WRITES};
use kenger_types::resource::{Descriptor, Quota, Resource, ResourceKey, Scope, Visibility};
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};

use crate::support::events::Events;
use crate::support::{ADMIN, Options, Server, answer, token, upgraded};

/// An admin of the namespace `web`.
pub(crate) const WEB: &str = "web-token";

pub(crate) async fn start() -> Server {
    let tokens = vec![token(ADMIN, Role::Admin, &[]), token(WEB, Role::Admin, &["web"])];
    upgraded(Options { tokens, ..Options::default() }).await
}

fn policy(name: &str, rise: u32) -> Value {
    json!({"kind": "policy", "name": name, "spec": {"health": {"rise": rise}}})
}

/// Returns the revision.
async fn put(server: &Server, names: &[&str], rise: u32) -> u64 {
    let put: Vec<_> = names.iter().map(|name| policy(name, rise)).collect();
    let response = server.post(RESOURCE_BATCH, json!({"put": put, "create_namespaces": true})).await;
    response.data()["revision"].as_u64().unwrap()
}

pub(crate) fn names(resources: &Value) -> Vec<&str> {
    resources.as_array().into_iter().flatten().map(|resource| resource["name"].as_str().unwrap()).collect()
}

pub(crate) fn watch(server: &Server, token: &str, kinds: &str) -> RequestBuilder {
    server.bare(Method::GET, WATCH).bearer_auth(token).header(header::RESOURCES, kinds)
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_batches_and_dry_runs_change_nothing() {
    let server = start().await;
    let revision = put(&server, &["web", "shop"], 1).await;

    for dry_run in [false, true] {
        for (second, status, message) in [
            (
                json!({"kind": "policy", "name": "shop", "spec": {}, "if_revision": 0}),
                409,
                "\"shop\" has changed",
            ),
            (json!({"kind": "token", "name": "a", "spec": {}}), 400, "put[1].kind"),
            (json!({"kind": "policy", "name": "shop", "spec": {"helth": {}}}), 400, "unknown field `helth`"),
            (json!({"kind": "policy", "name": "shop", "spec": null}), 400, "must be an object"),
            (policy("shop", 0), 400, "put[1].spec: policy \"shop\": health.rise"),
            (policy("a/b", 1), 400, "put[1].name"),
            (policy("missing", 1), 404, "no namespace"),
            (policy("web", 3), 409, "twice"),
        ] {
            let body = json!({"put": [policy("web", 2), second], "dry_run": dry_run});
            let response = server.post(RESOURCE_BATCH, body).await;
            assert_eq!(response.status, status, "{}", response.text);
            let [field, text] =
                ["field", "message"].map(|key| response.json[key].as_str().unwrap_or_default());
            assert!(format!("{field}: {text}").contains(message), "{}", response.text);
        }
    }
    let misplaced =
        server.post(&format!("{RESOURCE_BATCH}?dry_run=true"), json!({"put": [policy("web", 2)]})).await;
    assert_eq!((misplaced.status, &misplaced.json["field"]), (400, &json!("dry_run")));
    let delete = vec![json!({"kind": "policy", "name": "web"}); RESOURCE_BATCH_MAX_WRITES + 1];
    assert_eq!(server.post(RESOURCE_BATCH, json!({"delete": delete})).await.error(), "payload_too_large");

    let dry = server.post(RESOURCE_BATCH, json!({"put": [policy("web", 2)], "dry_run": true})).await;
    assert_eq!(dry.data()["resources"][0]["spec"]["health"]["rise"], 2);
    assert_eq!(dry.data()["revision"], revision);
    assert_eq!(put(&server, &["web", "shop"], 1).await, revision);
    server.stop().await;
}

/// A larger entry would stop the leader's Raft.
#[tokio::test(flavor = "multi_thread")]
async fn the_largest_batch_fits_into_an_entry_of_the_log() {
    let server = start().await;
    let key = |number: usize| ResourceKey {
        kind: "route".parse().unwrap(),
        name: format!("{number:05}.test/{}", "a".repeat(500)).parse().unwrap(),
    };
    let spec = json!({"redirect": format!("/{}", "b".repeat(1_000))});
    let fitting = RESOURCE_BATCH_MAX_BYTES
        / ResourceBatch::write_bytes(&key(0), Some(&spec.clone().try_into().unwrap()));

    // The condition fails only once the entry is in the log, and has the longest encoding.
    for (count, error) in [(fitting + 1, "payload_too_large"), (fitting, "revision_mismatch")] {
        let put = |number| json!({"kind": "route", "name": key(number).name, "spec": spec, "if_revision": 1_u64 << 50});
        let response = server.post(RESOURCE_BATCH, json!({"put": Vec::from_iter((0..count).map(put))})).await;
        assert_eq!(response.error(), error, "{}", response.text);
    }
    put(&server, &["web"], 1).await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_reads_and_writes_only_its_namespaces() {
    let server = start().await;
    put(&server, &["web", "shop"], 1).await;

    for (body, status) in [
        (json!({"put": [policy("web", 2)]}), 200),
        (json!({"put": [policy("web", 3), policy("shop", 2)]}), 403),
        (json!({"put": [policy("new", 2)], "create_namespaces": true, "dry_run": true}), 403),
        (json!({"delete": [{"kind": "policy", "name": "shop"}]}), 403),
    ] {
        let request = server.bare(Method::POST, RESOURCE_BATCH).bearer_auth(WEB).json(&body);
        assert_eq!(answer(request).await.status, status, "{body}");
    }
    for (token, query, expected) in [
        (ADMIN, "", &["shop", "web"][..]),
        (ADMIN, "?kind=policy&name=shop", &["shop"]),
        (ADMIN, "?ns=web", &["web"]),
        (WEB, "", &["web"]),
        (WEB, "?name=shop", &[]),
    ] {
        let request = server.bare(Method::GET, &format!("{RESOURCE_LIST}{query}")).bearer_auth(token);
        assert_eq!(names(answer(request).await.data()), expected, "{token} {query}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_feed_has_the_resources_that_a_subscriber_wants_and_may_read() {
    let server = start().await;
    let first = put(&server, &["web", "shop"], 1).await;

    let mut all = Events::open(watch(&server, ADMIN, "policy, of-a-later-release")).await;
    let mut old = Events::open(server.request(Method::GET, WATCH)).await;
    let mut web = Events::open(watch(&server, WEB, "policy")).await;
    assert_eq!(names(&all.snapshot().await.data["resources"]), ["shop", "web"]);
    assert_eq!(old.expect("snapshot").await.data.get("resources"), None);
    assert_eq!(old.expect("bookmark").await.data.get("resource_digest"), None);
    let [own]: [Resource; 1] =
        serde_json::from_value(web.expect("snapshot").await.data["resources"].take()).unwrap();
    let digest = FeedDigest::of_resource(&own.key(), own.mod_revision);
    assert_eq!(web.expect("bookmark").await.data["resource_digest"], digest.to_string());

    for (changed, rise) in [(&["shop"][..], 2), (&["shop", "web"], 3)] {
        let revision = put(&server, changed, rise).await;
        assert_eq!(names(&change(&mut all).await["resources"]), changed);
        assert_eq!(change(&mut old).await, json!({"revision": revision, "changes": []}));
    }
    let live = change(&mut web).await;
    assert_eq!(names(&live["resources"]), ["web"]);
    let mut resumed = Events::open(watch(&server, WEB, "policy").header("last-event-id", first)).await;
    assert_eq!(change(&mut resumed).await, live);

    server.post(NAMESPACE_UPDATE, json!({"name": "web", "new_name": "www"})).await.data();
    for (events, put) in [(&mut all, &["www"][..]), (&mut web, &[])] {
        let renamed = change(events).await;
        assert_eq!(renamed["changes"][0]["type"], "namespace_deleted");
        assert_eq!(names(&renamed["deleted_resources"]), ["web"]);
        assert_eq!(names(&renamed["resources"]), put);
    }

    for kinds in ["a/b", &"a,".repeat(FILTER_MAX_KINDS + 1)] {
        assert_eq!(answer(watch(&server, ADMIN, kinds)).await.field(), header::RESOURCES);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_public_kinds_are_visible_and_the_others_leave_no_gap() {
    const KINDS: &str = "internal,secret,private";
    let server = start().await;
    let mut events = Events::open(watch(&server, ADMIN, KINDS)).await;
    let first = events.snapshot().await.id.unwrap();

    for (kind, visibility) in
        KINDS.split(',').zip([Visibility::Internal, Visibility::Secret, Visibility::Private])
    {
        let changes = server.member.access_changes();
        let write = ResourceWrite {
            key: ResourceKey { kind: kind.parse().unwrap(), name: "a".parse().unwrap() },
            descriptor: Descriptor::new(Scope::Cluster, visibility, Quota { count: 1, bytes: 2 }),
            spec: Some(json!({}).try_into().unwrap()),
            if_revision: None,
        };
        server.member.propose(Command::write_resources([write]), Actor::Leader).await.unwrap();
        assert!(changes.has_changed().unwrap());
        assert_eq!(server.get(&format!("{RESOURCE_LIST}?kind={kind}")).await.field(), "kind");
    }

    for revision in [first + 1, first + 2] {
        assert_eq!(change(&mut events).await, json!({"revision": revision, "changes": []}));
    }
    let snapshot = Events::open(watch(&server, ADMIN, KINDS)).await.snapshot().await;
    assert_eq!((snapshot.id, snapshot.data.get("resources")), (Some(first + 2), None));
    assert_eq!(server.get(RESOURCE_LIST).await.data(), &json!([]));
    server.stop().await;
}

/// Returns the next change, skipping bookmarks.
pub(crate) async fn change(events: &mut Events) -> Value {
    let next = async {
        loop {
            let event = events.next().await.unwrap();
            if event.name != "bookmark" {
                assert_eq!(event.name, "change");
                return event.data;
            }
        }
    };
    tokio::time::timeout(crate::support::SOON, next).await.expect("a change should arrive")
}

#[tokio::test(flavor = "multi_thread")]
async fn subscribers_share_no_secrets_and_notice_other_rights() {
    let tokens = vec![token(ADMIN, Role::Admin, &[]), token("reader", Role::Read, &[])];
    let server = upgraded(Options { tokens, ..Options::default() }).await;
    let put = async |key: &str| {
        let spec = json!({"namespace": "web", "request_headers": {"set": {"x-key": key}}});
        let batch =
            json!({"put": [{"kind": "route", "name": "a.test", "spec": spec}], "create_namespaces": true});
        server.post(RESOURCE_BATCH, batch).await.data();
    };
    let key = |event: &Value| event["resources"][0]["spec"]["request_headers"]["set"]["x-key"].clone();
    put("first").await;

    let mut admin = Events::open(watch(&server, ADMIN, "route")).await;
    let mut reader = Events::open(watch(&server, "reader", "route")).await;
    assert_eq!(key(&admin.expect("snapshot").await.data), "first");
    let snapshot = reader.expect("snapshot").await.data;
    assert_eq!(key(&snapshot), "(withheld)");
    assert_eq!(snapshot["resources"][0]["spec"]["maintenance"], true);

    let shown: Resource = serde_json::from_value(snapshot["resources"][0].clone()).unwrap();
    let digest = FeedDigest::of_resource(&shown.key(), shown.mod_revision).to_string();
    assert_eq!(reader.expect("bookmark").await.data["resource_digest"], digest);
    assert_ne!(admin.expect("bookmark").await.data["resource_digest"], digest);

    put("second").await;
    assert_eq!(key(&change(&mut admin).await), "second");
    assert_eq!(key(&change(&mut reader).await), "(withheld)");
}

#[tokio::test(flavor = "multi_thread")]
async fn two_concurrent_changes_do_not_open_a_path_together() {
    let server = start().await;
    for round in 0..10 {
        let put = async |path: &str, spec: Value| {
            let route = json!({"kind": "route", "name": format!("{round}.test{path}"), "spec": spec});
            server.post(RESOURCE_BATCH, json!({"put": [route], "create_namespaces": true})).await.status
        };
        let closed = json!({"namespace": "web", "allow_from": ["::1"]});
        let statuses = tokio::join!(put("", closed), put("/api", json!({"namespace": "web"})));
        assert!(matches!(statuses, (200, 409) | (409, 200)), "{statuses:?}");
    }
}
