//! The dialogs and buttons of rollouts.

use super::{Dashboard, SUBMIT};

/// Starts a dashboard whose service `web` has equal nodes of v1 and v2. That of v1 is the younger one.
async fn with_two_versions() -> Option<Dashboard> {
    let dashboard = Dashboard::start().await?;
    dashboard.register("web", 2, "v2").await;
    dashboard.register("web", 1, "v1").await;
    Some(dashboard)
}

#[tokio::test]
async fn the_dialog_offers_the_older_version_as_the_old_one() {
    let Some(dashboard) = with_two_versions().await else { return };
    dashboard.open_dialog("ns/web", "Roll out a new version").await;
    assert_eq!(dashboard.browser.value("dialog.querySelector('[name=from]').value").await, "v1");
}

#[tokio::test]
async fn errors_name_the_fields_of_the_dialog() {
    let Some(dashboard) = with_two_versions().await else { return };
    let browser = &dashboard.browser;
    dashboard.cluster.json("rollout start web --from v1 --to v2 --manual").await;
    dashboard.open("ns/web").await;
    browser.until("#rollouts", "step 1 of").await;
    dashboard.cluster.json("rollout abort web").await;

    dashboard.open_dialog("ns/web", "Roll out a new version").await;
    browser.fill("dialog [name=to]", "V2").await;
    browser.until("dialog [role=alert]", "name the old one with `--from`").await;
    browser.fill("dialog [name=to]", "v2").await;
    for checkbox in ["manual", "again"] {
        browser.until("dialog [role=alert]", &format!("`--{checkbox}`")).await;
        browser.until(&format!("dialog label:has([name={checkbox}])"), &format!("(--{checkbox})")).await;
        browser.value(&format!("dialog.querySelector('[name={checkbox}]').click()")).await;
    }
    browser.confirm("Roll out a new version of web").await;
    browser.until("#rollouts", "step 1 of").await;
}

