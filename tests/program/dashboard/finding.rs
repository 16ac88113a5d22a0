//! An operator finds what is wrong.

use futures_util::{StreamExt, stream};
use kenger_types::api::path;
use serde_json::json;

use super::Dashboard;

/// Registers services of ten nodes each. No route leads to them, so no gateway checks them.
async fn register_many(dashboard: &Dashboard, services: u16) {
    let register = async |index: u16| {
        dashboard.register(&format!("service-{:03}", index / 10), 10_000 + index, "v1").await;
    };
    stream::iter(0..services * 10).for_each_concurrent(50, register).await;
}

/// Checks that the first row of a list has the text, and can be seen without scrolling.
async fn assert_first_row(dashboard: &Dashboard, list: &str, text: &str) {
    let row = format!("{list} tbody tr");
    dashboard.browser.until(&row, text).await;
    let is_on_screen = format!(
        "(box => box.top >= 0 && box.bottom <= innerHeight)(document.querySelector('{row}').getBoundingClientRect())"
    );
    assert_eq!(dashboard.browser.value(&is_on_screen).await, true, "{text} in {list}");
}

#[tokio::test]
async fn only_offline_and_failing_nodes_are_red_and_unchecked_ones_are_unknown() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let browser = &dashboard.browser;
    let mut service = dashboard.start_half_failing_service().await;
    for (port, version) in [(1, "v1"), (2, "v1"), (3, "v1"), (4, "v2")] {
        dashboard.register("quiet", port, version).await;
    }
    for line in
        ["node weight quiet 127.0.0.1:2 0", "node drain quiet 127.0.0.1:3", "split set quiet v1=100 v2=0"]
    {
        dashboard.cluster.json(line).await;
    }

    browser.until("#tiles .bad", "5/6").await;
    browser.until("#tiles", "health unknown: 4").await;
    browser.until("#namespaces .bad", "1/2, 1 failing").await;
    dashboard.open("ns/web").await;
    browser.until("#tiles .bad", "1/2").await;
    browser.until("#nodes .bad", "failing: ").await;
    browser.until("#nodes .good", "online").await;
    assert_eq!(dashboard.cluster.json("ns list").await[1]["online_count"], 2);

    service.gateway.kill();
    browser.until("#tiles", "health unknown: 2").await;
    dashboard.open("ns/quiet").await;
    browser.until("#nodes tbody tr", "online health unknown").await;
    dashboard.until_count(":is(#tiles, #traffic, #nodes) :is(.bad, .held, .good)", 0).await;
}

#[tokio::test]
async fn one_click_leads_to_the_red_nodes_among_3000() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let browser = &dashboard.browser;
    register_many(&dashboard, 300).await;
    let service = dashboard.start_half_failing_service().await;
    let silent = json!({"ns": "service-299", "host": "127.0.0.2", "port": 1, "ttl_seconds": 1});
    dashboard.post(path::NODE_REGISTER, silent).await;

    browser.until("#tiles .bad", "3001/3003").await;
    browser.click_at("#tiles div:has(.bad) dt").await;
    assert_first_row(&dashboard, "#nodes", "127.0.0.2:1").await;
    browser.until("#nodes", &format!("127.0.0.1:{}", service.failing.port())).await;
    dashboard.until_count("#nodes tbody tr", 2).await;
    dashboard.until_count("#namespaces tbody tr", 2).await;

    browser.fill("main [name=health]", "unknown").await;
    dashboard.search("").await;
    browser.click("#namespaces a", "Next").await;
    browser.until("#namespaces", "Page 2 of 6, 300 in total").await;

    dashboard.open("").await;
    dashboard.search("127.0.0.1:12987").await;
    assert_first_row(&dashboard, "#nodes", "service-298").await;
}

#[tokio::test]
async fn one_search_covers_services_descriptions_addresses_versions_and_routes() {
    let Some(dashboard) = Dashboard::start().await else { return };
    register_many(&dashboard, 6).await;
    dashboard.post(path::NAMESPACE_ADD, json!({"name": "till", "description": "Checkout 收银台"})).await;
    dashboard.register("till", 7_001, "2024.06-rc").await;
    dashboard.cluster.json("route set 例子.test/购物 till").await;

    dashboard.open("services").await;
    for (text, list, shown) in [
        ("TILL", "#namespaces", "till"),
        ("收银", "#namespaces", "Checkout"),
        (":7001", "#nodes", "127.0.0.1:7001"),
        ("06-RC", "#nodes", "127.0.0.1:7001"),
        ("例子.test", "#routes", "xn--fsqu00a.test"),
        ("https://例子.test/购物/", "#routes", "例子.test/购物"),
    ] {
        dashboard.search(text).await;
        assert_first_row(&dashboard, list, shown).await;
        dashboard.browser.until("#namespaces tbody", "till").await;
        dashboard.until_count("#namespaces tbody tr", 1).await;
    }
    dashboard.search("<b>nothing").await;
    dashboard.browser.until("main", "Nothing matches the search").await;

    dashboard.open("routes").await;
    dashboard.search("例子").await;
    assert_first_row(&dashboard, "#routes", "till").await;
}

#[tokio::test]
async fn a_status_is_found_by_its_word_and_the_result_is_on_the_screen() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let silent = json!({"ns": "web", "host": "127.0.0.1", "port": 1, "ttl_seconds": 1});
    dashboard.post(path::NODE_REGISTER, silent).await;
    dashboard.register("web", 2, "v1").await;
    dashboard.register("web", 3, "v2").await;
    dashboard.cluster.json("node drain web 127.0.0.1:2").await;
    dashboard.use_chinese().await;
    dashboard.browser.resize(390, 700).await;

    for path in ["ns/web", "services"] {
        dashboard.open(path).await;
        for (word, port) in [("排空中", 2), ("draining", 2), ("离线", 1), ("在线", 3)] {
            dashboard.search(word).await;
            dashboard.until_count("#nodes tbody tr", 1).await;
            assert_first_row(&dashboard, "#nodes", &format!("127.0.0.1:{port}")).await;
        }
    }

    dashboard.cluster.json("rollout start web --from v2 --to v3 --manual").await;
    dashboard.create_token("former", "--role read").await;
    dashboard.cluster.json("token revoke former").await;
    for (path, word, list, shown) in
        [("rollouts", "等待中", "#all-rollouts", "v3"), ("tokens", "已吊销", "#tokens", "former")]
    {
        dashboard.open(path).await;
        dashboard.search(word).await;
        assert_first_row(&dashboard, list, shown).await;
    }
}
