//! The web page, as a browser requests it. `tests/program/page.rs` opens it in a real browser.

use std::time::Duration;

use kenger_api::token::Role;
use kenger_cluster::config::LeaseTimes;
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};

use crate::sessions::log_in;
use crate::support::events::Events;
use crate::support::{ADMIN, Answer, Options, Server, answer, token, until, upgraded};

/// Starts a request of the page's viewer. `sessions.rs` tests the cookie that stands in for the token.
fn browser(server: &Server, method: Method, path: &str, token: &str) -> RequestBuilder {
    server.bare(method, path).bearer_auth(token)
}

async fn page(server: &Server, path: &str) -> Answer {
    answer(browser(server, Method::GET, path, ADMIN)).await
}

async fn register(server: &Server, ns: &str, port: u16, version: &str) {
    let node = json!({"ns": ns, "host": "h", "port": port, "metadata": {"version": version}});
    server.post("/api/upstream/node/register", node).await.data();
}

/// Returns the value of an attribute, as a browser reads it.
pub(crate) fn attribute(html: &str, name: &str) -> String {
    let (_, rest) = html.split_once(&format!(" {name}=\"")).unwrap_or_else(|| panic!("no {name} in {html}"));
    let value = rest.split('"').next().unwrap();
    value.replace("&quot;", "\"").replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&")
}

