//! Issued tokens: their lifecycle on all members, and their grants.

use kenger_api::token::{Role, TokenHash};
use kenger_cluster::state::{Actor, Command, ResourceWrite};
use kenger_types::resource::ResourceKey;
use kenger_types::trust::{Pin, split_token};
use reqwest::Method;
use serde_json::{Value, json};

use crate::gateways::report;
use crate::support::events::Events;
use crate::support::{ADMIN, Answer, Options, Server, answer, cluster, one, token, until};

const CREATE: &str = "/api/token/create";
const LIST: &str = "/api/token/list";
const NODES: &str = "/api/upstream/node/list";
const STALE_NODES: &str = "/api/upstream/node/list?consistency=stale";
const REGISTER: &str = "/api/upstream/node/register";

/// Creates a token that is valid for a minute.
pub(crate) async fn create(server: &Server, name: &str, rights: Value) -> String {
    create_with_ttl(server, name, rights, 60).await
}

pub(crate) async fn create_with_ttl(server: &Server, name: &str, rights: Value, seconds: u32) -> String {
    let created = server.post(CREATE, json!({"name": name, "rights": rights, "ttl_seconds": seconds})).await;
    created.data()["token"].as_str().unwrap().to_owned()
}

pub(crate) async fn revoke(server: &Server, name: &str) -> Answer {
    server.post("/api/token/revoke", json!({"name": name})).await
}

pub(crate) async fn get(server: &Server, token: &str, path: &str) -> Answer {
    answer(server.bare(Method::GET, path).bearer_auth(token)).await
}

pub(crate) async fn post(server: &Server, token: &str, path: &str, body: Value) -> Answer {
    answer(server.bare(Method::POST, path).bearer_auth(token).json(&body)).await
}

pub(crate) async fn watch(server: &Server, token: &str, path: &str) -> Events {
    Events::open(server.bare(Method::GET, path).bearer_auth(token)).await
}

/// Reads a stream to its end, and returns the reason.
async fn end_of(events: Events) -> String {
    events.last().await.unwrap().data["reason"].as_str().unwrap().to_owned()
}

#[track_caller]
pub(crate) fn assert_error(answer: &Answer, status: u16, says: &str) {
    let message = answer.json["message"].as_str().unwrap();
    assert!(answer.status == status && message.contains(says), "{status} {says}: {}", answer.text);
}

fn column<'a>(list: &'a Value, field: &str) -> Vec<&'a str> {
    list.as_array().unwrap().iter().map(|item| item[field].as_str().unwrap()).collect()
}

fn node(ns: &str) -> Value {
    json!({"ns": ns, "host": "127.0.0.1", "port": 1})
}

