//! Typed text is not lost without a question, and is never stored.

use serde_json::json;

use super::Dashboard;
use crate::support::{ESCAPE, TOKEN};

const DRAFT: &str = "not saved yet";

async fn start_draft(dashboard: &Dashboard) {
    dashboard.cluster.json("config set greeting hello").await;
    dashboard.open_dialog("config", "Edit").await;
    dashboard.browser.fill("dialog textarea", DRAFT).await;
    dashboard.browser.until("dialog .diff ins", DRAFT).await;
}

#[tokio::test]
async fn escape_and_leaving_ask_before_they_discard_a_draft() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let browser = &dashboard.browser;
    start_draft(&dashboard).await;

    // A page cannot prevent the second `cancel` event.
    for _ in 0..2 {
        browser.press(ESCAPE).await;
        assert_eq!(browser.respond(false).await, "Discard what you have typed?");
        assert_eq!(
            browser.value("[dialog.open, dialog.querySelector('textarea').value]").await,
            json!([true, DRAFT])
        );
    }
    // The driver would hide the browser's own question.
    let may_leave = "dispatchEvent(new Event('beforeunload', {cancelable: true}))";
    assert_eq!(browser.value(may_leave).await, false);

    browser.press(ESCAPE).await;
    browser.respond(true).await;
    assert_eq!(browser.value(&format!("[dialog.open, {may_leave}]")).await, json!([false, true]));

    dashboard.open_dialog("config", "Edit").await;
    browser.press(ESCAPE).await;
    browser.until_true("!dialog.open").await;
}

#[tokio::test]
async fn a_draft_survives_the_end_of_the_session() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let browser = &dashboard.browser;
    dashboard.log_in_as("alice", "--role admin").await;
    start_draft(&dashboard).await;

    dashboard.cluster.json("token revoke alice").await;
    browser.until("dialog", "Your session has ended").await;
    let stored = "[localStorage.length, sessionStorage.length, document.cookie, history.state, dialog.querySelector('form').autocomplete]";
    assert_eq!(browser.value(stored).await, json!([0, 0, "", null, "off"]));

    browser.fill("dialog [name=token]", TOKEN).await;
    browser.click("dialog button", "Log in").await;
    browser.click("dialog button:enabled", "Save greeting").await;
    browser.until_true("!document.querySelector('.token')?.innerText.includes('alice')").await;
    assert_eq!(dashboard.cluster.json("config get greeting").await["value"], DRAFT);
}