#[tokio::test]
async fn the_last_promotion_completes_the_rollout() {
    let Some(dashboard) = with_two_versions().await else { return };
    let browser = &dashboard.browser;
    dashboard.cluster.json("rollout start web --from v1 --to v2 --manual --steps 50,100").await;

    dashboard.open_dialog("ns/web", "Next step").await;
    browser.confirm("Begin the next step").await;
    browser.click("#rollouts a", "Complete").await;
    browser.confirm("Complete the rollout").await;
    browser.until("#rollouts", "done, v2 has replaced v1").await;

    dashboard.open_dialog("ns/web?q=127.0.0.1:2", "Drain").await;
    browser.until("dialog li.bad", r#"* has 100% of "web", but no node that serves"#).await;
}

#[tokio::test]
async fn a_promotion_warns_while_no_node_of_the_new_version_serves() {
    let Some(dashboard) = with_two_versions().await else { return };
    let browser = &dashboard.browser;
    dashboard.cluster.json("rollout start web --from v1 --to v2 --manual --steps 50,100").await;

    for (link, title) in [("Next step", "Begin the next step"), ("Complete", "Complete the rollout")] {
        dashboard.open_dialog("ns/web", link).await;
        dashboard.cluster.json("node drain web 127.0.0.1:2").await;
        browser.until("dialog li.bad", r#"of "web", but no node that serves"#).await;

        dashboard.cluster.json("node drain web 127.0.0.1:2 --undo").await;
        dashboard.until_count("dialog li.bad", 0).await;
        browser.confirm(title).await;
    }
}

#[tokio::test]
async fn a_promotion_warns_of_each_service_of_a_joint_release() {
    let Some(dashboard) = with_two_versions().await else { return };
    dashboard.register("api", 3, "v6").await;
    dashboard.register("api", 4, "v7").await;
    dashboard.cluster.json("split set web v1=100 v2=0").await;
    dashboard.cluster.json("split set api v6=100 v7=0").await;
    dashboard.cluster.json("rollout start web=v2,api=v7 --manual").await;

    dashboard.open_dialog("ns/web", "Next step").await;
    dashboard.cluster.json("node drain api 127.0.0.1:4").await;
    dashboard.browser.until("dialog li.bad", r#"of "api", but no node that serves"#).await;
    dashboard.until_count("dialog li.bad", 1).await;

    dashboard.cluster.json("node drain api 127.0.0.1:4 --undo").await;
    dashboard.until_count("dialog li.bad", 0).await;
}

#[tokio::test]
async fn the_old_version_is_not_taken_out_without_a_warning_while_it_stands_in() {
    let Some(dashboard) = with_two_versions().await else { return };
    let browser = &dashboard.browser;
    dashboard.cluster.json("rollout start web --from v1 --to v2 --manual --steps 100").await;
    dashboard.open_dialog("ns/web", "Complete").await;
    browser.confirm("Complete the rollout").await;
    browser.until("#rollouts", "done, v2 has replaced v1").await;

    for action in ["weight&weight=0", "drain"] {
        dashboard.cluster.json("node weight web 127.0.0.1:2 100").await;
        dashboard.open(&format!("action?do={action}&ns=web&node=127.0.0.1:1")).await;
        browser.until("#action", "gets no new requests").await;
        assert!(!browser.text("#action").await.contains("no node that serves"));

        dashboard.cluster.json("node weight web 127.0.0.1:2 0").await;
        dashboard.open(&format!("action?do={action}&ns=web&node=127.0.0.1:1")).await;
        browser.until("li.bad", "leaves no node that serves").await;
    }

    dashboard.cluster.json("split set web v2").await;
    dashboard.register("web", 3, "v1").await;
    dashboard.register("web", 4, "v0").await;
    for port in [1, 4] {
        dashboard.open(&format!("action?do=drain&ns=web&node=127.0.0.1:{port}")).await;
        browser.until("#action", "gets no new requests").await;
        dashboard.until_count("li.bad", 0).await;
    }
}

#[tokio::test]
async fn a_stale_dialog_steers_neither_another_rollout_nor_past_a_pause() {
    let Some(dashboard) = with_two_versions().await else { return };
    let browser = &dashboard.browser;
    dashboard.cluster.json("rollout start web --from v1 --to v2 --manual").await;

    for (link, colleague, message, state) in [
        ("Next step", "rollout pause web", "Someone has paused the rollout", "paused"),
        ("Abort", "rollout start web --to v3 --manual --replace", "the rollout has ended", "waiting"),
    ] {
        dashboard.open_dialog("ns/web", link).await;
        // As after a lost connection, the dialog is not refreshed.
        browser.value("(events.close(), clearTimeout(retry), clearTimeout(typing), newest++, true)").await;
        dashboard.cluster.json(colleague).await;

        browser.value(&format!("document.querySelector('{SUBMIT}').click()")).await;
        browser.until("dialog", message).await;
        assert_eq!(dashboard.cluster.json("ns list").await[0]["rollout"]["state"], state);
    }
}

#[tokio::test]
async fn a_token_gets_no_buttons_for_a_rollout_that_it_may_only_read() {
    let Some(dashboard) = Dashboard::start().await else { return };
    for ns in ["own", "joint", "other"] {
        dashboard.register(ns, 1, "v1").await;
    }
    dashboard.cluster.json("rollout start own=v2 --manual").await;
    dashboard.cluster.json("rollout start joint=v2,other=v2 --manual").await;
    dashboard.log_in_as("team", "--role admin --ns own,joint --read-ns other").await;

    for path in ["", "rollouts"] {
        dashboard.open(path).await;
        dashboard.until_count(".rollout", 3).await;
        let steered = "[...document.querySelectorAll('.rollout:has([data-dialog]) h2 a')].map(link => link.innerText).join()";
        assert_eq!(dashboard.browser.value(steered).await, "own", "{path}");
    }
}

#[tokio::test]
async fn a_resume_dialog_ends_no_pause_of_a_later_step() {
    let Some(dashboard) = with_two_versions().await else { return };
    dashboard.cluster.json("rollout start web --from v1 --to v2 --manual").await;
    dashboard.open("ns/web").await;
    dashboard.browser.until("#rollouts", "step 1 of").await;
    dashboard.cluster.json("rollout pause web").await;

    dashboard.open_dialog("ns/web", "Resume").await;
    for action in ["resume", "promote", "pause"] {
        dashboard.cluster.json(&format!("rollout {action} web")).await;
    }
    dashboard.browser.until("dialog", "Step 1 has already ended").await;
    dashboard.until_count(SUBMIT, 0).await;
}
