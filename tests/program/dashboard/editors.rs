//! What the editors of routes, policies and configuration entries save.

use std::fs;

use kenger_harness::{Service, http_client};
use serde_json::{Value, json};

use super::{Dashboard, SUBMIT};
use crate::support::{Cluster, ENTER, EXIT_USAGE, eventually};

const TICK: &str = "dialog.querySelector('[name=overwrite]').click()";

async fn append(dashboard: &Dashboard, line: &str) {
    let text = dashboard.browser.value("dialog.querySelector('textarea').value").await;
    dashboard.browser.fill("dialog textarea", &format!("{}{line}\n", text.as_str().unwrap())).await;
}

async fn spec(cluster: &Cluster, kind: &str) -> Value {
    let exported = cluster.json("export").await;
    exported.as_array().unwrap().iter().find(|resource| resource["kind"] == kind).unwrap()["spec"].clone()
}

#[tokio::test]
async fn an_appended_option_takes_effect_or_is_an_error() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let Dashboard { browser, cluster, .. } = &dashboard;
    cluster.json("route set web.test web --hsts").await;
    let headers = spec(cluster, "route").await["response_headers"].take();

    dashboard.open_dialog("routes", "Edit").await;
    append(&dashboard, "rate = \"1/m\"").await;
    browser.confirm("Save the route web.test").await;
    let route = spec(cluster, "route").await;
    assert_eq!((&route["rate"], &route["response_headers"]), (&json!("1/m"), &headers));

    dashboard.open_dialog("routes", "Edit").await;
    append(&dashboard, "allow_from = ['127.0.0.1']").await;
    browser.confirm("Save the route web.test").await;
    assert!(spec(cluster, "route").await["allow_from"].is_array());

    dashboard.open_dialog("routes", "Edit").await;
    append(&dashboard, "brust = \"5\"").await;
    browser.until("dialog [role=alert]", "unknown field").await;
    browser.fill("dialog textarea", "[response_headers.set]\nrate = '1/m'").await;
    browser.until("dialog [role=alert]", "rate is an option of the route").await;
    browser.value("dialog.close()").await;

    cluster.json("policy set web --auto-rollout").await;
    dashboard.open_dialog("ns/web", "Edit the policy").await;
    append(&dashboard, "balance.method = 'least_requests'").await;
    browser.confirm("Save the policy of web").await;
    assert_eq!(spec(cluster, "policy").await["balance"]["method"], "least_requests");
}

#[tokio::test]
async fn apply_rejects_an_option_below_headers_and_reads_every_export() {
    let cluster = Cluster::start(1).await;
    cluster.json("route set web.test web --hsts --request-header Timeout:Infinite").await;
    let exported = cluster.ctl("export --show-secrets").await.1;
    let file = cluster.directory().join("routes.toml");
    let apply = format!("apply {}", file.display());
    let before = cluster.json("export").await;

    fs::write(&file, exported.replace("\n# By these digests", "allow_from = '127.0.0.1'\n#")).unwrap();
    let (code, _, error) = cluster.ctl(&apply).await;
    assert!(code == EXIT_USAGE && error.contains("allow_from is an option of the route"), "{code}: {error}");

    fs::write(&file, exported).unwrap();
    cluster.json(&apply).await;
    assert_eq!(cluster.json("export").await, before);
}

#[tokio::test]
async fn a_password_is_typed_and_only_its_hash_is_shown() {
    const PASSWORD: &str = "芝麻 open:sesame";
    let Some(dashboard) = Dashboard::start().await else { return };
    let Dashboard { browser, cluster, .. } = &dashboard;
    let service = Service::start().await.unwrap();
    dashboard.register("web", service.port(), "v1").await;
    cluster.json("route set web.test web --allow-http").await;
    let gateway = dashboard.start_gateway();

    dashboard.open_dialog("routes", "Edit").await;
    browser.fill("dialog [type=password]", &"x".repeat(300)).await;
    browser.until("dialog [role=alert]", "a password must have 1 to 256 bytes").await;
    browser.fill("dialog [type=password]", PASSWORD).await;
    browser.until("dialog", "Enter the user for this password").await;
    browser.fill("dialog [name=user]", "ann").await;
    browser.until("dialog .command", "passwords.ann = \"pbkdf2_sha256$").await;
    let sent = "dialog.outerHTML + location.href + [...new FormData(dialog.querySelector('form'))]";
    assert!(!browser.value(sent).await.as_str().unwrap().contains("sesame"));

    browser.value("dialog.querySelector('[type=password]').focus()").await;
    browser.press(ENTER).await;
    browser.until_true(&format!("document.activeElement.matches('{SUBMIT}')")).await;
    browser.confirm("Save the route web.test").await;
    assert_eq!(browser.value("dialog.querySelector('[type=password]').value").await, "");

    let client = http_client().build().unwrap();
    for (password, status) in [("wrong", 401), (PASSWORD, 200)] {
        eventually(&format!("the gateway responds with {status}"), async || {
            let request = client.get(format!("http://{}/", gateway.http)).header("host", "web.test");
            request.basic_auth("ann", Some(password)).send().await.is_ok_and(|it| it.status() == status)
        })
        .await;
    }
    assert!(!cluster.ctl("history -o json").await.1.contains("sesame"));
    assert!(!fs::read_to_string(cluster.directory().join("member-1.log")).unwrap().contains("sesame"));
}

#[tokio::test]
async fn a_conflict_shows_each_field_that_it_would_overwrite() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let Dashboard { browser, cluster, .. } = &dashboard;
    cluster.json("config set limit 1 --type str --description mine").await;

    for action in ["Delete", "Edit"] {
        dashboard.open_dialog("config", action).await;
        cluster.json(&format!("config set limit 1 --type int --description before-{action}")).await;
        browser.until("dialog", "Someone has changed this").await;
        browser.until("dialog", &format!("- before-{action}")).await;
    }
    cluster.json("config set limit 1 --type float").await;
    browser.until("dialog", "- float\n+ int").await;
}

#[tokio::test]
async fn a_draft_creates_a_deleted_object_again() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let Dashboard { browser, cluster, .. } = &dashboard;
    cluster.json("config set greeting hello --description kept").await;
    cluster.json("route set web.test web").await;

    for (page, name, draft) in [("config", "greeting", "hi"), ("route", "web.test", "compress = true")] {
        dashboard.open_dialog(&page.replace("route", "routes"), "Edit").await;
        browser.fill("dialog textarea", draft).await;
        cluster.json(&format!("{page} delete {name}")).await;
        browser.until("dialog", "Someone has deleted this").await;
        dashboard.until_count(&format!("{SUBMIT}:disabled"), 1).await;
        browser.value(TICK).await;
        browser.confirm(&format!("Create {name} again")).await;
    }
    let entry = cluster.json("config get greeting").await;
    assert_eq!([&entry["value"], &entry["description"]], ["hi", "kept"]);
    assert_eq!(spec(cluster, "route").await, json!({"namespace": "web", "compress": true}));

    dashboard.open("action?do=config&name=other").await;
    browser.until("main", "no longer possible").await;
}
