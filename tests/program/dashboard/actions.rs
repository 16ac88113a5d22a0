//! An action does what its dialog said.

use serde_json::{Value, json};

use super::{Dashboard, SUBMIT};
use crate::support::{ENTER, TOKEN};

/// Waits for the question about a colleague's change, and checks that the button is disabled until the box is ticked.
async fn agree_to_overwrite(dashboard: &Dashboard, change: &str) {
    let browser = &dashboard.browser;
    browser.until("dialog label.bad", change).await;
    assert_eq!(browser.value(&format!("document.querySelector('{SUBMIT}').disabled")).await, true);
    browser.value("dialog.querySelector('[name=overwrite]').click()").await;
}

async fn shares(dashboard: &Dashboard) -> Value {
    dashboard.cluster.json("ns list").await[0]["split"]["shares"].take()
}

#[tokio::test]
async fn json_that_would_change_is_rejected() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let browser = &dashboard.browser;
    dashboard.open_dialog("config", "Add an entry").await;
    browser.fill("dialog [name=new-name]", "sim").await;
    browser.fill("dialog [name=type]", "json").await;

    for (text, error) in [
        (r#"{"iccid": 89860012345678901234}"#, "89860012345678901234 has more than 64 bits"),
        (r#"[{"a": 1, "a": 2}]"#, r#"the key "a" twice"#),
    ] {
        browser.fill("dialog textarea", text).await;
        browser.until("dialog [role=alert]", error).await;
        dashboard.until_count(SUBMIT, 0).await;
    }

    browser.fill("dialog textarea", r#"{"iccid": 18446744073709551615}"#).await;
    browser.confirm("Add the entry").await;
    assert_eq!(dashboard.cluster.json("config get sim").await["value"], json!({"iccid": u64::MAX}));
}

#[tokio::test]
async fn a_drain_dialog_never_turns_into_its_opposite() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let browser = &dashboard.browser;
    dashboard.register("web", 1, "v1").await;
    dashboard.register("web", 2, "v1").await;

    dashboard.open_dialog("ns/web", "Drain").await;
    browser.value(&format!("document.querySelector('{SUBMIT}').focus()")).await;
    dashboard.cluster.json("node drain web 127.0.0.1:1").await;
    browser.until("dialog", "127.0.0.1:1 is already draining").await;
    browser.press(ENTER).await;
    dashboard.until_count(SUBMIT, 0).await;
    assert_eq!(dashboard.node(1).await["draining_weight"], 100);

    dashboard.open_dialog("ns/web", "End draining").await;
    dashboard.cluster.json("node drain web 127.0.0.1:1 --undo").await;
    browser.until("dialog", "127.0.0.1:1 is not draining").await;
    dashboard.until_count(SUBMIT, 0).await;
}

#[tokio::test]
async fn the_weight_dialog_asks_before_it_overwrites_a_colleague() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let browser = &dashboard.browser;
    dashboard.register("web", 1, "v1").await;

    dashboard.open_dialog("ns/web", "Weight").await;
    browser.fill("dialog [name=weight]", "50").await;
    browser.until("dialog code", "127.0.0.1:1 50").await;
    dashboard.cluster.json("node weight web 127.0.0.1:1 0").await;
    browser.value(&format!("document.querySelector('{SUBMIT}').click()")).await;
    browser.until("dialog label.bad", "to 0.").await;
    assert_eq!(dashboard.node(1).await["weight"], 0);

    agree_to_overwrite(&dashboard, "to 0.").await;
    browser.confirm("Set the weight of 127.0.0.1:1").await;
    assert_eq!(dashboard.node(1).await["weight"], 50);

    // A restart of the service changes the node, but not its weight.
    dashboard.open_dialog("ns/web", "Weight").await;
    browser.fill("dialog [name=weight]", "60").await;
    dashboard.register("web", 1, "v2").await;
    browser.confirm("Set the weight of 127.0.0.1:1").await;
    assert_eq!(dashboard.node(1).await["weight"], 60);
}

#[tokio::test]
async fn the_split_dialogs_ask_before_they_overwrite_a_colleague() {
    let Some(dashboard) = Dashboard::start().await else { return };
    dashboard.register("web", 1, "v1").await;
    dashboard.register("web", 2, "v2").await;

    for (link, button, result) in [
        ("Split the traffic", "Split the traffic of web", json!({"v1": 50, "v2": 50})),
        ("Remove the split", "Remove the split of web", Value::Null),
    ] {
        dashboard.open_dialog("ns/web", link).await;
        dashboard.cluster.json("split set web v1=100 v2=0").await;
        agree_to_overwrite(&dashboard, "v1=100%, v2=0%").await;
        dashboard.browser.confirm(button).await;
        assert_eq!(shares(&dashboard).await, result);
    }
}

