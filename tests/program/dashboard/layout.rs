//! What the overview names, and what fits a phone.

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
