//! Tests TLS between the programs: pins, rotation of the CA, and the settings of each client.

mod operator;
mod sdk;

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use kenger_sdk::{Client, WatchEvent, WatchOptions};
use kenger_types::trust::{self, Pin};
use tokio::process::Command;
use tokio::time::{sleep, timeout};

use crate::support::{Cluster, PATIENCE, TOKEN, eventually, free_address, kenger, text};

fn pin_of(cluster: &Cluster) -> Pin {
    trust::pin_file(cluster.data_dir(1).join("pin")).unwrap()[0]
}

fn has_tcp_socket(pid: u32) -> bool {
    let table = fs::read_to_string("/proc/net/tcp").unwrap();
    let inodes = table.lines().filter_map(|line| line.split_whitespace().nth(9));
    let sockets: Vec<PathBuf> = inodes.map(|inode| format!("socket:[{inode}]").into()).collect();

    let mut files = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    files.any(|file| fs::read_link(file.path()).is_ok_and(|target| sockets.contains(&target)))
}

#[tokio::test]
async fn a_member_that_stalls_for_longer_than_a_handshake_has_the_whole_timeout() {
    let mut cluster = Cluster::start(1).await;
    let (pin, wrong_pin) = (pin_of(&cluster), Pin::of(b"another CA"));
    let with_closed_port = format!("--endpoints {},{}", cluster.api_address(1), free_address());
    let cases = [
        (format!("ns list --pin {pin}"), 0),
        (format!("ns list --pin {pin} {with_closed_port}"), 0),
        (format!("ns list --pin {wrong_pin}"), 77),
        // An idempotent write, and one that is sent only once.
        (format!("config set shop.color blue --pin {pin}"), 0),
        (format!("token create shop --role read --pin {pin}"), 0),
        (format!("token create blog --role read --pin {wrong_pin}"), 77),
        // It asks each member separately.
        (format!("cluster status --pin {pin}"), 0),
        (format!("cluster status --pin {pin} {with_closed_port}"), 0),
        (format!("cluster status --pin {wrong_pin} {with_closed_port}"), 77),
    ];

    cluster.pause(1);
    let mut commands =
        cases.each_ref().map(|(line, _)| cluster.command(&format!("{line} --timeout 60s")).spawn().unwrap());
    for command in &mut commands {
        let pid = command.id().unwrap();
        let has_connected = async || has_tcp_socket(pid) || command.try_wait().unwrap().is_some();
        eventually("the command connects or ends", has_connected).await;
    }
    // The stall must outlast the 3 seconds that a handshake may take.
    sleep(Duration::from_secs(5)).await;
    cluster.resume(1);

    for ((line, code), command) in cases.into_iter().zip(commands) {
        let output = command.wait_with_output().await.unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}: {}", text(&output.stderr));
    }
}

#[tokio::test]
async fn tokens_survive_a_rotation_with_the_new_pin() {
    let cluster = Cluster::start(1).await;
    let old = pin_of(&cluster);
    let token = format!("--token {}", old.token(TOKEN));
    let ca_file = format!("--ca-file {}", cluster.data_dir(1).join("ca.pem").display());
    let expect = async |line: String, code: i32, part: &str| {
        let (found, out, err) = cluster.ctl(&line).await;
        assert!(found == code && format!("{out}{err}").contains(part), "{line}: {found}\n{out}{err}");
    };

    expect(format!("tls require {token}"), 0, "TLS is required").await;
    let rotated = cluster.json(&format!("tls rotate {token}")).await;
    let new = rotated["pin"].as_str().unwrap();
    for trust in [token.clone(), format!("--pin {new}"), ca_file.clone()] {
        expect(format!("tls status {trust}"), 0, &format!("old pin: {old}")).await;
    }

    expect(format!("tls retire --pin {new}"), 73, "--force").await;
    expect(format!("tls retire --pin {new} --force"), 0, &old.to_string()).await;
    for command in ["node list", "ns add web", "watch"] {
        expect(format!("{command} {token}"), 77, "does not match the pin").await;
    }
    for trust in [format!("--pin {old},{new}"), ca_file] {
        expect(format!("tls status {token} {trust}"), 0, new).await;
    }
}

