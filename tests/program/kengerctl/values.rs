//! Values as operators type them and as editors save them.

use serde_json::json;
use tempfile::TempDir;

use super::finish;
use crate::support::{Cluster, TOKEN, encodings};

#[tokio::test]
async fn flags_accept_the_syntax_of_settings() {
    let cluster = Cluster::start(1).await;
    let node = cluster.json("node register web 127.0.0.1:1 -m version=v2,team=a -m tags=x,y --ttl 10m").await;
    assert_eq!(node["metadata"], json!({"version": "v2", "team": "a", "tags": "x,y"}));
    assert_eq!(node["ttl_seconds"], 600);

    let node = cluster.json("node update web 127.0.0.1:1 --ttl 60s --weight DEFAULT --timeout 30").await;
    assert_eq!(node["ttl_seconds"], 60);
    assert_eq!(cluster.json("config set flag Yes --type BOOL").await["value"], true);

    let (code, out, err) = cluster.ctl("node list web --status Online -o JSON").await;
    assert!(code == 0 && out.contains("\"team\""), "{out}{err}");

    let (code, _, err) = cluster.ctl("member add 2 127.0.0.1").await;
    assert!(code == 65 && err.contains("the port is missing"), "{code} {err}");
}

#[tokio::test]
async fn tokens_and_config_values_are_read_from_files_in_all_encodings() {
    let cluster = Cluster::start(1).await;
    let directory = TempDir::new().unwrap();
    let token_file = directory.path().join("token");
    let value_file = directory.path().join("value");

    for (token, value) in encodings(TOKEN).into_iter().zip(encodings(r#"{"name": "灰度"}"#)) {
        std::fs::write(&token_file, token).unwrap();
        std::fs::write(&value_file, value).unwrap();
        let mut command = cluster.command("config set key --type json -o json --file");
        command.arg(&value_file).env("KENGER_TOKEN", "").env("KENGER_TOKEN_FILE", &token_file);
        let ran = finish(command).await;
        assert!(ran.code == 0 && ran.out.contains("灰度"), "{}{}", ran.out, ran.err);
    }

    let mut command = cluster.command("ns list");
    command.env("KENGER_TOKEN", format!("{TOKEN}\r\n")).env("KENGER_TOKEN_FILE", "/nonexistent");
    command.env("KENGER_PIN", "");
    let ran = finish(command).await;
    assert_eq!(ran.code, 0, "KENGER_TOKEN takes precedence over KENGER_TOKEN_FILE");
    for warning in ["KENGER_TOKEN_FILE is ignored", "KENGER_PIN is empty"] {
        assert!(ran.err.contains(warning), "{}", ran.err);
    }

    let mut command = cluster.command("ns list --token-file");
    command.arg(&token_file).env("KENGER_TOKEN", "wrong");
    assert_eq!(finish(command).await.code, 0, "a flag takes precedence over a variable");
}

#[tokio::test]
async fn a_typo_in_a_split_or_rollout_changes_nothing() {
    let cluster = Cluster::start(1).await;
    cluster.json("node register web 127.0.0.1:1 -m version=v1 --ttl 1h").await;
    cluster.json("node register web 127.0.0.1:2 -m version=v2 --ttl 1h").await;

    for (line, code, message) in [
        ("split set web V1=95% v2=5%", 73, "did you mean \"v1\"?"),
        ("split set web V1 v2=5%", 73, "did you mean \"v1\"?"),
        ("split set web * V2=0%", 73, "did you mean \"v2\"?"),
        ("split set web stable=95% v2=5%", 73, "confirm by adding v1=0%"),
        ("split set web v1 --rule header:x-canary=yes=V2", 73, "did you mean \"v2\"?"),
        ("split set web v1:95% v2=5%", 64, "is not VERSION=PERCENT"),
        ("split set web v1=99% v2=0,5%", 64, "is not VERSION=PERCENT"),
        ("rollout start web --to v2 --manual --step-time 5M", 64, "5m for minutes"),
        ("rollout start web --to v2 --manual --bake-time 500ms", 64, "whole number of seconds"),
        ("rollout start web --to V2 --from v1 --manual", 73, "did you mean \"v2\"?"),
        ("rollout start web --to v2 --from V1 --manual", 73, "did you mean \"v1\"?"),
        ("rollout start web=v2 --from wbe=v1 --manual", 64, "not part of this rollout"),
        ("rollout start web=v3 --from v1,v2 --manual", 64, "several versions for one service"),
    ] {
        let (found, out, err) = cluster.ctl(line).await;
        assert!(found == code && err.contains(message), "{line}: {found} {out}{err}");
    }
    assert_eq!(cluster.json("split show web").await, json!([]));

    let (code, _, err) = cluster.ctl("split set web v1=90%, v2=5%, v3=5% --rule cookie:beta=1=v4").await;
    assert_eq!(code, 0, "{err}");
    assert!(
        err.contains("v3 has 5% of \"web\", but no node") && err.contains("rules for v4 have no effect"),
        "{err}"
    );
}

#[tokio::test]
async fn whitespace_around_a_name_is_ignored_but_a_value_keeps_it() {
    let cluster = Cluster::start(1).await;
    let run = async |line: &str, arguments: &[&str]| {
        let mut command = cluster.command(line);
        command.args(arguments).args(["-o", "json"]);
        let ran = super::finish(command).await;
        assert_eq!(ran.code, 0, "{}", ran.err);
        serde_json::from_str::<serde_json::Value>(&ran.out).unwrap()
    };

    let node =
        run("node register", &["web\r", "127.0.0.1:1", "--zone= east\n", "--health-path", "/up\n"]).await;
    assert_eq!([&node["ns"], &node["zone"], &node["health_path"]], ["web", "east", "/up"]);
    let entry = run("config set", &["greeting\n", " hello "]).await;
    assert_eq!([&entry["key"], &entry["value"]], ["greeting", " hello "]);
}
