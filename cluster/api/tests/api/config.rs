//! The configuration: values and their types, pages, its feed, and the tokens in it.

use kenger_api::token::{Role, Token};
use reqwest::Method;
use serde_json::{Value, json};

use crate::support::events::Events;
use crate::support::{ADMIN, Answer, Options, Server, answer, cluster, one, token};

const ADD: &str = "/api/config/add";
const UPDATE: &str = "/api/config/update";
const DELETE: &str = "/api/config/delete";

async fn add(server: &Server, key: &str, value: Value, value_type: &str) -> Answer {
    server.post(ADD, json!({"key": key, "value": value, "value_type": value_type})).await
}

/// Returns the keys on one page of the results.
async fn keys(server: &Server, query: &str) -> Vec<String> {
    let page = server.get(&format!("/api/config/search?{query}")).await;
    let items = page.data()["items"].as_array().unwrap();
    items.iter().map(|entry| entry["key"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn values_are_converted_to_their_type_or_refused() {
    let server = one(Options::default()).await;
    for (value, value_type, stored) in [
        (json!("text\n灰度"), "str", json!("text\n灰度")),
        (json!(5000), "str", json!("5000")),
        (json!(-5), "int", json!(-5)),
        (json!(" 42 "), "int", json!(42)),
        (json!(1), "float", json!(1.0)),
        (json!("0.1"), "float", json!(0.1)),
        (json!("True"), "bool", json!(true)),
        (json!({"b": [1, null], "a": "5"}), "json", json!({"a": "5", "b": [1, null]})),
        (json!("5"), "json", json!("5")),
        (Value::Null, "json", Value::Null),
    ] {
        let added = add(&server, "k", value.clone(), value_type).await;
        assert_eq!((&added.data()["value"], &added.data()["value_type"]), (&stored, &json!(value_type)));
        let listed = server.get("/api/config/list").await;
        assert_eq!(listed.data()["items"], json!([added.data()]));
        server.post(DELETE, json!({"key": "k"})).await.data();
    }
    let deep = (0..65).fold(json!(1), |inner, _| json!([inner]));
    let long = "x".repeat(256 << 10);
    for (value, value_type, says) in [
        (json!([1]), "str", "must be text"),
        (Value::Null, "str", "must be text"),
        (json!(1.5), "int", "an integer of 64 bits"),
        (json!(u64::MAX), "int", "an integer of 64 bits"),
        (json!("five"), "float", "a number"),
        (json!("inf"), "float", "a number"),
        (json!(1), "bool", "true or false"),
        (deep, "json", "more than 64 lists and objects"),
        (json!(long), "str", "at most 262144 bytes"),
    ] {
        let refused = add(&server, "k", value, value_type).await;
        assert_eq!(refused.field(), "value");
        assert!(refused.json["message"].as_str().unwrap().contains(says), "{}", refused.text);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_changes_what_it_names_and_errors_have_the_status_that_kengerkit_expects() {
    let server = one(Options::default()).await;
    let entry = add(&server, "a", json!("30"), "str").await.data().clone();
    let exists = add(&server, "a", json!(1), "int").await;
    assert_eq!((exists.status, exists.error()), (400, "config_exists"));
    let update = async |mut change: Value| {
        change["id"] = entry["id"].clone();
        server.post(UPDATE, change).await
    };
    let typed = update(json!({"value_type": "int"})).await;
    assert_eq!((&typed.data()["value"], &typed.data()["description"]), (&json!(30), &json!("")));
    let described = update(json!({"description": "seconds"})).await;
    assert_eq!(described.data()["value"], 30);
    let again = update(json!({"value": 30})).await;
    assert_eq!(again.data(), described.data(), "nothing has changed");
    assert_eq!(update(json!({"value": "soon"})).await.field(), "value");
    let late = update(json!({"value": 1, "if_revision": entry["mod_revision"]})).await;
    assert_eq!((late.status, late.error()), (409, "revision_mismatch"));
    for body in [json!({"id": 99}), json!({"key": "nope"})] {
        for path in [UPDATE, DELETE] {
            let missing = server.post(path, body.clone()).await;
            assert_eq!((missing.status, missing.error()), (400, "config_not_found"), "{path} {body}");
        }
    }
    assert_eq!(server.post(DELETE, json!({})).await.field(), "key");
    assert_eq!(server.post(DELETE, json!({"id": 1, "key": "a"})).await.field(), "id");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn simultaneous_updates_of_one_value_all_succeed() {
    let servers = cluster(3, Options::default()).await;
    add(&servers[0], "a", json!(0), "int").await.data();
    let updates = (1..=20).map(|i| servers[i % 3].post(UPDATE, json!({"key": "a", "value": i.to_string()})));
    let mut values: Vec<_> =
        futures_util::future::join_all(updates).await.iter().map(|it| it.data()["value"].as_u64()).collect();
    values.sort();
    assert_eq!(values, (1..=20).map(Some).collect::<Vec<_>>());
    for server in servers {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_begins_with_the_exact_key_and_has_pages() {
    let server = one(Options::default()).await;
    for i in 0..101 {
        add(&server, &format!("0{i:03}-key"), json!(i), "int").await.data();
    }
    add(&server, "key", json!("found"), "str").await.data();
    assert_eq!(keys(&server, "key=key&page=1&page_size=100").await[..2], ["key", "0000-key"]);
    assert_eq!(keys(&server, "key=-key&page=11").await, ["0100-key"]);
    assert_eq!(keys(&server, "key=-key&page=12").await, [""; 0]);
    assert_eq!(keys(&server, "key=%2Bkey").await, [""; 0]);
    let all = server.get("/api/config/list").await;
    let counts = |name: &str| all.data()[name].as_u64().unwrap();
    assert_eq!((counts("total"), counts("page"), counts("page_size")), (102, 1, 10));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_feed_of_the_configuration_shows_its_changes_and_the_other_feed_leaves_no_gap() {
    let servers = cluster(3, Options::default()).await;
    let [first, second, ..] = &servers[..] else { panic!() };
    let secret = add(first, "secret", json!("geheim"), "str").await.data().clone();
    let open = |path: &str| second.request(Method::GET, path);
    let (mut config, mut nodes) =
        (Events::open(open("/api/config/watch")).await, Events::open(open("/api/upstream/watch")).await);
    let snapshot = config.snapshot().await;
    assert_eq!(snapshot.data["config"], json!([secret]));
    assert!(!nodes.snapshot().await.data.to_string().contains("geheim"));

    first.post("/api/upstream/namespace/add", json!({"name": "web"})).await.data();
    let updated = first.post(UPDATE, json!({"key": "secret", "value": "geheim 2"})).await;
    first.post(DELETE, json!({"key": "secret"})).await.data();
    let revision = updated.data()["mod_revision"].as_u64().unwrap();
    let change = config.expect("change").await;
    assert_eq!(change.id, Some(revision));
    assert_eq!(change.data["config"], json!([{"type": "config_put", "entry": updated.data()}]));
    let deleted = json!([{"type": "config_deleted", "id": secret["id"], "key": "secret"}]);
    assert_eq!(config.expect("change").await.data["config"], deleted);
    assert_eq!(nodes.expect("change").await.id, Some(revision - 1));
    for revision in [revision, revision + 1] {
        assert_eq!(nodes.expect("change").await.data, json!({"revision": revision, "changes": []}));
    }
    // It resumes on another member.
    let resumed = servers[2].request(Method::GET, "/api/config/watch").header("last-event-id", revision);
    let mut resumed = Events::open(resumed).await;
    resumed.expect("bookmark").await;
    assert_eq!(resumed.expect("change").await.data["config"], deleted);
    for server in servers {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_limits_lists_snapshots_and_changes() {
    let server = one(Options::default()).await;
    for key in ["my.shop.a", "shop", "shop.a", "shop.b", "shopping"] {
        add(&server, key, json!(1), "int").await.data();
    }
    assert_eq!(keys(&server, "prefix=shop.").await, ["shop.a", "shop.b"]);
    assert_eq!(keys(&server, "prefix=shop&key=ping").await, ["shopping"]);

    let watch = server.request(Method::GET, "/api/config/watch").header("x-kenger-prefix", "shop%2Eb");
    let mut events = Events::open(watch).await;
    let snapshot = events.snapshot().await.data;
    assert_eq!((snapshot["config"].as_array().unwrap().len(), snapshot.get("readable_prefixes")), (1, None));
    for key in ["shop.c", "shop.b.c"] {
        add(&server, key, json!(1), "int").await.data();
    }
    assert_eq!(events.expect("change").await.data["config"][0]["entry"]["key"], "shop.b.c");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_admins_and_tokens_with_an_explicit_permission_see_the_configuration() {
    let allowed = Token { allows_config: true, ..Token::clone(&token("app", Role::Read, &["shop"])) };
    let tokens = vec![
        token(ADMIN, Role::Admin, &[]),
        token("reader", Role::Read, &[]),
        token("gateway", Role::Gateway, &[]),
        token("service", Role::Register, &[]),
        token("shop-admin", Role::Admin, &["shop"]),
        allowed.into(),
    ];
    let server = one(Options { tokens, ..Options::default() }).await;
    let ask = async |token: &str, method: Method, path: &str, body: Value| {
        answer(server.bare(method, path).bearer_auth(token).json(&body)).await
    };
    for path in ["/api/config/list", "/api/config/search?key=a", "/api/config/watch"] {
        for token in ["reader", "gateway", "service", "shop-admin"] {
            let refused = ask(token, Method::GET, path, json!({})).await;
            assert_eq!((refused.status, refused.error()), (403, "permission_denied"), "{token} {path}");
        }
    }
    let body = json!({"key": "a", "value": 1, "value_type": "int"});
    assert_eq!(ask("service", Method::POST, ADD, body.clone()).await.status, 403);
    ask("app", Method::POST, ADD, body).await.data();
    assert_eq!(ask("app", Method::GET, "/api/config/list", json!({})).await.data()["total"], 1);

    // It must not make itself an admin.
    let tokens = json!({"key": "api_tokens", "value": ["mine"], "value_type": "json"});
    assert_eq!(ask("app", Method::POST, ADD, tokens.clone()).await.status, 403);
    ask(ADMIN, Method::POST, ADD, tokens.clone()).await.data();
    assert_eq!(ask("app", Method::POST, UPDATE, json!({"key": "api_tokens", "value": []})).await.status, 403);
    assert_eq!(ask("app", Method::POST, DELETE, json!({"key": "api_tokens"})).await.status, 403);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn api_tokens_are_valid_on_every_member_until_they_are_removed_and_only_their_hashes_are_returned() {
    let servers = cluster(3, Options::default()).await;
    let status = async |server: &Server, token: &str| {
        answer(server.bare(Method::GET, "/api/upstream/node/list").bearer_auth(token)).await.status
    };
    let written = add(&servers[0], "api_tokens", json!(["first", "second"]), "json").await;
    let hashes = written.data()["value"].clone();
    assert!(hashes[0].as_str().unwrap().starts_with("sha256:") && !written.text.contains("first"));
    for server in &servers {
        // A linearizable read makes the member catch up.
        server.get("/api/config/list").await.data();
        for (token, expected) in [("first", 200), ("second", 200), ("third", 401), (ADMIN, 200)] {
            assert_eq!(status(server, token).await, expected, "{token}");
        }
        assert_eq!(status(server, hashes[0].as_str().unwrap()).await, 401, "a hash is no token");
    }
    // Writing back the hashes changes nothing.
    let same = servers[1].post(UPDATE, json!({"key": "api_tokens", "value": hashes})).await;
    assert_eq!(same.data()["mod_revision"], written.data()["mod_revision"]);

    // A token removes another one, then itself.
    let watch = |token| servers[2].bare(Method::GET, "/api/upstream/watch").bearer_auth(token);
    let (mut first, mut second) = (Events::open(watch("first")).await, Events::open(watch("second")).await);
    let poll = format!("/api/upstream/sync?since={}&wait=60s", written.data()["mod_revision"]);
    let poll = servers[2].waiting_poll(servers[2].bare(Method::GET, &poll).bearer_auth("first")).await;
    let update = async |token: &str, value: Value| {
        let body = json!({"key": "api_tokens", "value": value});
        answer(servers[0].bare(Method::POST, UPDATE).bearer_auth(token).json(&body)).await
    };
    update("second", json!([hashes[1]])).await.data();
    for (events, what) in [(&mut first, "first"), (&mut second, "second")] {
        events.snapshot().await;
        if what == "second" {
            assert_eq!(events.expect("change").await.data["changes"], json!([]));
            update("second", json!([])).await.data();
        }
        let end = loop {
            let event = events.next().await.expect("an event with the reason");
            if event.name == "leader" {
                break event;
            }
        };
        assert_eq!(end.data["reason"], "the token was changed", "{what}");
    }
    assert_eq!(poll.await.unwrap().error(), "unauthenticated", "a request that waits ends with its token");
    assert_eq!((status(&servers[0], "second").await, status(&servers[0], ADMIN).await), (401, 200));
    for server in servers {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_token_is_refused_in_the_next_request_to_the_same_member() {
    let servers = cluster(3, Options::default()).await;
    add(&servers[0], "api_tokens", json!([]), "json").await.data();
    for round in 0..5 {
        for server in &servers {
            let set = async |value| server.post(UPDATE, json!({"key": "api_tokens", "value": value})).await;
            let status = async || {
                answer(server.bare(Method::GET, "/api/upstream/node/list").bearer_auth("brief")).await.status
            };
            set(json!(["brief"])).await.data();
            assert_eq!(status().await, 200, "round {round}");
            set(json!([])).await.data();
            assert_eq!(status().await, 401, "round {round}");
        }
    }
    for server in servers {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_own_tokens_stays_open_whatever_the_configuration_has() {
    let server = one(Options { tokens: Vec::new(), ..Options::default() }).await;
    add(&server, "api_tokens", json!(["secret"]), "json").await.data();
    assert_eq!(answer(server.bare(Method::GET, "/api/upstream/node/list")).await.status, 200);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_email_is_refused_with_a_reason() {
    let server = one(Options::default()).await;
    let body =
        json!({"target_email": "a@b.example", "title": "t", "content": "c", "token": "x", "is_html": true});
    let refused = server.post("/api/tools/email/_send", body).await;
    assert_eq!((refused.status, refused.error()), (501, "not_implemented"));
    assert!(refused.json["message"].as_str().unwrap().contains("sends no emails"), "{}", refused.text);
    server.stop().await;
}
