//! The editors keep a secret that they hide, and show it after a click.

use super::Dashboard;

const HAS_SECRET: &str = "document.documentElement.outerHTML.includes('geheim')";

#[tokio::test]
async fn a_secret_is_edited_unseen_and_shown_after_a_click() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let Dashboard { browser, cluster, .. } = &dashboard;

    dashboard.open_dialog("config", "Add an entry").await;
    browser.fill("dialog [name=new-name]", "shop.key").await;
    browser.fill("dialog textarea", "geheim").await;
    browser.fill("dialog [name=secret]", "yes").await;
    browser.until("dialog .command", "--secret=true").await;
    browser.confirm("Add the entry").await;

    dashboard.open_dialog("config", "Edit").await;
    browser.fill("dialog [name=description]", "of the shop").await;
    browser.until("dialog .command", "of the shop").await;
    assert_eq!(browser.value(HAS_SECRET).await, false);
    browser.confirm("Save shop.key").await;
    let entry = cluster.json("config get shop.key").await;
    assert!(
        entry["value"] == "geheim" && entry["secret"] == true && entry["description"] == "of the shop",
        "{entry}"
    );

    cluster.json("route set web.test web --request-header X-Key:geheim").await;
    dashboard.open_dialog("routes", "Edit").await;
    browser.fill("dialog [name=target]", "other").await;
    browser.until("dialog .command", "other").await;
    assert_eq!(browser.value(HAS_SECRET).await, false);
    browser.confirm("Save the route web.test").await;
    let spec = cluster.json("route list").await[0]["spec"].take();
    assert!(spec["namespace"] == "other" && spec["request_headers"]["set"]["x-key"] == "geheim", "{spec}");

    cluster.json("route set web.test --request-header X-Key:geheim2").await;
    for (page, link) in [("config", "Edit"), ("config", "Delete"), ("routes", "Edit"), ("history", "Undo")] {
        dashboard.open_dialog(page, link).await;
        assert_eq!(browser.value(HAS_SECRET).await, false, "{page}");
        browser.click("dialog a", "Show secrets").await;
        browser.until_true(HAS_SECRET).await;
    }

    dashboard.open("history").await;
    browser.click_at("main summary").await;
    browser.click("main details a", "Show secrets").await;
    browser.until("dialog", "geheim").await;
}
