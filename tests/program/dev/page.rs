//! Opens the web page in a real browser, as a user of `kenger dev` does.

use std::process::{Child, Command, Stdio};

use kenger_harness::http_client;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::client::{Traffic, register_silent_node};
use super::system::{System, free_base, kill};
use crate::support::{Browser, ESCAPE, eventually, skip};

/// A version of the demo service that fails each request.
struct FailingService(Child);

impl FailingService {
    fn start(system: &System) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_kenger"));
        let listen = format!("127.0.0.1:{}", free_base());
        command.args([
            "demo-service",
            "--version",
            "v3",
            "--fails",
            "--token",
            "defaultToken",
            "--listen",
            &listen,
        ]);
        command.args(["--registry", &system.api_of("member 1")]).stdout(Stdio::null()).stderr(Stdio::null());
        Self(command.spawn().unwrap())
    }
}

impl Drop for FailingService {
    fn drop(&mut self) {
        // Fails if it has ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts a browser and opens the link that `kenger dev` has printed.
async fn open(system: &System) -> Option<Browser> {
    let browser = Browser::start().await?;
    let link = system.printed_line("#token=").split_whitespace().last().unwrap().to_owned();
    browser.open(&link).await;
    browser.until("#namespaces", "demo").await;
    Some(browser)
}

#[tokio::test]
async fn each_action_of_the_page_does_what_it_says() {
    let system = System::start(&[]);
    let Some(browser) = open(&system).await else { return skip("page", "chromium-driver is not installed") };
    let (traffic, node) =
        (Traffic::start(system.gateway_url()), format!("127.0.0.1:{}", system.base() + 2_001));
    browser.click("#namespaces a", "demo").await;

    browser.click("#nodes a", "Weight").await;
    browser.fill("dialog input[name=weight]", "777").await;
    browser.until("dialog code", &format!("node weight demo {node} 777")).await;
    browser.confirm(&format!("Set the weight of {node}")).await;
    browser.until("#nodes tbody tr", "777").await;
    browser.click("#nodes a", "Drain").await;
    browser.confirm(&format!("Drain {node}")).await;
    browser.until("#nodes tbody tr", "draining").await;
    browser.click("#nodes a", "End draining").await;
    browser.confirm(&format!("End the draining of {node}")).await;
    browser.until("#nodes tbody tr", "online").await;

    browser.click("a", "Split the traffic").await;
    browser.fill("dialog input[name='share.v1']", "70").await;
    browser.fill("dialog input[name='share.v2']", "30").await;
    browser.until("dialog code", "split set demo v1=70% v2=30%").await;
    browser.confirm("Split the traffic of demo").await;
    browser.until("#traffic", "70%").await;
    browser.click("a", "Remove the split").await;
    browser.confirm("Remove the split of demo").await;
    browser.until("#traffic", "by weight").await;

    browser.click("a", "Roll out a new version").await;
    browser.fill("dialog input[name=to]", "<img src=x onerror=window.isHacked=true>").await;
    browser.until("dialog code", "onerror").await;
    browser.fill("dialog input[name=to]", "v2").await;
    browser.until("dialog code", "rollout start demo --from=v1 --to=v2").await;
    browser.confirm("Roll out a new version of demo").await;
    browser.until("#rollouts", "step 1 of").await;
    browser.until("#rollouts .verdict", "v2").await;
    for (link, button, state) in [
        ("Pause", "Pause the rollout", "paused, step 1 of"),
        ("Resume", "Resume the rollout", "running, step 1 of"),
        ("Next step", "Begin the next step", "step 2 of"),
        ("Abort", "Abort the rollout", "aborted, back to v1"),
    ] {
        browser.click("#rollouts a", link).await;
        browser.confirm(button).await;
        browser.until("#rollouts", state).await;
    }
    assert_eq!(browser.value("window.isHacked").await, Value::Null);
    assert_eq!(browser.errors().await, [""; 0], "nothing violates the policy of the page");
    let answers = traffic.stop().await;
    assert_eq!(answers.keys().collect::<Vec<_>>(), ["v1", "v2"], "{answers:?}");
}

#[tokio::test]
async fn the_page_shows_why_a_release_fails_and_survives_the_loss_of_its_member() {
    let system = System::start(&[]);
    let Some(browser) = open(&system).await else { return skip("page", "chromium-driver is not installed") };
    let traffic = Traffic::start(system.gateway_url());
    assert!(
        !browser.value("location.href").await.as_str().unwrap().contains("Token"),
        "the address has no token"
    );
    assert_eq!(browser.value("document.cookie").await, "", "scripts cannot read the token");

    // A release from the page, step by step.
    browser.click("#namespaces a", "demo").await;
    browser.click("a", "Roll out a new version").await;
    browser.fill("dialog input[name=to]", "v3").await;
    browser.fill("dialog input[name=steps]", "50,100").await;
    browser.until("dialog code", "rollout start demo --from=v1 --to=v3 --steps=50,100").await;
    browser.confirm("Roll out a new version of demo").await;
    browser.until("#rollouts", "waiting for v3 to be ready").await;
    browser.value("window.isSamePage = true").await;
    let service = FailingService::start(&system);
    browser.until("#rollouts", "rolled back to v1").await;
    browser.until("#rollouts", "returned 500").await;
    browser.until("#rollouts .timeline .stopped", "50%\nrolled back").await;
    assert_eq!(browser.errors().await, [""; 0], "nothing violates the policy of the page");

    // The gateway passes requests on to the member that it follows, which is the leader.
    let (_, pid) = system.leader();
    kill(pid, Signal::SIGKILL);
    let others = system.members_but(&system.leader().0);
    eventually_registers(&others[0]).await;
    // Nothing answers at this address, and the gateway reports why it sends no requests there.
    browser.until("#nodes tbody tr", "127.0.0.254:9000").await;
    browser.until("#nodes tbody tr", "failing: ").await;
    browser.until("#alerts", "does not respond").await;
    assert_eq!(browser.value("window.isSamePage").await, true, "it was not loaded again");
    drop(service);
    traffic.stop().await;
}

#[tokio::test]
async fn every_section_shows_markup_as_text_and_fits_a_phone() {
    const MARKUP: &str = "</textarea><img src=x onerror=window.isHacked=true>";
    let system = System::start(&[]);
    let Some(browser) = open(&system).await else { return skip("page", "chromium-driver is not installed") };

    browser.click(".tabs a", "Configuration").await;
    browser.click("a", "Add an entry").await;
    for field in ["new-name", "description", "text"] {
        browser.fill(&format!("dialog [name={field}]"), MARKUP).await;
    }
    browser.until("dialog .diff", MARKUP).await;
    browser.confirm("Add the entry").await;
    browser.click("#config a", "Edit").await;
    browser.fill("dialog textarea", &format!("{MARKUP} edited")).await;
    browser.until("dialog .diff ins", "edited").await;
    browser.confirm(&format!("Save {MARKUP}")).await;

    // An entry that is deleted during an edit does not take the typed text with it.
    browser.click("#config a", "Edit").await;
    browser.fill("dialog textarea", "not saved yet").await;
    let delete =
        http_client().build().unwrap().post(format!("{}/api/config/delete", system.api_of("member 1")));
    delete
        .bearer_auth("defaultToken")
        .json(&json!({"key": MARKUP}))
        .send()
        .await
        .unwrap()
        .error_for_status()
        .unwrap();
    browser.until("dialog", "Someone has deleted this").await;
    assert_eq!(browser.value("dialog.querySelector('textarea').value").await, "not saved yet");
    browser.press(ESCAPE).await;
    browser.respond(true).await;
    browser.click(".tabs a", "History").await;
    browser.until("#history", "config/delete").await;
    browser.click("#history a", "Undo").await;
    browser.until("dialog .diff ins", "description").await;
    browser.confirm(&browser.text("dialog [type=submit]").await).await;

    browser.click(".tabs a", "Routes and certificates").await;
    browser.click("a", "Add a route").await;
    browser.fill("dialog [name=new-name]", "shop.test").await;
    browser.fill("dialog [name=target]", "demo").await;
    browser.fill("dialog textarea", &format!("response_headers.set.x-note = '{MARKUP}'")).await;
    browser.until("dialog .diff", MARKUP).await;
    browser.confirm("Add the route").await;
    browser.until("#routes", "shop.test").await;

    browser.click(".tabs a", "Services").await;
    browser.click("#namespaces a", "demo").await;
    browser.until("#traffic", "shop.test").await;
    browser.click("a", "Roll out a new version").await;
    browser.fill("dialog input[name=to]", MARKUP).await;
    browser.until("dialog code", "onerror").await;
    browser.confirm("Roll out a new version of demo").await;

    browser.resize(390, 800).await;
    let root = browser.value("location.origin").await;
    for (path, part, text) in [
        ("", "#rollouts", "<img"),
        ("services", "#namespaces", "waiting"),
        ("ns/demo", "#rollouts", "<img"),
        ("rollouts", "#all-rollouts", "<img"),
        ("routes", "#routes", "shop.test"),
        ("config", "#config", MARKUP),
        ("cluster", "#members", "leader"),
        ("tokens", "#tokens", "all namespaces"),
        ("history", "#history", MARKUP),
    ] {
        browser.open(&format!("{}/ui/{path}", root.as_str().unwrap())).await;
        browser.until(part, text).await;
        let problems = "[document.querySelector('main img'), document.body.scrollWidth > innerWidth]";
        assert_eq!(browser.value(problems).await, json!([null, false]), "{path}");
    }

    browser.click("#history a", "Undo").await;
    browser.until("dialog .diff del", "demo").await;
    let button = browser.text("dialog [type=submit]").await;
    browser.confirm(&button).await;
    browser.click(".tabs a", "Routes and certificates").await;
    browser.until("#routes", "There are none yet").await;
    assert_eq!(browser.errors().await, [""; 0], "nothing violates the policy of the page");
}

#[tokio::test]
async fn demo_traffic_is_drawn_and_becomes_unknown_without_a_quorum() {
    let system = System::start(&["--traffic"]);
    let Some(browser) = open(&system).await else { return skip("page", "chromium-driver is not installed") };
    let rate = async || browser.text("#tiles dd").await;
    eventually("there is traffic", async || rate().await.parse().is_ok_and(|rate: f64| rate > 0.0)).await;

    browser.until("#graphs", "now").await;
    let left = "new KeyboardEvent('keydown', {key: 'ArrowLeft', bubbles: true})";
    browser.value(&format!("document.querySelector('.graph').dispatchEvent({left})")).await;
    browser.until("#tooltip", "succeeded: ").await;

    let (name, leader) = system.leader();
    kill(leader, Signal::SIGKILL);
    kill(system.pids()[usize::from(name == "member 1")], Signal::SIGKILL);
    browser.until("#alerts", "No quorum").await;
    eventually("the traffic is unknown", async || rate().await == "unknown").await;
}

#[tokio::test]
async fn an_editor_asks_before_it_overwrites_a_change_that_came_just_before_saving() {
    let system = System::start(&[]);
    let Some(browser) = open(&system).await else { return skip("page", "chromium-driver is not installed") };
    let set = |value: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_kengerctl"));
        command.args(["config", "set", "greeting", value, "--token", "defaultToken"]);
        assert!(command.args(["--endpoints", &system.api_of("member 1")]).output().unwrap().status.success());
    };

    set("first");
    browser.click(".tabs a", "Configuration").await;
    browser.click("#config a", "Edit").await;
    browser.fill("dialog textarea", "mine").await;
    browser.until("dialog .diff ins", "mine").await;

    // Without events, only the response to the request can reveal the conflict.
    browser.value("(events.close(), clearTimeout(retry), clearTimeout(typing), newest++, showAgain = () => {}, true)").await;
    set("theirs");
    browser.value("dialog.querySelector('form[data-body]').requestSubmit()").await;
    browser.until("dialog .diff del", "theirs").await;
    browser.until("dialog label.bad", "Overwrite that change").await;
    assert_eq!(browser.value("dialog.querySelector('form[data-body] [type=submit]').disabled").await, true);
}

#[tokio::test]
async fn an_api_error_has_a_chinese_headline() {
    let system = System::start(&[]);
    let Some(browser) = open(&system).await else { return skip("page", "chromium-driver is not installed") };

    browser.click(".account a", "中文").await;
    browser.click(".account button", "退出登录").await;
    browser.until("main.narrow", "请输入本集群的令牌").await;
    browser.fill("input[name=token]", "wrong").await;
    browser.click("main.narrow button", "登录").await;
    browser.until("output", "令牌缺失或无效").await;
    browser.until("output small", "token").await;
}

/// Registers a node as soon as the members have a leader again.
async fn eventually_registers(member: &str) {
    super::client::wait_until_ready(&[member.to_owned()]).await;
    register_silent_node(member, "demo", 9_000).await;
}
