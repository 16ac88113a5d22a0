//! What the overview names, what fits a phone, and what a live update leaves in place.

use super::Dashboard;

#[tokio::test]
async fn the_overview_names_the_leader() {
    let Some(dashboard) = Dashboard::start().await else { return };
    dashboard.browser.until("#tiles", "Leader\nmember 1").await;
}

#[tokio::test]
async fn a_large_count_fits_its_tile_on_a_phone() {
    let Some(dashboard) = Dashboard::start().await else { return };
    dashboard.browser.resize(390, 800).await;

    // Measured in the same script, before an event restores the real count.
    let overflow = "(tile => (tile.firstChild.data = '30005/30006', tile.scrollWidth - tile.clientWidth))\
                    (document.querySelectorAll('#tiles dd')[3])";
    assert_eq!(dashboard.browser.value(overflow).await, 0);
}

#[tokio::test]
async fn a_long_version_leaves_the_buttons_of_its_row_on_a_phone() {
    let Some(dashboard) = Dashboard::start().await else { return };
    dashboard.register("web", 65_000, &"0123456789abcdef".repeat(4)).await;
    dashboard.register("web", 1, "v1").await;
    dashboard.cluster.json("node drain web 127.0.0.1:65000").await;
    dashboard.browser.resize(390, 800).await;

    for path in ["ns/web?q=0123", "services?q=0123"] {
        dashboard.open(path).await;
        dashboard.until_count("#nodes td .button", 2).await;
        let overflow =
            "(table => table.scrollWidth - table.clientWidth)(document.querySelector('#nodes .wide'))";
        assert_eq!(dashboard.browser.value(overflow).await, 0, "{path}");
    }
}

#[tokio::test]
async fn a_phone_shows_the_restrictions_of_a_route_and_the_reason_of_a_rollout() {
    let Some(dashboard) = Dashboard::start().await else { return };
    dashboard.register("web", 1, "v1").await;
    for line in [
        "route set web.test web --allow-from 2001:db8:1111:2222:3333:4444:5555:0/112 --maintenance",
        "rollout start web --to v2 --manual",
        "rollout abort web",
    ] {
        dashboard.cluster.json(line).await;
    }
    dashboard.browser.resize(375, 800).await;

    for (path, part, text) in [
        ("routes", "#routes", "allow-from=2001:db8"),
        ("services?q=web.test", "#routes", "maintenance"),
        ("rollouts", "#all-rollouts", "aborted by"),
    ] {
        dashboard.open(path).await;
        let shown = dashboard.browser.text(part).await;
        assert!(shown.contains(text), "{path}: {shown}");
        let overflow = format!(
            "(table => table.scrollWidth - table.clientWidth)(document.querySelector('{part} .wide'))"
        );
        assert_eq!(dashboard.browser.value(&overflow).await, 0, "{path}");
    }
}

#[tokio::test]
async fn a_live_update_leaves_the_focus_on_its_link() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let browser = &dashboard.browser;
    for ns in ["web", "api"] {
        dashboard.register(ns, 1, "v1").await;
    }
    for line in ["config set m 1", "route set m.test web", "rollout start web --to v2 --manual"] {
        dashboard.cluster.json(line).await;
    }

    for (path, link, change, shown) in [
        ("config", "#config [href*=delete]", "config set added 1", "added"),
        ("routes", "#routes [href*=delete]", "route set added.test web", "added.test"),
        ("rollouts", "#all-rollouts td a", "rollout start api --to v9 --manual", "v9"),
        ("ns/web", "#rollouts [href*=abort]", "node register web 127.0.0.1:2 -m version=v2", "Next step"),
    ] {
        dashboard.open(path).await;
        let href = browser
            .value(&format!("(document.querySelector('{link}').focus(), document.activeElement.href)"))
            .await;
        dashboard.cluster.json(change).await;
        browser.until("main", shown).await;
        assert_eq!(browser.value("document.activeElement.href").await, href, "{path}");
    }

    // The focus of a deleted row passes to no other.
    dashboard.open("config").await;
    browser.value("document.querySelector('#config [href*=delete]').focus()").await;
    dashboard.cluster.json("config delete added").await;
    dashboard.until_count("#config tbody tr", 1).await;
    assert_eq!(browser.value("document.activeElement === document.body").await, true);
}
