//! A token for `shop.` reads other keys of the configuration, with `kengerctl` and the Rust SDK.

use std::fs;

use kenger_sdk::{Client, ConfigQuery, WatchEvent, WatchOptions};
use kenger_types::ErrorCode;
use tempfile::NamedTempFile;
use tracing_subscriber::util::SubscriberInitExt;

use crate::support::{Cluster, PATIENCE, TOKEN, text};

const NOT_COVERED: &str = "the token does not cover the configuration key";

async fn cluster() -> Cluster {
    let cluster = Cluster::start(1).await;
    for key in ["shop.limit", "common.limit"] {
        cluster.json(&format!("config set {key} 5 --type int")).await;
    }
    cluster
}

async fn token(cluster: &Cluster, name: &str, grants: &str) -> String {
    let created = cluster.json(&format!("token create {name} --role read {grants}")).await;
    created["token"].as_str().unwrap().to_owned()
}

/// Returns the exit code, the output and the messages.
async fn ctl(cluster: &Cluster, token: &str, line: &str) -> (i32, String, String) {
    let output = cluster.command(line).env("KENGER_TOKEN", token).output().await.unwrap();
    (output.status.code().unwrap(), text(&output.stdout), text(&output.stderr))
}

#[tokio::test]
async fn kengerctl_says_that_the_token_does_not_cover_a_key() {
    let cluster = cluster().await;
    let shop = token(&cluster, "shop", "--write-config shop.").await;

    for command in ["get KEY", "get KEY --stale", "get KEY -o json", "set KEY 1", "set KEY 1 --if-revision 7"]
    {
        let result = async |key: &str| {
            let (code, out, err) =
                ctl(&cluster, &shop, &format!("config {}", command.replace("KEY", key))).await;
            (code, out.replace(key, "KEY"), err.replace(key, "KEY"))
        };
        let existing = result("common.limit").await;
        assert!(existing.0 == 77 && existing.2.contains(NOT_COVERED), "{command}: {existing:?}");
        assert_eq!(existing, result("common.other").await);
    }

    let file = cluster.directory().join("export.json");
    fs::write(&file, r#"[{"key": "a", "flags": 0, "value": "MQ=="}]"#).unwrap();
    let (code, _, err) = ctl(&cluster, &shop, &format!("config import {} --dry-run", file.display())).await;
    assert!(code == 77 && err.contains(NOT_COVERED), "{err}");

    let (code, out, err) = ctl(&cluster, &shop, "config list").await;
    assert!(code == 0 && out.contains("shop.limit") && err.contains("only the keys shop.*"), "{out}{err}");

    let since = cluster.json("config get common.limit").await["mod_revision"].clone();
    cluster.json("config set shop.limit 6").await;
    let (code, out, err) = ctl(&cluster, &shop, &format!("config watch --count 1 --since {since}")).await;
    assert!(code == 0 && out.contains("int 6") && err.contains("only the keys shop.*"), "{out}{err}");
}

#[tokio::test]
async fn kengerctl_reads_covered_keys_without_a_remark() {
    let cluster = cluster().await;
    let shop = token(&cluster, "shop", "--read-config shop.").await;
    let all = token(&cluster, "all", "--read-config *").await;

    for token in [&shop, &all, TOKEN] {
        assert_eq!(ctl(&cluster, token, "config get shop.limit").await, (0, "5\n".to_owned(), String::new()));
        assert_eq!(ctl(&cluster, token, "config get shop.other").await.0, 66);
    }
    for token in [&all, TOKEN] {
        assert_eq!(ctl(&cluster, token, "config list").await.2, "");
    }
    assert_eq!(ctl(&cluster, &all, "config get api_tokens").await.0, 77);
}

/// Collects what this thread logs, until the guard is dropped.
fn capture_log() -> (NamedTempFile, impl Drop) {
    let log = NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt().with_writer(log.reopen().unwrap()).finish();
    (log, subscriber.set_default())
}

#[tokio::test]
async fn a_lookup_of_the_sdk_fails_if_the_token_does_not_cover_the_key() {
    let cluster = cluster().await;
    let shop = token(&cluster, "shop", "--read-config shop.").await;
    let client = Client::builder().endpoints(cluster.endpoints()).token(shop).build().unwrap();
    let lookup = async |key: &str| client.config_entry(&key.parse().unwrap()).await;
    let search = async |text: &str| {
        let query = ConfigQuery { key: Some(text.to_owned()), ..ConfigQuery::default() };
        client.config(&query).await.map(|answer| answer.data.total)
    };

    let errors = [
        lookup("common.limit").await.unwrap_err(),
        lookup("common.other").await.unwrap_err(),
        lookup("limit").await.unwrap_err(),
        search("common.").await.unwrap_err(),
    ];
    for error in errors {
        assert_eq!(error.code(), Some(ErrorCode::PermissionDenied), "{error}");
        assert!(error.to_string().contains(NOT_COVERED) && !error.is_retryable(), "{error}");
    }

    assert!(lookup("shop.limit").await.unwrap().is_some());
    assert!(lookup("shop.other").await.unwrap().is_none());
    for (text, total) in [("op.lim", 1), ("", 1), ("shop.other", 0)] {
        assert_eq!(search(text).await.unwrap(), total, "{text}");
    }
}

#[tokio::test]
async fn a_watch_of_the_sdk_logs_its_limit_and_gets_the_keys_of_a_new_token() {
    let cluster = cluster().await;
    let file = cluster.directory().join("app.token");
    fs::write(&file, token(&cluster, "narrow", "--read-config shop.").await).unwrap();
    let client = Client::builder().endpoints(cluster.endpoints()).token_file(&file).build().unwrap();
    let (log, _guard) = capture_log();

    let mut watch = client.watch(WatchOptions { config: true, ..WatchOptions::default() }).unwrap();
    let mut next_snapshot = async || loop {
        if let WatchEvent::Snapshot(snapshot) = tokio::time::timeout(PATIENCE, watch.next()).await.unwrap() {
            return Vec::from_iter(snapshot.config.iter().map(|entry| entry.key.to_string()));
        }
    };
    assert_eq!(next_snapshot().await, ["shop.limit"]);

    fs::write(&file, token(&cluster, "wide", "--read-config *").await).unwrap();
    cluster.json("token revoke narrow").await;
    assert_eq!(
        tokio::time::timeout(PATIENCE, next_snapshot()).await.unwrap(),
        ["common.limit", "shop.limit"]
    );

    let log = fs::read_to_string(log).unwrap();
    assert!(log.matches("may watch only").count() == 1 && log.contains("keys shop.*"), "{log}");
}
