//! `kengerctl token` with a real member.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use nix::sys::signal::Signal;
use reqwest::Method;

use crate::support::{Member, kenger, text, wait_until};

const ADMIN: &str = "geheim-admin";

fn start(configure: impl FnOnce(&mut Command)) -> Member {
    let member = Member::start_with(kenger().env("KENGER_TOKEN", ADMIN), configure);
    wait_until("the cluster has a CA", || member.data_dir.path().join("pin").exists());
    member
}

fn kengerctl(member: &Member, token: &str, line: &str) -> Output {
    let mut command = kenger();
    command.arg("ctl").args(line.split(' ')).env("KENGER_ENDPOINTS", &member.api).env("KENGER_TOKEN", token);
    command.output().unwrap()
}

#[track_caller]
fn succeeds(member: &Member, token: &str, line: &str) -> String {
    let output = kengerctl(member, token, line);
    assert!(output.status.success(), "{line}: {}", text(&output.stderr));
    text(&output.stdout)
}

#[track_caller]
fn fails(member: &Member, token: &str, line: &str, code: i32, says: &str) {
    let output = kengerctl(member, token, line);
    let error = text(&output.stderr);
    assert!(output.status.code() == Some(code) && error.contains(says), "{line}: {} {error}", output.status);
    assert_eq!(text(&output.stdout), "");
}

#[test]
fn a_token_is_printed_alone_and_works_until_it_is_revoked() {
    let member = start(|_| {});
    let create = "token create shop --role register --ns shop,cart --read-ns pay --read-config common. --write-config shop.* --ttl 90d";
    let token = succeeds(&member, ADMIN, create);
    assert!(token.starts_with("kenger1.") && token.split_whitespace().count() == 1, "{token}");

    let list = succeeds(&member, ADMIN, "token list").split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(list.contains("shop issued active register cart,shop pay common.* shop.* 2"), "{list}");
    assert!(list.contains("token-1 settings active admin * - * * -"), "{list}");

    succeeds(&member, &token, "config set shop.limit 5");
    fails(&member, &token, "config set common.url x", 77, "may not write the configuration key");
    fails(&member, ADMIN, "token create all --role admin --ns=", 64, "empty item");

    assert_eq!(succeeds(&member, ADMIN, "token revoke shop"), "token shop revoked\n");
    fails(&member, &token, "ns list", 77, "the token \"shop\" was revoked at");
}

/// Returns the contents of all files below a path, except the disk reserve, which is large and blank.
fn contents(path: &Path) -> String {
    match fs::read_dir(path) {
        Ok(entries) => entries.map(|entry| contents(&entry.unwrap().path())).collect(),
        Err(_) if path.ends_with("reserve") => String::new(),
        Err(_) => String::from_utf8_lossy(&fs::read(path).unwrap()).into_owned(),
    }
}

#[test]
fn no_secret_reaches_logs_metrics_backups_or_the_data_directory() {
    let mut member = start(|command| {
        command.env("KENGER_PEER_SECRET", "geheim-peer-secret").args(["--log-level", "debug"]);
    });
    let token = succeeds(&member, ADMIN, "token create marker-name --role admin");
    let secret = token.trim().rsplit('_').next().unwrap();
    succeeds(&member, &token, r#"config set api_tokens ["geheim-listed"] --type json"#);
    fails(&member, "geheim-wrong", "ns list", 77, "does not know the token");

    let backups = tempfile::tempdir().unwrap();
    succeeds(&member, "geheim-listed", &format!("backup {}/backup", backups.path().display()));
    let (_, metrics) = member.request(Method::GET, "/metrics", ADMIN, None);
    member.signal(Signal::SIGTERM);
    assert_eq!(member.exit_code(), Some(0));

    // The marker shows that the search can find text in this place.
    for (place, content, marker) in [
        ("metrics", metrics, "/api/token/create"),
        ("log", member.lines.iter().collect(), "marker-name"),
        ("backup", contents(backups.path()), "marker-name"),
        ("data directory", contents(member.data_dir.path()), "marker-name"),
    ] {
        assert!(content.contains(marker), "{place} lacks {marker}");
        assert!(!content.contains("geheim") && !content.contains(secret), "{place} has a secret");
    }
}

#[test]
fn a_placeholder_peer_secret_works_with_a_warning() {
    let member = start(|command| {
        command.env("KENGER_PEER_SECRET", "change-me-change-me");
    });

    let status = succeeds(&member, ADMIN, "tls status -o json");
    assert!(status.contains("the peer secret is built in or a placeholder"), "{status}");
}

#[test]
fn a_token_like_another_has_its_rights_and_its_whole_lifetime() {
    let member = start(|_| {});
    let create = |line: &str| -> serde_json::Value {
        serde_json::from_str(&succeeds(&member, ADMIN, &format!("token create {line} -o json"))).unwrap()
    };
    let lifetime_ms = |token: &serde_json::Value| {
        let time = |field| serde_json::from_value::<kenger_types::Timestamp>(token[field].clone()).ok();
        Some(time("expires_at")?.unix_ms() - time("created_at")?.unix_ms())
    };
    let old =
        create("old --role register --ns shop --read-ns bank --read-config a. --write-config b. --ttl 90d");
    succeeds(&member, ADMIN, "token revoke old");

    let new = create("new --like old");
    assert_eq!((&new["rights"], lifetime_ms(&new)), (&old["rights"], Some(90 * 86_400_000)));
    assert_eq!(lifetime_ms(&create("short --like new --ttl 1s")), Some(1_000));
    create("lasting --role read");
    assert_eq!(lifetime_ms(&create("next --like lasting")), None);

    for (line, code) in [("--like none", 66), ("--like old --ns bank", 64)] {
        assert_eq!(
            kengerctl(&member, ADMIN, &format!("token create other {line}")).status.code(),
            Some(code)
        );
    }
}