/// Sends the request of a preview, as its button does.
pub(crate) async fn confirm(server: &Server, cookie: &str, dialog: &str) -> Answer {
    let start =
        dialog.find(" data-send=\"/ui/api").unwrap_or_else(|| panic!("nothing to confirm in {dialog}"));
    let form = &dialog[start..];
    let request = server.bare(Method::POST, &attribute(form, "data-send"));
    let request = request.header("cookie", cookie).header("x-kenger-page", "1");
    answer(request.header("content-type", "application/json").body(attribute(form, "data-body"))).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_logs_in_with_a_token_that_scripts_cannot_read() {
    let server = upgraded(Options::default()).await;
    let root = answer(server.bare(Method::GET, "/")).await;
    assert_eq!((root.status, root.header("location")), (307, Some("/ui/")));
    let stranger = answer(server.bare(Method::GET, "/ui/").header("accept-language", "zh-CN,en")).await;
    assert_eq!(stranger.status, 401);
    assert!(stranger.text.contains("/ui/login") && stranger.text.contains("令牌"), "{}", stranger.text);

    let login =
        |token: &str| server.bare(Method::POST, "/ui/login").header("x-api-token", token).json(&json!({}));
    assert_eq!(answer(login("wrong")).await.error(), "unauthenticated");
    let welcome = answer(login(ADMIN)).await;
    let cookie = welcome.header("set-cookie").unwrap();
    assert!(!cookie.contains(ADMIN), "{cookie}");
    for part in ["Path=/ui/", "HttpOnly", "SameSite=Lax"] {
        assert!(cookie.contains(part), "{part} in {cookie}");
    }
    let overview = page(&server, "/ui/").await;
    assert_eq!(overview.status, 200);
    let policy = overview.header("content-security-policy").unwrap();
    assert!(policy.contains("default-src 'none'") && !policy.contains("unsafe"), "{policy}");
    let logout = answer(browser(&server, Method::POST, "/ui/logout", ADMIN)).await;
    assert_eq!(logout.header("set-cookie"), None, "another web page cannot log the user out");
    let request = browser(&server, Method::POST, "/ui/logout", ADMIN).header("x-kenger-page", "1");
    let logout = answer(request.json(&json!({}))).await;
    assert!(logout.header("set-cookie").unwrap().contains("=; Path=/ui/; Max-Age=0"));
}

#[tokio::test(flavor = "multi_thread")]
async fn other_web_pages_cannot_use_the_cookie_to_change_anything() {
    let server = upgraded(Options::default()).await;
    register(&server, "web", 1, "v1").await;
    let body = json!({"ns": "web", "host": "h", "port": 1, "weight": 7});
    let cookie = log_in(&server, ADMIN).await;
    let request = |path| server.bare(Method::POST, path).header("cookie", &cookie).json(&body);
    assert_eq!(answer(request("/ui/api/upstream/node/weight")).await.status, 401);
    assert_eq!(answer(request("/api/upstream/node/weight")).await.status, 401);
    let own = answer(request("/ui/api/upstream/node/weight").header("x-kenger-page", "1")).await;
    assert_eq!(own.data()["weight"], 7);
}

#[tokio::test(flavor = "multi_thread")]
async fn texts_that_services_register_are_never_markup() {
    const SCRIPT: &str = "<script>alert(1)</script>\"'";
    let server = upgraded(Options::default()).await;
    register(&server, "web", 1, SCRIPT).await;
    server
        .post("/api/upstream/rollout/start", json!({"ns": "web", "to": "<img src=x>", "manual": true}))
        .await
        .data();
    for path in
        ["/ui/", "/ui/ns/web", "/ui/ns/web?q=%3Cscript%3E", "/ui/action?do=split&ns=web", "/ui/ns/%3Cb%3E"]
    {
        let html = page(&server, path).await.text;
        assert!(!html.contains("<script>") && !html.contains("<img") && !html.contains("<b>&lt;"), "{html}");
    }
    assert!(page(&server, "/ui/ns/web").await.text.contains("&lt;script&gt;alert(1)"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_page_gets_the_parts_that_have_changed() {
    let server = upgraded(Options::default()).await;
    register(&server, "web", 1, "v1").await;
    let request = browser(&server, Method::GET, "/ui/ns/web", ADMIN).header("accept", "text/event-stream");
    let mut events = Events::open(request).await;
    let first = events.expect("").await.data;
    assert!(first["nodes"].as_str().unwrap().contains("h:1") && first["traffic"].is_string());
    register(&server, "web", 2, "v2").await;
    loop {
        let parts = events.expect("").await.data;
        if parts["nodes"].as_str().is_some_and(|nodes| nodes.contains("h:2")) {
            break;
        }
    }
    server.post("/api/upstream/namespace/delete", json!({"name": "web"})).await.data();
    while events.next().await.is_some() {}
    let missing = page(&server, "/ui/ns/web").await;
    assert_eq!(missing.status, 404);
    assert!(missing.text.contains("web") && missing.header("content-type").unwrap().starts_with("text/html"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_node_counts_in_every_view() {
    let (ttl, tick) = (Duration::from_millis(200), Duration::from_millis(20));
    let lease = LeaseTimes { ttl, delete_after: 2 * ttl, tick };
    let server = upgraded(Options { lease, ..Options::default() }).await;
    let lasting = json!({"ns": "web", "host": "h", "port": 2, "ttl_seconds": 600});
    server.post("/api/upstream/node/register", lasting).await.data();
    register(&server, "web", 1, "v1").await;

    until("the node is lost", || async { page(&server, "/ui/services").await.text.contains("1/2, 1 lost") })
        .await;
    for path in ["/ui/", "/ui/ns/web"] {
        let html = page(&server, path).await.text;
        assert!(html.contains(r#"Nodes online</dt><dd class="bad">1/2<"#), "{path}: {html}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_shows_its_own_namespaces_and_offers_only_what_it_allows() {
    let tokens = vec![token(ADMIN, Role::Admin, &[]), token("reader", Role::Read, &["web"])];
    let server = upgraded(Options { tokens, ..Options::default() }).await;
    register(&server, "web", 1, "v1").await;
    register(&server, "secret", 1, "v1").await;
    server
        .post("/api/upstream/rollout/start", json!({"ns": "secret", "to": "v2", "manual": true}))
        .await
        .data();
    let route = json!({"kind": "route", "name": "secret.test", "spec": {"namespace": "secret"}});
    server.post("/api/resource/batch", json!({"put": [route]})).await.data();
    until("the change is known", || async { page(&server, "/ui/").await.text.contains("has registered") })
        .await;
    let reader = |path| answer(browser(&server, Method::GET, path, "reader"));
    let overview = reader("/ui/").await;
    assert!(overview.text.contains("/ui/ns/web") && !overview.text.contains("secret"), "{}", overview.text);
    for path in ["/ui/services", "/ui/rollouts", "/ui/routes", "/ui/history"] {
        let all = page(&server, path).await.text;
        let own = reader(path).await.text;
        assert!(all.contains("secret") && !own.contains("secret"), "{path}: {own}");
    }
    assert!(!overview.text.contains("/ui/tokens") && !overview.text.contains("/ui/config"));
    let searched = reader("/ui/history?q=secret").await.text;
    assert!(searched.contains("No change matches") && !searched.contains("entry-"), "{searched}");
    assert_eq!(reader("/ui/ns/secret").await.status, 403);
    let own = reader("/ui/ns/web").await.text;
    assert!(!own.contains("/ui/action") && page(&server, "/ui/ns/web").await.text.contains("/ui/action"));
    assert!(!reader("/ui/action?do=clear&ns=web").await.text.contains("data-send=\"/ui/api"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_request_of_each_action_is_valid_and_its_command_names_the_same_values() {
    let server = upgraded(Options::default()).await;
    register(&server, "web", 1, "v1").await;
    register(&server, "web", 2, "v2").await;
    let manual = json!({"ns": "web", "to": "v2", "from": "v1", "manual": true});
    let result = |what: &'static str| move |data: &Value| data.pointer(what).cloned().unwrap_or(Value::Null);
    type Check = (&'static str, &'static str, &'static str, Value);
    let checks: [Check; 9] = [
        ("do=weight&node=h:1&weight=300", "node weight web h:1 300", "/weight", json!(300)),
        ("do=drain&node=h:2", "node drain web h:2", "/node/draining_weight", json!(100)),
        ("do=end-drain&node=h:2", "node drain web h:2 --undo", "/node/weight", json!(100)),
        (
            "do=split&share.v1=90&share.v2=10",
            "split set web v1=90% v2=10%",
            "/split/shares",
            json!({"v1": 90, "v2": 10}),
        ),
        ("do=clear", "split clear web", "/split", Value::Null),
        ("do=pause", "rollout pause web --rollout=ID", "/state", json!("paused")),
        ("do=resume", "rollout resume web --rollout=ID", "/state", json!("running")),
        ("do=promote", "rollout promote web --from-step=1 --rollout=ID", "/step", json!(2)),
        ("do=abort", "rollout abort web --rollout=ID", "/state", json!("aborted")),
    ];
    let cookie = log_in(&server, ADMIN).await;
    for (query, command, pointer, expected) in checks {
        if query == "do=pause" {
            server.post("/api/upstream/rollout/start", manual.clone()).await.data();
            until("the first step has begun", || async {
                server.get("/api/upstream/rollout/list").await.data()[0]["rollouts"][0]["step"] == 1
            })
            .await;
        }
        let rollouts = server.get("/api/upstream/rollout/list").await;
        let command = command.replace("ID", &rollouts.data()[0]["rollouts"][0]["id"].to_string());
        let dialog = page(&server, &format!("/ui/action?ns=web&{query}")).await.text;
        assert!(dialog.contains(&format!("kengerctl {command}</code>")), "{command}: {dialog}");
        let done = confirm(&server, &cookie, &dialog).await;
        assert_eq!(result(pointer)(done.data()), expected, "{query}: {}", done.text);
        if query == "do=promote" {
            assert!(dialog.contains(r#"name="step" value="1""#) && dialog.contains("from_step"), "{dialog}");
            let refreshed = page(&server, "/ui/action?ns=web&do=promote&step=1").await.text;
            assert!(refreshed.contains("already ended") && !refreshed.contains("/ui/api"), "{refreshed}");
        }
    }
    let start = page(&server, "/ui/action?ns=web&do=start&to=v3&steps=10,100&manual=yes").await.text;
    assert!(start.contains("rollout start web --from=v1 --to=v3 --steps=10,100 --manual</code>"), "{start}");
    // The version that lost is held, and the others share the rest by their weights.
    let split = page(&server, "/ui/action?ns=web&do=split").await.text;
    assert!(split.contains("split set web '*=100%' v2=0%</code>"), "{split}");
    let typo = page(&server, "/ui/action?ns=web&do=start&to=V2").await.text;
    assert!(typo.contains("did you mean &quot;v2&quot;?") && !typo.contains("/ui/api"), "{typo}");
    let wrong = page(&server, "/ui/action?ns=web&do=split&share.v1=90&share.v2=20").await.text;
    assert!(wrong.contains("not to 110%") && !wrong.contains("/ui/api"), "{wrong}");
    assert_eq!(page(&server, "/ui/action?ns=web&do=weight&node=h:9").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn long_lists_have_pages_and_a_search() {
    let server = upgraded(Options::default()).await;
    for port in 1..=60 {
        register(&server, "web", port, if port == 60 { "odd" } else { "v1" }).await;
    }
    let rows = |html: &str| html.matches("<tr id=\"node-").count();
    let first = page(&server, "/ui/ns/web").await.text;
    assert_eq!((rows(&first), first.contains("Page 1 of 2, 60 in total")), (50, true), "{first}");
    assert_eq!(rows(&page(&server, "/ui/ns/web?page=2").await.text), 10);
    let found = page(&server, "/ui/ns/web?q=ODD").await.text;
    assert_eq!((rows(&found), found.contains("h:60")), (1, true), "{found}");
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_that_cannot_report_do_not_count_as_gateways() {
    let server = upgraded(Options::default()).await;
    until("the reader is listed", async || {
        server.get("/api/upstream/sync").await;
        let text = page(&server, "/ui/").await.text;
        text.contains("gateways (0) are up") && text.contains("1 more read the nodes")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn traffic_that_no_gateway_reports_is_unknown_and_not_zero() {
    let server = upgraded(Options::default()).await;
    register(&server, "web", 1, "v1").await;

    for path in ["/ui/", "/ui/ns/web"] {
        let html = page(&server, path).await.text;
        assert!(
            html.contains(r#"Requests/s</dt><dd class="quiet">unknown"#) && !html.contains(">0.0"),
            "{html}"
        );
    }
}
