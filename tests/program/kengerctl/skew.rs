//! A rollout of a site with hashed assets, which Chromium and a crawler load through two gateways.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderMap, Uri};
use axum::response::Html;
use axum::routing::get;
use kenger_harness::http_client;
use tokio::net::TcpListener;

use super::registry::gateway;
use crate::support::{Browser, Cluster, eventually, skip};

const SCRIPTS: usize = 20;
/// Each host is a user with separate cookies. Chromium sends `Sec-Fetch-*` only to those of `localhost`.
const USERS: [&str; 4] = ["a.shop.localhost", "b.shop.localhost", "a.shop.test", "b.shop.test"];

async fn serve(router: Router) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, router).await });
    address
}

/// Serves a page and its scripts, each of which reports its version.
async fn site(version: &'static str) -> SocketAddr {
    let paths: Vec<_> =
        (1..SCRIPTS).map(|index| format!("/{index}.{version}.js")).chain(["/app.js".to_owned()]).collect();
    let tags: String = paths.iter().map(|path| format!("<script src={path}></script>")).collect();
    let page =
        format!("<title>{version}</title><link rel=icon href=data:,><script>loaded = []</script>{tags}");
    let script = (
        [(CONTENT_TYPE, "text/javascript"), (CACHE_CONTROL, "no-store")],
        format!("loaded.push('{version}')"),
    );

    let mut router = Router::new().route("/", get(Html(page))).route("/api/status", get("ok"));
    for path in paths.into_iter().chain([format!("/lazy.{version}.js")]) {
        router = router.route(&path, get(script.clone()));
    }
    serve(router).await
}

/// Sends requests to the gateways in turn.
async fn load_balancer(gateways: [String; 2]) -> SocketAddr {
    let client = http_client().build().unwrap();
    let turn = Arc::new(AtomicUsize::new(0));
    serve(Router::new().fallback(async move |uri: Uri, headers: HeaderMap| {
        let gateway = &gateways[turn.fetch_add(1, Ordering::Relaxed) % gateways.len()];
        let response = client.get(format!("{gateway}{uri}")).headers(headers).send().await.unwrap();
        (response.status(), response.headers().clone(), response.bytes().await.unwrap())
    }))
    .await
}

/// Loads one more script into the open page, and checks that all have the version of the page. Returns that version.
async fn check_page(browser: &Browser) -> String {
    let loaded =
        browser.value("import(`/lazy.${document.title}.js`).then(() => [document.title, ...loaded])").await;
    let version = loaded[0].as_str().unwrap();
    assert_eq!(loaded, serde_json::json!(vec![version; SCRIPTS + 2]));
    version.to_owned()
}

/// Loads a page and one of its scripts without cookies.
async fn crawl(client: &reqwest::Client, front: SocketAddr) {
    let page = client.get(format!("http://{front}/")).send().await.unwrap().text().await.unwrap();
    let version = if page.contains("v2") { "v2" } else { "v1" };
    client.get(format!("http://{front}/1.{version}.js")).send().await.unwrap();
}

#[tokio::test]
async fn a_site_with_hashed_assets_is_released_without_a_broken_page() {
    let Some(browser) = Browser::start().await else {
        return skip(
            "a_site_with_hashed_assets_is_released_without_a_broken_page",
            "chromedriver is not installed",
        );
    };
    let cluster = Cluster::start(1).await;
    let crawler = http_client().build().unwrap();
    cluster.json(&format!("node register web {} -m version=v1 --ttl 600", site("v1").await)).await;
    let gateways = [gateway(&cluster, "web", "first").await, gateway(&cluster, "web", "second").await];
    for (_, url) in &gateways {
        eventually("the gateway serves", async || crawler.get(url).send().await.unwrap().status() == 200)
            .await;
    }
    let front = load_balancer(gateways.each_ref().map(|(_, url)| url.clone())).await;
    let open = async |user: &str| browser.open(&format!("http://{user}:{}/", front.port())).await;
    let rollout = async || cluster.json("rollout list web").await[0]["rollouts"][0].clone();

    open(USERS[0]).await;
    cluster
        .json("rollout start web --to v2 --steps 25,50,100 --step-time 1s --bake-time 1s --warm-up 1d")
        .await;
    cluster.json(&format!("node register web {} -m version=v2 --ttl 600", site("v2").await)).await;
    eventually("the first step begins", async || rollout().await["step"] != 0).await;
    assert_eq!(check_page(&browser).await, "v1");

    let mut users = USERS.iter().cycle();
    let mut moved = BTreeSet::new();
    eventually("the rollout is done", async || {
        let user = users.next().unwrap();
        open(user).await;
        for _ in 0..20 {
            crawl(&crawler, front).await;
        }
        let rollout = rollout().await;
        assert_ne!(rollout["state"], "rolled_back", "{rollout}");

        if check_page(&browser).await == "v2" {
            moved.insert(user);
        } else {
            assert!(!moved.contains(user), "{user} has moved back");
        }
        rollout["state"] == "done"
    })
    .await;

    for user in USERS {
        eventually("the user has the new version", async || {
            open(user).await;
            check_page(&browser).await == "v2"
        })
        .await;
    }
}
