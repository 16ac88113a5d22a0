//! The audit log, in the dashboard and in `kengerctl history`.

use kenger_types::api::path;
use serde_json::json;

use super::{Dashboard, SUBMIT};

/// Returns the names of the changed objects that `kengerctl history` lists, newest first.
async fn listed_names(dashboard: &Dashboard, arguments: &str) -> Vec<String> {
    let entries = dashboard.cluster.json(&format!("history {arguments}")).await;
    let changes = entries.as_array().unwrap().iter().flat_map(|entry| entry["changes"].as_array().unwrap());
    changes.filter_map(|change| Some(change["name"].as_str()?.to_owned())).collect()
}

#[tokio::test]
async fn the_history_of_a_service_has_its_routes() {
    let Some(dashboard) = Dashboard::start().await else { return };
    for line in ["ns add shop", "ns add webshop", "route set early.test shop"] {
        dashboard.cluster.json(line).await;
    }
    dashboard.post(path::NAMESPACE_UPDATE, json!({"name": "shop", "new_name": "web"})).await;
    for line in ["route set moved.test web", "route set moved.test webshop", "route set other.test webshop"] {
        dashboard.cluster.json(line).await;
    }

    dashboard.open("history").await;
    dashboard.search("web").await;
    let shown = dashboard.browser.text("#history").await;
    assert_eq!(["moved.test", "other.test"].map(|name| shown.matches(name).count()), [2, 0], "{shown}");
    assert!(shown.contains("route/set early.test"), "{shown}");

    let mut names = listed_names(&dashboard, "web").await;
    names.dedup();
    assert_eq!(names, ["moved.test", "early.test"]);
}

#[tokio::test]
async fn the_history_is_filtered_by_a_key_or_any_other_text() {
    let Some(dashboard) = Dashboard::start().await else { return };
    for line in ["config set shop/限额&x 1", "config set other 1 --reason incident-7", "config set other 2"]
    {
        dashboard.cluster.json(line).await;
    }

    dashboard.open("history").await;
    for (text, count) in
        [("shop/限额&x", 1), ("other", 2), ("Incident-7", 1), ("config/add", 2), ("no <such> text", 0)]
    {
        dashboard.search(text).await;
        dashboard.browser.until("h2", "Audit log").await;
        dashboard.until_count(".audit > li", count).await;
    }
    assert_eq!(listed_names(&dashboard, "--key other").await, ["other", "other"]);
}

#[tokio::test]
async fn an_entry_is_found_by_its_revision_and_by_its_status() {
    let Some(dashboard) = Dashboard::start().await else { return };
    for line in ["config set kept a", "config set greeting hello"] {
        dashboard.cluster.json(line).await;
    }
    let entry = dashboard.cluster.json("history").await[0].take();
    let revision = entry["revision"].to_string();
    dashboard.cluster.json(&format!("undo {revision}")).await;

    dashboard.open("history").await;
    for text in [&revision, "Undone", "已撤销"] {
        dashboard.search(text).await;
        dashboard.until_count(&format!("#entry-{}", entry["id"]), 1).await;
        dashboard.until_count(".audit > li", 1).await;
    }
}

#[tokio::test]
async fn an_entry_shows_its_clock_time_and_its_author_on_a_phone() {
    let Some(dashboard) = Dashboard::start().await else { return };
    dashboard.cluster.json("config set greeting hello").await;
    let entry = dashboard.cluster.json("history").await[0].take();

    dashboard.browser.resize(390, 800).await;
    dashboard.open("history").await;
    let clock = format!("new Date({}).toTimeString().slice(0, 8)", entry["time"]);
    let clock = dashboard.browser.value(&clock).await;
    let shown = dashboard.browser.text(".audit summary").await;
    for expected in [&clock, &entry["actor"]["token"]] {
        assert!(shown.contains(expected.as_str().unwrap()), "{expected} in {shown}");
    }
}

#[tokio::test]
async fn an_entry_that_is_undone_offers_no_undo() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let browser = &dashboard.browser;
    dashboard.cluster.json("config set greeting hello").await;
    let entry = dashboard.cluster.json("history").await[0].take();
    let row = format!("#entry-{}", entry["id"]);
    let button = format!("{row} [data-dialog]");

    dashboard.open_dialog("history", "Undo").await;
    let undo = dashboard.cluster.json(&format!("undo {}", entry["revision"])).await;
    dashboard.until_count(&button, 0).await;
    browser.until(&row, "undone").await;
    browser.until("dialog", "already undid it").await;
    dashboard.until_count(SUBMIT, 0).await;

    dashboard.cluster.json(&format!("undo {}", undo["revision"])).await;
    dashboard.until_count(&button, 1).await;
}

#[tokio::test]
async fn the_history_of_a_service_has_the_keys_that_are_named_after_it() {
    let Some(dashboard) = Dashboard::start().await else { return };
    dashboard.cluster.json("ns add shop").await;
    for key in ["shop.limit", "shop/name", "shopping.limit", "shop-admin.limit"] {
        dashboard.cluster.json(&format!("config set {key} 1")).await;
    }

    dashboard.open("history?q=shop").await;
    let shown = dashboard.browser.text("#history").await;
    let found = ["shop.limit", "shop/name", "shopping", "shop-admin"].map(|key| shown.contains(key));
    assert_eq!(found, [true, true, false, false], "{shown}");
}

#[tokio::test]
async fn a_batch_shows_its_size_in_a_search_and_its_undo_names_all_keys() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let keys: Vec<_> = (10..25).map(|number| format!("key-{number}")).collect();
    let put: Vec<_> = keys.iter().map(|key| json!({"key": key, "value": "a", "value_type": "str"})).collect();
    dashboard.post(path::CONFIG_BATCH, json!({"put": put})).await;

    for search in ["", "?q=key-12"] {
        dashboard.open(&format!("history{search}")).await;
        dashboard.browser.until(".audit summary", "15 changes").await;
    }
    let listed = dashboard.cluster.ctl("history --key key-12").await.1;
    assert!(listed.contains("and 14 more"), "{listed}");

    dashboard.open_dialog("history?q=key-12", "Undo").await;
    let shown = dashboard.browser.text("dialog").await;
    assert!(keys.iter().all(|key| shown.contains(key)), "{shown}");
}