#[tokio::test]
async fn a_revoked_token_does_not_block_retire_and_the_history_shows_the_pins() {
    let cluster = Cluster::start(1).await;
    let old = pin_of(&cluster).to_string();
    let token = cluster.ctl("token create shop --role read").await.1;
    cluster.json(&format!("node list --token {}", token.trim())).await;

    let rotated = cluster.json("tls rotate").await;
    assert_eq!(cluster.ctl("tls retire").await.0, 73);
    cluster.json("token revoke shop").await;
    cluster.json("tls retire").await;

    let history = cluster.ctl("history -o wide").await.1;
    assert!(history.contains(&format!("pin {old:?} -> {}", rotated["pin"])), "{history}");
}

#[tokio::test]
async fn retire_ends_the_streams_of_the_old_pin_and_a_watch_retries_until_it_has_the_new_one() {
    let cluster = Cluster::start(1).await;
    let pin_file = cluster.directory().join("client.pin");
    fs::write(&pin_file, pin_of(&cluster).to_string()).unwrap();
    let builder = Client::builder().endpoints([cluster.api_address(1), free_address().to_string()]);
    let client = builder.token(TOKEN).pin_file(&pin_file).build().unwrap();
    let mut watch = client.watch(WatchOptions::default()).unwrap();
    let mut until = async |is_expected: fn(WatchEvent) -> bool| {
        timeout(PATIENCE, async { while !is_expected(watch.next().await) {} }).await.unwrap();
    };
    until(|event| matches!(event, WatchEvent::Connected(_))).await;

    let new = client.tls_rotate(false).await.unwrap();
    cluster.json("tls retire --force").await;
    until(|event| format!("{event:?}").contains("does not match the pin")).await;

    fs::write(&pin_file, new.to_string()).unwrap();
    until(|event| matches!(event, WatchEvent::Connected(_))).await;
}

#[tokio::test]
async fn a_gateway_follows_reports_and_relays_once_its_pin_file_is_right() {
    let cluster = Cluster::start(1).await;
    let pin_file = cluster.directory().join("gateway.pin");
    fs::write(&pin_file, Pin::of(b"another CA").to_string()).unwrap();

    let admin = free_address();
    let mut command = Command::from(kenger());
    command.args(["gateway", "--name=edge", "--cache-file=off", "--registry", &cluster.api_address(1)]);
    command.args([format!("--admin={admin}"), format!("--listen={}=demo", free_address())]);
    command.env("KENGER_TOKEN", TOKEN).env("KENGER_PIN_FILE", &pin_file);
    let _gateway = command.kill_on_drop(true).spawn().unwrap();

    let relayed = async || cluster.ctl(&format!("node list --endpoints {admin}")).await;
    eventually("the relay names the cause", async || relayed().await.2.contains("does not match the pin"))
        .await;

    fs::write(&pin_file, pin_of(&cluster).to_string()).unwrap();
    eventually("the gateway reports", async || cluster.ctl("gateway list").await.1.contains("edge")).await;
    assert_eq!(relayed().await.0, 0);

    // Otherwise its feed would hold up `tls retire` for ever.
    fs::write(&pin_file, cluster.json("tls rotate").await["pin"].as_str().unwrap()).unwrap();
    eventually("the gateway leaves the old CA", async || {
        let status = cluster.json("tls status").await;
        status["members"][0]["old_pin_clients"][0]["disconnected_seconds"].is_u64()
    })
    .await;
}

#[test]
fn the_shared_token_never_overrides_or_breaks_the_settings_of_a_gateway() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for (settings, shared, expected) in [("token = 'own'", "shared", "line 1"), ("", "two words", "not set")]
    {
        fs::write(&file, settings).unwrap();
        let mut command = kenger();
        command.args(["gateway", "--check", "--listen=127.0.0.1:1=demo", "--config"]).arg(file.path());
        let out = text(&command.env("KENGER_TOKEN", shared).output().unwrap().stdout);
        assert!(out.lines().any(|line| line.starts_with("token ") && line.contains(expected)), "{out}");
    }
}

#[test]
fn run_hands_its_pin_to_the_program_but_not_its_token() {
    let pin = Pin::of(b"a CA").to_string();
    let mut command = kenger();
    command.args(["run", "--namespace=demo", "--port=1", "--registry", &free_address().to_string()]);
    command.args([
        "--token=geheim",
        "--pin",
        &pin,
        "--",
        "/bin/sh",
        "-c",
        "echo $KENGER_PIN$KENGER_PIN_FILE$KENGER_TOKEN",
    ]);
    let output = command.env("KENGER_PIN_FILE", "overridden").output().unwrap();
    assert_eq!(text(&output.stdout).trim(), pin, "{}", text(&output.stderr));
}