#[tokio::test]
async fn remarks_count_only_nodes_that_serve() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let browser = &dashboard.browser;
    let service = dashboard.start_half_failing_service().await;
    let working = format!("127.0.0.1:{}", service.working.port());

    dashboard.open_dialog(&format!("ns/web?q={working}"), "Drain").await;
    browser.until("dialog li.bad", "leaves no node that serves").await;

    dashboard.register("web", service.failing.port(), "v2").await;
    dashboard.open_dialog("ns/web", "Split the traffic").await;
    browser.fill("dialog [name='share.v1']", "70").await;
    browser.fill("dialog [name='share.v2']", "30").await;
    browser.until("dialog li.bad", r#"v2 has 30% of "web", but no node that serves"#).await;
    browser.confirm("Split the traffic of web").await;

    dashboard.cluster.json("split set web v1=100 v2=0").await;
    for (page, link) in [("ns/web", "Remove the split"), ("history", "Undo")] {
        dashboard.open_dialog(page, link).await;
        browser.until("dialog", r#"on standby get requests of "web" again: v2"#).await;
    }
}

#[tokio::test]
async fn an_undo_warns_before_it_takes_out_the_last_node() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let service = dashboard.start_half_failing_service().await;
    let working = format!("127.0.0.1:{}", service.working.port());

    for (earlier, warnings) in [(0, 1), (10, 0), (200, 0)] {
        dashboard.cluster.json(&format!("node weight web {working} {earlier}")).await;
        dashboard.cluster.json(&format!("node weight web {working} 300")).await;
        dashboard.open_dialog("history", "Undo").await;
        dashboard.browser.until("dialog", "get back their earlier values").await;
        dashboard.until_count("dialog li.bad", warnings).await;
    }
}

#[tokio::test]
async fn the_route_editor_reads_its_text_as_kengerctl_does() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let browser = &dashboard.browser;
    dashboard.open_dialog("routes", "Add a route").await;
    browser.fill("dialog [name=new-name]", "例子.test").await;
    browser.fill("dialog [name=target]", "web").await;

    for (text, error) in [
        ("namespace = 'demo'", r#"namespace = "demo", but the field Namespace has web"#),
        ("burst = inf", "not a finite number"),
    ] {
        browser.fill("dialog textarea", text).await;
        browser.until("dialog [role=alert]", error).await;
        dashboard.until_count(SUBMIT, 0).await;
    }

    browser.fill("dialog textarea", "namespace = 'web'").await;
    browser.confirm("Add the route").await;
    browser.until("#routes", "xn--fsqu00a.test").await;
}

#[tokio::test]
async fn the_share_of_all_other_versions_can_be_edited() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let browser = &dashboard.browser;
    dashboard.register("web", 1, "v1").await;
    dashboard.register("web", 2, "v2").await;
    dashboard.cluster.json("split set web v1=50 v2=30 *=20").await;

    dashboard.open_dialog("ns/web", "Split the traffic").await;
    assert_eq!(browser.value("dialog.querySelector('[name=\"share.*\"]')?.value").await, "20");
    browser.fill("dialog [name='share.*']", "1,0").await;
    browser.until("dialog [role=alert]", "All others: a share is").await;
    browser.fill("dialog [name='share.*']", "10").await;
    browser.fill("dialog [name='share.v1']", "60").await;

    // A version that appears before them takes no typed share.
    dashboard.register("web", 3, "v0").await;
    dashboard.until_count("dialog [name='share.v0']", 1).await;
    browser.confirm("Split the traffic of web").await;
    assert_eq!(shares(&dashboard).await, json!({"v1": 60, "v2": 30, "*": 10}));
}

#[tokio::test]
async fn the_errors_of_each_editor_have_a_chinese_headline() {
    let Some(dashboard) = Dashboard::start().await else { return };
    dashboard.register("web", 1, "v1").await;
    dashboard.cluster.json("config set limit 1 --type int").await;
    dashboard.cluster.json("route set web.test web").await;
    dashboard.use_chinese().await;

    for (path, link, field, detail) in [
        ("config", "编辑", "text", "an integer"),
        ("routes", "编辑", "text", "line 1"),
        ("ns/web", "编辑策略", "text", "line 1"),
        ("ns/web", "权重", "weight", "weight"),
        ("ns/web", "划分流量", "share.v1", "a share"),
    ] {
        dashboard.open_dialog(path, link).await;
        dashboard.browser.fill(&format!("dialog [name='{field}']"), "wrong").await;
        dashboard.browser.until("dialog [role=alert]", "参数无效").await;
        dashboard.browser.until("dialog [role=alert] small", detail).await;
    }
}

#[tokio::test]
async fn an_oversized_value_gets_a_message_also_through_a_gateway() {
    let Some(mut dashboard) = Dashboard::start().await else { return };
    let service = dashboard.start_half_failing_service().await;
    dashboard.root = format!("http://{}/ui/", service.admin);
    let browser = &dashboard.browser;

    dashboard.open(&format!("#token={TOKEN}")).await;
    browser.until("h1", "Overview").await;
    dashboard.use_chinese().await;
    dashboard.open_dialog("config", "添加配置项").await;
    browser.fill("dialog [name=new-name]", "large").await;

    for (bytes, headline) in [(300_000, "参数无效"), (1_200_000, "请求过大")] {
        browser.fill("dialog textarea", &"a long line ".repeat(bytes / 12)).await;
        browser.until("dialog [role=alert]", headline).await;
        assert!(!browser.text("dialog [role=alert]").await.contains('{'));
        assert_eq!(browser.value("dialog.querySelector('textarea').value.length").await, bytes);
    }
    browser.fill("dialog textarea", "small").await;
    browser.confirm("添加配置项").await;
}

#[tokio::test]
async fn an_action_also_works_in_a_tab_of_its_own() {
    let Some(dashboard) = Dashboard::start().await else { return };
    dashboard.register("web", 1, "v1").await;

    dashboard.open("action?do=weight&ns=web&node=127.0.0.1:1").await;
    dashboard.browser.fill("[name=weight]", "777").await;
    dashboard.browser.click("button:enabled", "Set the weight of 127.0.0.1:1").await;
    dashboard.browser.until("#nodes", "777").await;
    assert_eq!(dashboard.browser.errors().await, [""; 0], "leaving is not taken for the loss of a draft");
}
