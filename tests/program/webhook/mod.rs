//! Webhooks of real members. All secrets contain the word `geheim`, which no output may contain.

mod problems;
mod receiver;
mod secrets;

use std::fs;

use kenger_harness::http_client;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use crate::support::{Cluster, EXIT_USAGE, PATIENCE, TOKEN, eventually, kenger, text};
use receiver::Receiver;

/// Starts a cluster without a webhook, in which `web` and `orders` run v1.
async fn cluster(members: u64) -> Cluster {
    let cluster = Cluster::start(members).await;
    for ns in ["web", "orders"] {
        cluster.json(&format!("node register {ns} 127.0.0.1:1 -m version=v1 --ttl 600")).await;
    }
    cluster
}

/// Restarts all members with these environment variables. Returns the leader.
async fn restart(cluster: &mut Cluster, variables: &[(&str, &str)]) -> u64 {
    for id in cluster.running() {
        cluster.kill(id);
    }
    for id in cluster.ids() {
        cluster.start_member_with(id, |command| {
            command.env("NO_PROXY", "127.0.0.1").envs(variables.iter().copied());
        });
    }
    cluster.wait_until_all_ready().await
}

async fn wait_for_metric(cluster: &Cluster, member: u64, line: &str) {
    let url = format!("http://{}/metrics", cluster.api_address(member));
    eventually(line, async || {
        let response = http_client().build().unwrap().get(&url).bearer_auth(TOKEN).send().await.unwrap();
        response.text().await.unwrap().contains(&format!("kenger_webhook_{line}\n"))
    })
    .await;
}

fn log(cluster: &Cluster) -> String {
    let log = fs::read_to_string(cluster.directory().join("member-1.log")).unwrap();
    assert!(!log.contains("geheim"), "{log}");
    log
}