fn entry(key: &str) -> Value {
    json!({"key": key, "value": ["text"], "value_type": "json"})
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_works_on_every_member_immediately_and_its_revocation_ends_all_streams() {
    let servers = cluster(3, Options::default()).await;
    let token = create(&servers[0], "app", json!({"role": "read", "read_config": ["*"]})).await;
    let (pin, secret) = split_token(&token).unwrap();
    assert_eq!(pin, servers[0].member.pin());

    let mut streams = Vec::new();
    let mut polls = Vec::new();
    for server in servers.iter().rev() {
        get(server, secret, STALE_NODES).await.data();
        let since = server.member.state().revision();
        let poll = server.bare(Method::GET, &format!("/api/upstream/sync?ns=quiet&since={since}&wait=50s"));
        polls.push(server.waiting_poll(poll.bearer_auth(secret)).await);
        for path in ["/api/upstream/watch?consistency=stale", "/api/config/watch?consistency=stale"] {
            streams.push(watch(server, &token, path).await);
        }
    }

    let revoked = revoke(&servers[1], "app").await;
    assert_eq!(revoked.data()["status"], "revoked");
    for server in &servers {
        assert_error(&get(server, &token, NODES).await, 401, "the token \"app\" was revoked at 2");
    }
    for stream in streams {
        assert!(end_of(stream).await.contains("was revoked"));
    }
    for poll in polls {
        assert_error(&poll.await.unwrap(), 401, "was revoked");
    }
    assert_eq!(revoke(&servers[2], "app").await.data(), revoked.data());

    let successor = create(&servers[2], "app", json!({"role": "read"})).await;
    get(&servers[0], &successor, NODES).await.data();
    assert_error(&get(&servers[0], &token, NODES).await, 401, "was revoked");
    assert_error(&get(&servers[0], "kgt_guess", NODES).await, 401, "does not know the token");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_admin_cannot_outrun_a_follower() {
    let mut servers = cluster(3, Options::default()).await;
    servers.sort_by_key(|server| server.member.leadership().is_leader);
    let [follower, _, leader] = &servers[..] else { panic!() };

    for (path, body) in
        [("/api/config/add", entry("api_tokens")), ("/api/cluster/member/remove", json!({"id": 9}))]
    {
        let token = create(leader, "ops", json!({"role": "admin"})).await;
        get(follower, &token, NODES).await.data();
        revoke(leader, "ops").await.data();
        assert_error(&post(follower, &token, path, body).await, 401, "was revoked");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn revocation_ends_a_waiting_drain() {
    let server = one(Options::default()).await;
    let token = create(&server, "app", json!({"role": "register"})).await;
    server.post(REGISTER, node("web")).await.data();
    report(&server, 1, &json!(0), json!({})).await;

    let mut drain = node("web");
    drain["wait"] = "50s".into();
    let (ended, _) = tokio::join!(post(&server, &token, "/api/upstream/node/drain", drain), async {
        until("the drain waits", async || server.member.state().nodes().all(|node| node.is_draining)).await;
        revoke(&server, "app").await
    });
    assert_error(&ended, 401, "was revoked");
}

#[tokio::test(flavor = "multi_thread")]
async fn revocation_ends_a_backup_download() {
    let server = one(Options::default()).await;
    let token = create(&server, "cron", json!({"role": "admin"})).await;
    // With the copies in the audit log, this is more than the sockets buffer.
    for key in 0..32 {
        let entry = json!({"key": format!("k{key}"), "value": "x".repeat(250_000), "value_type": "str"});
        server.post("/api/config/add", entry).await.data();
    }

    let download = server.bare(Method::GET, "/api/cluster/backup").bearer_auth(token).send().await.unwrap();
    assert_eq!(download.status(), 200);
    revoke(&server, "cron").await.data();
    assert!(download.bytes().await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn api_tokens_cannot_list_an_issued_token() {
    let server = one(Options::default()).await;
    let earlier = create(&server, "app", json!({"role": "read"})).await;
    revoke(&server, "app").await.data();
    let active = create(&server, "app", json!({"role": "read"})).await;
    let hash = format!("sha256:{:x}", TokenHash::of_secret(&active));

    for path in ["/api/config/add", "/api/config/update"] {
        for token in [&earlier, &active, &hash] {
            let list = json!({"key": "api_tokens", "value": ["other", token], "value_type": "json"});
            assert_error(&server.post(path, list).await, 400, "the issued token \"app\"");
        }
        server.post(path, entry("api_tokens")).await.data();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn expiry_ends_requests_and_streams_without_any_write() {
    let server = one(Options::default()).await;
    let token = create(&server, "app", json!({"role": "read"})).await;

    let mut stream = watch(&server, &token, "/api/upstream/watch").await;
    stream.snapshot().await;
    server.clock.set_offset_ms(60_000);

    assert!(end_of(stream).await.contains("expired"));
    assert_error(&get(&server, &token, NODES).await, 401, "the token \"app\" expired at 2");
    assert_eq!(column(server.get(LIST).await.data(), "status"), ["active", "expired"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_quorum_known_tokens_read_stale_data_until_they_expire() {
    let mut servers = cluster(3, Options::for_lost_quorum()).await;
    let server = servers.remove(0);
    let token = create(&server, "app", json!({"role": "admin"})).await;
    get(&server, &token, NODES).await.data();
    let brief = create_with_ttl(&server, "brief", json!({"role": "read"}), 3).await;
    until("the member has the token", async || server.member.read_barrier().await.is_ok()).await;
    for other in servers {
        other.stop().await;
    }
    until("the quorum is lost", async || server.member.leadership().leader.is_none()).await;

    get(&server, &token, STALE_NODES).await.data();
    assert_eq!(post(&server, &token, REGISTER, node("shop")).await.error(), "no_leader");
    assert_eq!(get(&server, "kgt_created_elsewhere", STALE_NODES).await.error(), "no_leader");
    assert_eq!(get(&server, "wrong", STALE_NODES).await.status, 401);

    until("the token ends", async || get(&server, &brief, STALE_NODES).await.status != 200).await;
    assert_error(&get(&server, &brief, STALE_NODES).await, 401, "expired");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_grant_allows_no_change_of_the_other_namespace() {
    let server = one(Options::default()).await;
    let foreign_node = server.post(REGISTER, node("pay")).await.data()["id"].clone();
    server.post(REGISTER, node("shop")).await.data();
    server.post(REGISTER, node("vault")).await.data();
    let foreign_id = server.get("/api/upstream/namespace/list").await.data()[0]["id"].clone();

    for (grant, value, visible) in [
        ("read_namespaces", json!(["pay"]), &["pay", "shop"][..]),
        ("read_all_namespaces", json!(true), &["pay", "shop", "vault"]),
    ] {
        let token =
            create(&server, grant, json!({"role": "admin", "namespaces": ["shop", "spare"], grant: value}))
                .await;
        assert_eq!(column(get(&server, &token, NODES).await.data(), "ns"), visible);
        let snapshot = watch(&server, &token, "/api/upstream/watch").await.snapshot().await.data;
        assert_eq!(column(&snapshot["namespaces"], "name"), visible);
        assert_eq!(
            get(&server, &token, "/api/upstream/sync?ns=vault").await.status == 200,
            visible.contains(&"vault")
        );

        let page = get(&server, &token, "/ui/ns/pay").await;
        assert!(page.status == 200 && !page.text.contains("/ui/action"), "{}", page.text);
        post(&server, &token, REGISTER, node("shop")).await.data();

        for (path, body) in [
            ("upstream/node/register", node("pay")),
            ("upstream/node/deregister", node("pay")),
            ("upstream/node/drain", node("pay")),
            ("upstream/heartbeat", node("pay")),
            ("upstream/node/delete", json!({"id": foreign_node})),
            ("upstream/split/clear", json!({"ns": "pay"})),
            ("upstream/rollout/start", json!({"ns": "pay", "to": "v2"})),
            ("upstream/namespace/update", json!({"name": "pay", "new_name": "spare"})),
            ("upstream/namespace/update", json!({"id": foreign_id, "new_name": "spare"})),
            ("upstream/namespace/update", json!({"name": "shop", "new_name": "pay"})),
            ("token/create", json!({"name": "more", "rights": {"role": "admin"}})),
            ("token/revoke", json!({"name": grant})),
            ("config/add", entry("api_tokens")),
        ] {
            let denied = post(&server, &token, &format!("/api/{path}"), body).await;
            assert_eq!(denied.status, 403, "{grant} {path}: {}", denied.text);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn key_prefixes_limit_every_access_to_the_configuration() {
    let server = one(Options::default()).await;
    let add = async |key| server.post("/api/config/add", entry(key)).await.data()["id"].clone();
    let hidden = add("vault.key").await;
    let read_only = add("common.url").await;
    let rights = json!({"role": "read", "read_config": ["common."], "write_config": ["shop.*"]});
    let token = create(&server, "shop", rights).await;

    // Subscribers with different grants must not share a snapshot.
    let mut all = watch(&server, ADMIN, "/api/config/watch").await;
    let mut own = watch(&server, &token, "/api/config/watch").await;
    assert_eq!(column(&all.snapshot().await.data["config"], "key"), ["common.url", "vault.key"]);
    assert_eq!(column(&own.snapshot().await.data["config"], "key"), ["common.url"]);

    add("vault.other").await;
    let denied = Some("permission_denied");
    let not_found = Some("config_not_found");
    for (action, body, error) in [
        ("add", entry("shop.limit"), None),
        ("update", entry("shop.limit"), None),
        ("add", entry("shopping"), denied),
        ("add", entry("common.new"), denied),
        ("update", json!({"id": read_only, "description": "x"}), denied),
        ("delete", json!({"id": read_only}), denied),
        ("delete", json!({"key": "vault.other"}), denied),
        ("delete", json!({"key": "vault.missing"}), denied),
        ("update", json!({"id": hidden, "description": "x"}), not_found),
        ("delete", json!({"id": hidden}), not_found),
    ] {
        let result = post(&server, &token, &format!("/api/config/{action}"), body.clone()).await;
        assert!(
            result.json["error"].as_str() == error && !result.text.contains("vault.key"),
            "{action} {body}: {}",
            result.text
        );
    }

    let mut received = String::new();
    while !received.contains("shop.limit") {
        received += &own.next().await.unwrap().data.to_string();
    }
    assert!(!received.contains("vault"), "{received}");
    let page = get(&server, &token, "/api/config/list").await;
    assert_eq!(column(&page.data()["items"], "key"), ["common.url", "shop.limit"]);
    assert_eq!(get(&server, &token, "/api/config/search?key=vault").await.data()["total"], 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_prefix_covers_api_tokens() {
    let server = one(Options::default()).await;
    let rights = json!({"role": "admin", "namespaces": ["shop"], "write_config": ["*", "api_tokens*"]});
    let token = create(&server, "shop", rights).await;
    assert_eq!(post(&server, &token, "/api/config/add", entry("api_tokens")).await.status, 403);

    let id = server.post("/api/config/add", entry("api_tokens")).await.data()["id"].clone();
    assert_eq!(post(&server, &token, "/api/config/update", entry("api_tokens")).await.status, 403);
    assert_eq!(
        post(&server, &token, "/api/config/update", json!({"id": id, "value": ["mine"]})).await.error(),
        "config_not_found"
    );
    assert_eq!(get(&server, &token, "/api/config/list").await.data()["total"], 0);
    assert_eq!(watch(&server, &token, "/api/config/watch").await.snapshot().await.data["config"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn configured_tokens_are_listed_and_work_with_a_pin() {
    let pin = Pin::of(b"any CA");
    let tokens = vec![token(ADMIN, Role::Admin, &[]), token("viewer", Role::Read, &["shop"])];
    let server = one(Options { tokens, ..Options::default() }).await;
    let listed = json!({"key": "api_tokens", "value": [pin.token("old")], "value_type": "json"});
    server.post("/api/config/add", listed).await.data();
    create(&server, "ci", json!({"role": "gateway"})).await;

    for token in [&pin.token("viewer"), &pin.token("old"), "old"] {
        get(&server, token, NODES).await.data();
    }
    let list = server.get(LIST).await;
    assert_eq!(column(list.data(), "name"), [ADMIN, "api_tokens", "ci", "viewer"]);
    assert_eq!(column(list.data(), "source"), ["settings", "api_tokens", "issued", "settings"]);
    assert_eq!(list.data()[2]["created_by"], ADMIN);
    assert!(
        list.text.split(|c: char| !c.is_ascii_hexdigit()).all(|digits| digits.len() < 32),
        "{}",
        list.text
    );

    assert_error(&revoke(&server, "viewer").await, 409, "SIGHUP");
    assert_error(&revoke(&server, "api_tokens").await, 409, "configuration entry");
    assert_error(&revoke(&server, "nobody").await, 409, "no token \"nobody\"");
    for name in ["viewer", "api_tokens", "ci"] {
        let request = json!({"name": name, "rights": {"role": "read"}});
        assert_error(&server.post(CREATE, request).await, 409, "choose another");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn misleading_rights_are_rejected() {
    let server = one(Options::default()).await;
    let many: Vec<_> = (0..1_000).map(|number| format!("namespace-{number}")).collect();
    for (rights, says) in [
        (json!({"role": "admin", "namespace": ["shop"]}), "namespace"),
        (json!({"role": "read", "read_namespaces": ["shop"]}), "reads all of them"),
        (json!({"role": "admin", "read_config": ["shop."]}), "the whole configuration"),
        (json!({"role": "gateway", "namespaces": ["a"], "read_namespaces": ["b"]}), "a gateway reports"),
        (json!({"role": "gateway", "namespaces": ["a"], "read_all_namespaces": true}), "a gateway reports"),
        (json!({"role": "read", "read_config": [""]}), "must not be empty"),
        (json!({"role": "read", "read_config": ["*.url"]}), "only at its end"),
        (json!({"role": "read", "namespaces": many}), "8192 bytes"),
    ] {
        assert_error(&server.post(CREATE, json!({"name": "a", "rights": rights})).await, 400, says);
    }
    let request = json!({"name": "a", "rights": {"role": "read"}, "ttl_seconds": 0});
    assert_eq!(server.post(CREATE, request).await.field(), "ttl_seconds");
}

#[tokio::test(flavor = "multi_thread")]
async fn at_the_quota_only_ended_tokens_make_room() {
    let server = one(Options::default()).await;
    create(&server, "first", json!({"role": "read"})).await;
    let first = server.member.state().resource_records("token").next().unwrap().clone();
    let copies = (1..1_000).map(|number| ResourceWrite {
        key: ResourceKey { kind: first.key.kind.clone(), name: format!("copy-{number}").parse().unwrap() },
        descriptor: first.descriptor,
        spec: Some(first.spec.clone()),
        if_revision: None,
    });
    server.member.propose(Command::write_resources(copies), Actor::Leader).await.unwrap();

    let request = json!({"name": "more", "rights": {"role": "read"}});
    assert_error(&server.post(CREATE, request.clone()).await, 409, "1000 active tokens");
    revoke(&server, "first").await.data();
    server.post(CREATE, request).await.data();
    assert_error(&revoke(&server, "first").await, 409, "no token");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_authentication_issues_no_tokens() {
    let server = one(Options { tokens: Vec::new(), ..Options::default() }).await;
    let request = json!({"name": "planted", "rights": {"role": "admin"}});
    assert_error(&server.post(CREATE, request).await, 409, "--insecure-no-auth");
    assert_eq!(get(&server, "kgt_anything", LIST).await.data(), &json!([]));
}
