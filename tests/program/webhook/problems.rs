//! The webhook of `kengerctl webhook set`, and notifications about problems.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use kenger_harness::{Process, http_client};
use serde_json::Value;

use super::receiver::{self, Call, Receiver};
use super::{cluster, log, restart, summary, wait_for_metric};
use crate::support::{Cluster, TOKEN, eventually, free_address, kenger};

async fn subscribe(cluster: &Cluster, receiver: &Receiver) {
    cluster
        .json(&format!("webhook set http://{}/geheim --events problems --delay 1s", receiver.address))
        .await;
}

/// Returns the next request about a problem with this code. Accepts the others: a busy machine can cause any problem.
async fn next_about(receiver: &mut Receiver, code: &str) -> Call {
    loop {
        let call = receiver.next().await;
        if call.body["problem"]["code"] == code {
            return call;
        }
        assert!(call.body["problem"].is_object(), "{}", call.body);
        call.try_respond(200, "");
    }
}

/// Returns the event and the name of its subject.
fn about(event: &Value) -> String {
    format!("{} {}", event["event"].as_str().unwrap(), event["problem"]["name"].as_str().unwrap())
}

#[tokio::test]
async fn a_new_leader_repeats_no_start_and_loses_no_end() {
    let mut cluster = cluster(3).await;
    let mut receiver = Receiver::start(None).await;
    subscribe(&cluster, &receiver).await;
    let mut next = async || next_about(&mut receiver, "namespace_unserved").await;
    for ns in ["a", "b"] {
        cluster.json(&format!("ns add {ns}")).await;
    }
    cluster.json("rollout start web --to v2 --manual").await;

    cluster.json("route set a.test a").await;
    let started = next().await.respond(200, "");
    assert_eq!(about(&started), "problem_started a");
    assert!(started["text"].as_str().unwrap().contains("kengerctl node list a"), "{started}");
    let status = cluster.ctl("cluster status").await.1;
    assert!(status.contains("problem: no node serves the requests for a: "), "{status}");
    eventually("each member counts it", async || {
        let request =
            http_client().build().unwrap().get(format!("http://{}/metrics", cluster.api_address(2)));
        let metrics = request.bearer_auth(TOKEN).send().await.unwrap().text().await.unwrap();
        metrics.contains("kenger_problems_by_code{code=\"namespace_unserved\"} 1\n")
    })
    .await;

    // The leader sends the second start only after it has recorded the first one as sent.
    cluster.json("route set b.test b").await;
    let hanging = next().await;
    assert_eq!(about(&hanging.body), "problem_started b");
    let leader = cluster.wait_for_leader().await;
    cluster.kill(leader);
    assert_eq!(next().await.respond(200, ""), hanging.body);

    cluster.json("node register a 127.0.0.1:2 --ttl 600").await;
    let ended = next().await.respond(503, "");
    assert_eq!((about(&ended), &ended["problem"]), ("problem_ended a".to_owned(), &started["problem"]));
    assert_eq!(next().await.respond(200, ""), ended);
}