/// Returns the kind of an event and its new versions.
fn summary(event: &Value) -> String {
    let versions = event["services"].as_array().unwrap().iter().map(|service| &service["to"]);
    let words = [&event["event"]].into_iter().chain(versions).filter_map(Value::as_str);
    words.collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn events_survive_the_leader_and_old_ones_are_not_sent() {
    let mut cluster = cluster(3).await;
    cluster.json("rollout start web --to before --manual").await;
    cluster.json("rollout abort web").await;

    let mut receiver = Receiver::start(None).await;
    let url = format!("http://{}/geheim", receiver.address);
    let variables = [("KENGER_WEBHOOK_URL", url.as_str())];
    let leader = restart(&mut cluster, &variables).await;

    // The receiver hangs, which delays no decision. The leader is killed with three undelivered events.
    cluster.json("rollout start web=v2,orders=v7 --manual").await;
    let hanging = receiver.next().await;
    assert_eq!(summary(&hanging.body), "started v2 v7");
    cluster.json("rollout start web --to v3 --manual --replace").await;
    cluster.kill(leader);

    assert_eq!(receiver.next().await.respond(503, ""), hanging.body);
    for expected in ["started v2 v7", "aborted v2 v7", "started v3"] {
        assert_eq!(summary(&receiver.next().await.respond(200, "")), expected);
    }
    wait_for_metric(&cluster, cluster.wait_for_leader().await, "queue_events 0").await;

    restart(&mut cluster, &variables).await;
    cluster.json("rollout abort web").await;
    assert_eq!(summary(&receiver.next().await.respond(200, "")), "aborted v3");
}

#[tokio::test]
async fn https_needs_a_trusted_certificate_and_errors_in_the_body_are_retried() {
    let mut cluster = cluster(1).await;
    let [right, wrong, file] =
        ["right.pem", "wrong.pem", "kenger.toml"].map(|it| cluster.directory().join(it));
    receiver::tls(&wrong);
    let mut receiver = Receiver::start(Some(receiver::tls(&right))).await;
    let url = format!("https://{}/send?access_token=geheim", receiver.address);
    let trust = |ca_file| {
        let settings = json!({
            "webhook_url": url, "webhook_format": "dingtalk", "webhook_secret": "geheim", "webhook_ca_file": ca_file,
        });
        fs::write(&file, toml::to_string(&settings).unwrap()).unwrap();
    };

    trust(&wrong);
    restart(&mut cluster, &[("KENGER_CONFIG", file.to_str().unwrap())]).await;
    cluster.json("rollout start web --to v2 --manual").await;
    eventually("the handshake fails", async || log(&cluster).contains("invalid peer certificate")).await;

    // A reload also ends the backoff.
    trust(&right);
    let reload = || kill(Pid::from_raw(cluster.pid(1).unwrap().cast_signed()), Signal::SIGHUP).unwrap();
    let mut exchange = async |status, body| {
        reload();
        let call = receiver.next().await;
        assert!(call.target.starts_with("/send?access_token=geheim&timestamp="), "{}", call.target);
        call.respond(status, body)["text"]["content"].to_string()
    };
    for status in [307, 404, 200, 200, 200] {
        assert!(exchange(status, r#"{"errcode":310000,"errmsg":"geheim"}"#).await.contains("started"));
    }
    wait_for_metric(&cluster, 1, "events_dropped_total 1").await;
    eventually("the error is logged", async || log(&cluster).contains("310000; check webhook_secret")).await;

    cluster.json("rollout abort web").await;
    assert!(exchange(200, r#"{"errcode":0}"#).await.contains("aborted"));
    wait_for_metric(&cluster, 1, "events_delivered_total 1").await;
}

#[tokio::test]
async fn https_uses_the_proxy_and_the_roots_of_the_system() {
    let mut cluster = cluster(1).await;
    let roots = cluster.directory().join("roots.pem");
    let mut receiver = Receiver::start(Some(receiver::tls_with(&roots, "basicConstraints=CA:FALSE"))).await;
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let variables = [
        ("KENGER_WEBHOOK_URL", &*format!("https://{}/geheim", receiver.address)),
        ("HTTPS_PROXY", &format!("http://{}", proxy.local_addr().unwrap())),
        ("NO_PROXY", "other.invalid"),
        ("SSL_CERT_FILE", roots.to_str().unwrap()),
    ];
    restart(&mut cluster, &variables).await;
    cluster.json("rollout start web --to v2 --manual").await;

    let mut client = BufReader::new(tokio::time::timeout(PATIENCE, proxy.accept()).await.unwrap().unwrap().0);
    let mut head = String::new();
    while client.read_line(&mut head).await.unwrap() > "\r\n".len() {}
    assert!(head.starts_with(&format!("CONNECT {} ", receiver.address)), "{head}");
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
    let mut server = TcpStream::connect(receiver.address).await.unwrap();
    tokio::spawn(async move { copy_bidirectional(&mut client, &mut server).await });

    assert_eq!(summary(&receiver.next().await.respond(200, "")), "started v2");
}

#[test]
fn settings_are_checked_without_printing_secrets() {
    for (flags, code, expected) in [
        ("http://127.0.0.1/geheim --webhook-secret geheim", 0, "webhook_url = …"),
        ("off", 0, "webhook_format = auto"),
        ("127.0.0.1/geheim", EXIT_USAGE, "must start with https://"),
        ("http://127.0.0.1:geheim/", EXIT_USAGE, "invalid port"),
        ("http://user:geheim@127.0.0.1/", EXIT_USAGE, "user or password"),
        ("http://127.0.0.1/geheim？a", EXIT_USAGE, "U+FF1F"),
        ("https://127.0.0.1/geheim", EXIT_USAGE, "install ca-certificates"),
        ("https://127.0.0.1/geheim --webhook-ca-file /dev/null", EXIT_USAGE, "no PEM certificate"),
        ("http://127.0.0.1/geheim --webhook-format teams", EXIT_USAGE, "dingtalk"),
        ("http://127.0.0.1/ --webhook-format slack --webhook-secret geheim", EXIT_USAGE, "not signed"),
    ] {
        let mut command = kenger();
        command
            .args(format!("serve --check --insecure-no-auth --data-dir d --webhook-url {flags}").split(' '));
        // A machine without root certificates.
        let output = command.env("SSL_CERT_FILE", "/dev/null").env_remove("SSL_CERT_DIR").output().unwrap();

        let printed = text(&output.stdout) + &text(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{flags}: {printed}");
        assert!(printed.contains(expected) && !printed.contains("geheim"), "{flags}: {printed}");
    }
}