#[tokio::test]
async fn one_command_sets_and_tests_the_webhook_and_nothing_shows_its_url() {
    let mut cluster = cluster(1).await;
    restart(&mut cluster, &[]).await;
    let [ca, secret, backup] = ["ca.pem", "secret", "backup"].map(|name| cluster.directory().join(name));
    fs::write(&secret, "geheim\n").unwrap();
    let mut receiver = Receiver::start(Some(receiver::tls(&ca))).await;
    let url = format!("https://{}/geheim", receiver.address);
    let set =
        format!("webhook set {url} --test --receiver-ca {} --secret-file {}", ca.display(), secret.display());
    // Only rollouts, so that the next request is the test.
    let set = format!("{set} --events rollouts");

    for (status, code, expected) in [(404, 73, "not delivered: status 404"), (200, 0, "was delivered")] {
        let respond = async { receiver.next().await.respond(status, "") };
        let ((exit, out, err), message) = tokio::join!(cluster.ctl(&set), respond);
        assert_eq!((exit, &message["event"]), (code, &Value::from("test")), "{err}");
        assert!(err.contains(expected) && out.contains("(json, signed") && !(out + &err).contains("geheim"));
    }
    for (format, body, code, expected) in [
        ("auto", r#"{"errcode":40008,"errmsg":"invalid message type"}"#, 73, "not delivered: errcode 40008"),
        ("wecom", r#"{"errcode":93000,"errmsg":"invalid webhook url"}"#, 73, "not delivered: errcode 93000"),
        ("wecom", r#"{"errcode":0,"errmsg":"ok"}"#, 0, "was delivered"),
        ("auto", r#"{"errcode":0,"errmsg":"ok"}"#, 0, "was delivered"),
    ] {
        let line = format!("{set} --format {format}");
        let respond = async { receiver.next().await.respond(200, body) };
        let ((exit, _, err), message) = tokio::join!(cluster.ctl(&line), respond);
        assert!(exit == code && err.contains(expected), "{format} {body}: {err}");
        assert_eq!(message["msgtype"] == "text", format == "wecom");
    }
    cluster.json("rollout start web --to v2 --manual").await;
    assert_eq!(summary(&receiver.next().await.respond(200, "")), "started v2");

    for (flags, expected) in [
        ("127.0.0.1/geheim", "must start with https://"),
        ("http://user:geheim@127.0.0.1/", "user or password"),
        ("http://127.0.0.1/geheim --delay 1h", "1 to 300"),
        ("http://127.0.0.1/geheim --events all", "rollouts, problems"),
        ("http://127.0.0.1/geheim --format teams", "dingtalk"),
        ("http://127.0.0.1/geheim --secret-file /dev/null", "1 to 1024 bytes"),
    ] {
        let (code, _, err) = cluster.ctl(&format!("webhook set {flags}")).await;
        assert!(code != 0 && err.contains(expected) && !err.contains("geheim"), "{flags}: {err}");
    }

    assert_eq!(cluster.ctl(&format!("backup {}", backup.display())).await.0, 0);
    assert!(!String::from_utf8_lossy(&fs::read(backup).unwrap()).contains("geheim"));
    for line in ["webhook status", "history", "webhook delete"] {
        let printed = cluster.json(line).await.to_string();
        assert!(printed.contains(&receiver.address.to_string()) && !printed.contains("geheim"), "{printed}");
    }
    assert_eq!(cluster.json("webhook status").await, Value::Null);
    assert_eq!(cluster.ctl("webhook test").await.0, 73);
    log(&cluster);
}

#[tokio::test]
async fn the_webhook_of_the_settings_keeps_getting_rollouts_and_nothing_else() {
    let mut cluster = cluster(1).await;
    let mut configured = Receiver::start(None).await;
    let mut stored = Receiver::start(None).await;
    restart(&mut cluster, &[("KENGER_WEBHOOK_URL", &format!("http://{}/geheim", configured.address))]).await;
    cluster.json(&format!("webhook set http://{}/geheim --delay 1s", stored.address)).await;

    cluster.json("ns add a").await;
    cluster.json("route set a.test a").await;
    next_about(&mut stored, "namespace_unserved").await.respond(200, "");

    cluster.json("rollout start web --to v2 --manual").await;
    let accept_until_rollout = async {
        loop {
            let event = stored.next().await.respond(200, "");
            if event["problem"].is_null() {
                return event;
            }
        }
    };
    let (first, second) =
        tokio::join!(async { configured.next().await.respond(200, "") }, accept_until_rollout);
    assert_eq!((summary(&first).as_str(), &first), ("started v2", &second));
    wait_for_metric(&cluster, 1, "queue_events 0").await;
}

/// Starts the gateway `edge` for the namespace `web` and for routes, and waits until it has cached the webhook.
async fn start_gateway(cluster: &Cluster, token: &str) -> Process {
    let mut command = kenger();
    command.args(["gateway", "--name", "edge", "--registry", &cluster.endpoints().join(",")]);
    command.args(["--listen", &format!("{}=web", free_address()), "--admin", &free_address().to_string()]);
    command.args(["--http", &free_address().to_string()]);
    command.arg("--cache-file").arg(cluster.directory().join("cache")).env("KENGER_GATEWAY_TOKEN", token);
    let process = Process::start("gateway", &mut command, &cluster.directory().join("gateway.log"), None);
    eventually("the webhook is cached", async || cached(cluster).contains("geheim")).await;
    process
}

fn cached(cluster: &Cluster) -> String {
    fs::read_to_string(cluster.directory().join("cache.webhook")).unwrap_or_default()
}

#[tokio::test]
async fn a_gateway_reports_a_registry_without_a_quorum_once_also_across_its_restart() {
    let mut cluster = cluster(3).await;
    let mut receiver = Receiver::start(None).await;
    subscribe(&cluster, &receiver).await;
    let mut gateway = start_gateway(&cluster, TOKEN).await;
    let file = fs::metadata(cluster.directory().join("cache.webhook")).unwrap();
    assert_eq!(file.permissions().mode() & 0o777, 0o600);

    cluster.kill(2);
    cluster.kill(3);
    let started = next_about(&mut receiver, "registry_unreachable").await.respond(503, "");
    assert_eq!(about(&started), "problem_started edge");
    let retried = next_about(&mut receiver, "registry_unreachable").await.respond(200, "");
    assert_eq!(retried["id"], started["id"]);
    eventually("the start is recorded", async || cached(&cluster).contains("registry_unreachable")).await;

    gateway.kill();
    let _restarted = start_gateway(&cluster, TOKEN).await;
    cluster.start_member(2);
    let ended = next_about(&mut receiver, "registry_unreachable").await.respond(200, "");
    assert_eq!((about(&ended), &ended["problem"]), ("problem_ended edge".to_owned(), &retried["problem"]));
    assert!(!fs::read_to_string(cluster.directory().join("gateway.log")).unwrap().contains("geheim"));
}

#[tokio::test]
async fn a_gateway_with_a_revoked_token_is_reported_and_blocks_drains_until_it_is_replaced() {
    let cluster = cluster(1).await;
    let mut receiver = Receiver::start(None).await;
    subscribe(&cluster, &receiver).await;
    let token = cluster.json("token create edge --role gateway").await;
    let mut gateway = start_gateway(&cluster, token["token"].as_str().unwrap()).await;

    eventually("it has reported", async || cluster.json("gateway list").await[0]["status"] == "reporting")
        .await;
    cluster.json("token revoke edge").await;
    let started = next_about(&mut receiver, "gateway_cut_off").await.respond(200, "");
    assert_eq!(started["problem"]["args"]["cause"]["code"], "token_revoked");
    for line in ["node weight web 127.0.0.1:1 7 --wait", "node drain web 127.0.0.1:1"] {
        let (code, _, err) = cluster.ctl(&format!("{line} --timeout 3s")).await;
        assert!(code == 75 && err.contains("was revoked"), "{line}: {code}: {err}");
    }

    gateway.kill();
    let _replaced = start_gateway(&cluster, TOKEN).await;
    cluster.json("node weight web 127.0.0.1:1 8 --wait --timeout 50s").await;
    assert_eq!(
        about(&next_about(&mut receiver, "gateway_cut_off").await.respond(200, "")),
        "problem_ended edge"
    );
}

#[tokio::test]
async fn routes_are_reported_if_their_gateway_does_not_return_after_a_reboot() {
    let mut cluster = cluster(1).await;
    let mut receiver = Receiver::start(None).await;
    subscribe(&cluster, &receiver).await;
    let mut gateway = start_gateway(&cluster, TOKEN).await;
    eventually("it has reported", async || cluster.json("gateway list").await[0]["status"] == "reporting")
        .await;

    // The leader records the served groups before the start of a problem. The group `spare` has never had a gateway.
    for line in ["ns add a", "route set spare@a.test web", "route set a.test a"] {
        cluster.json(line).await;
    }
    loop {
        let event = next_about(&mut receiver, "namespace_unserved").await.try_respond(200, "");
        if event.is_some_and(|event| about(&event) == "problem_started a") {
            break;
        }
    }
    gateway.kill();
    restart(&mut cluster, &[]).await;
    let started = next_about(&mut receiver, "routes_unserved").await.respond(200, "");
    assert_eq!(about(&started), "problem_started group default");
    let status = cluster.ctl("cluster status").await.1;
    assert!(status.contains("the group default") && !status.contains("spare"), "{status}");

    let _restarted = start_gateway(&cluster, TOKEN).await;
    let ended = next_about(&mut receiver, "routes_unserved").await.respond(200, "");
    assert_eq!(about(&ended), "problem_ended group default");
}

#[tokio::test]
async fn force_forgets_a_running_gateway_with_a_revoked_token() {
    let cluster = cluster(1).await;
    let receiver = Receiver::start(None).await;
    subscribe(&cluster, &receiver).await;
    let token = cluster.json("token create edge --role gateway").await;
    let _gateway = start_gateway(&cluster, token["token"].as_str().unwrap()).await;
    let listed = async || cluster.json("gateway list").await;

    eventually("it has reported", async || listed().await[0]["status"] == "reporting").await;
    cluster.json("token revoke edge").await;
    eventually("it is cut off", async || listed().await[0]["cut_off"].is_object()).await;

    assert_eq!(cluster.json("gateway forget --force edge").await["forgotten"], 1);
    cluster.json("node weight web 127.0.0.1:1 7 --wait --timeout 50s").await;
}
