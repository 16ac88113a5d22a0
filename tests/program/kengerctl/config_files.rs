//! `kengerctl config batch`, `export` and `import` with a real member.

use std::fs;

use serde_json::{Value, json};

use crate::support::{Cluster, TOKEN, encodings};

fn file(cluster: &Cluster, content: impl AsRef<[u8]>) -> String {
    let path = cluster.directory().join("input");
    fs::write(&path, content).unwrap();
    path.to_str().unwrap().to_owned()
}

/// Returns the key, type, value and description of each entry.
async fn entries(cluster: &Cluster) -> Vec<Value> {
    let content = |it: &Value| json!([it["key"], it["value_type"], it["value"], it["description"]]);
    cluster.json("config list").await.as_array().unwrap().iter().map(content).collect()
}

#[tokio::test]
async fn a_batch_keeps_types_and_is_undone_as_a_whole() {
    let cluster = Cluster::start(1).await;
    let limit = cluster.json("config set limit 5 --type int --description max").await["mod_revision"].clone();
    cluster.json("config set old 1").await;
    let before = entries(&cluster).await;

    for (line, expected) in [
        ("user=a limit=6 --if-revision limit=1", 73),
        ("user=a limit=x", 64),
        ("user=a --if-revision limit=0", 64),
    ] {
        assert_eq!(cluster.ctl(&format!("config batch {line}")).await.0, expected, "{line}");
        assert_eq!(entries(&cluster).await, before);
    }

    let done = cluster
        .json(&format!("config batch user=a=b limit=6 --delete old --if-revision limit={limit}"))
        .await;
    assert_eq!(
        entries(&cluster).await,
        [json!(["limit", "int", 6, "max"]), json!(["user", "str", "a=b", ""])]
    );
    cluster.json(&format!("undo {}", done["revision"])).await;
    assert_eq!(entries(&cluster).await, before);
}

#[tokio::test]
async fn a_new_key_needs_a_type_for_true_and_false() {
    let cluster = Cluster::start(1).await;
    for line in
        ["config set shop.flag false", "config set shop.flag TRUE", "config batch shop.a=1 shop.flag=False"]
    {
        let (code, _, err) = cluster.ctl(line).await;
        assert!(code == 64 && err.contains("--type bool"), "{line}: {err}");
    }
    assert_eq!(entries(&cluster).await, [Value::Null; 0]);

    cluster.json("config set shop.flag false --type bool").await;
    cluster.json("config set shop.word false --type str").await;
    cluster.json("config batch shop.flag=true shop.word=true shop.x=falsehood").await;
    let values = Vec::from_iter(entries(&cluster).await.iter().map(|entry| entry[2].clone()));
    assert_eq!(values, [json!(true), json!("true"), json!("falsehood")]);
}

#[tokio::test]
async fn an_export_and_a_list_restore_each_entry_but_the_tokens() {
    let source = Cluster::start(1).await;
    let put = |key, value_type, value| json!({"key": key, "value_type": value_type, "value": value, "description": key});
    let batch = json!({"put": [
        put("shop.text", "str", json!("a\r\n 灰度\n")),
        put("shop.ratio", "float", json!(1.0)),
        put("shop.quoted", "json", json!("5")),
        put("shop.none", "json", Value::Null),
        put("consul/binary", "json", json!({"consul_base64": "/wA="})),
    ]});
    source.json(&format!("config batch --file {}", file(&source, batch.to_string()))).await;
    let expected = entries(&source).await;
    source.json(r#"config set api_tokens ["plain-admin"] --type json"#).await;

    let (code, export, remarks) = source.ctl("config export").await;
    assert!(
        code == 0 && remarks.contains("passwords") && !export.contains("api_tokens"),
        "{export}{remarks}"
    );

    for text in [export, source.ctl("config list -o json").await.1] {
        let target = Cluster::start(1).await;
        // It differs only in its type.
        target.json("config set shop.quoted 5 --type str --description shop.quoted").await;
        let import = format!("config import {}", file(&target, text));
        assert_eq!(target.ctl(&import).await.0, 73);
        assert_eq!(
            target.json(&format!("{import} --overwrite")).await["revisions"].as_array().unwrap().len(),
            1
        );
        assert_eq!(entries(&target).await, expected);
    }

    let created = source.json("token create part --role read --read-config shop.text*").await;
    for (prefix, expected) in [("", 77), ("shop.", 77), ("shop.text", 0), ("shop.text.none", 66)] {
        let (code, out, _) = source
            .ctl(&format!("config export {prefix} --token {}", created["token"].as_str().unwrap()))
            .await;
        assert_eq!((code, out.is_empty()), (expected, expected != 0), "{prefix}");
    }
}

#[tokio::test]
async fn a_listed_string_that_has_lost_its_quotes_is_rejected() {
    let cluster = Cluster::start(1).await;
    let list = file(&cluster, r#"[{"key": "shop.release", "value_type": "str", "value": 1.10}]"#);
    let (code, _, err) = cluster.ctl(&format!("config import {list}")).await;
    assert!(code == 64 && err.contains("must be in quotes"), "{err}");
}

#[tokio::test]
async fn a_dotenv_file_is_imported_under_a_prefix() {
    let cluster = Cluster::start(1).await;
    cluster.json("config set shop.LIMIT 5 --type int --description max").await;
    for bytes in encodings("CODE=007\nLIMIT=1\nexport LIMIT=7 # again\ndb_url=\"a\\n${LIMIT}\"") {
        let import = format!("config import {} --overwrite", file(&cluster, bytes));
        let (code, _, err) = cluster.ctl(&import).await;
        assert!(code == 64 && err.contains("needs --prefix"), "{err}");
        assert_eq!(cluster.ctl(&format!("{import} --prefix shop")).await.0, 64);

        let (code, _, err) = cluster.ctl(&format!("{import} --prefix shop.")).await;
        assert!(code == 0, "{err}");
        let expected = [
            json!(["shop.CODE", "str", "007", ""]),
            json!(["shop.LIMIT", "int", 7, "max"]),
            json!(["shop.db_url", "str", "a\n7", ""]),
        ];
        assert_eq!(entries(&cluster).await, expected);
    }

    let (code, _, err) =
        cluster.ctl(&format!("config import {} --prefix a.", file(&cluster, "A=1\nB=${PATH}"))).await;
    assert!(code == 64 && err.contains("line 2: B has a reference"), "{err}");
}

#[tokio::test]
async fn an_import_is_one_batch_if_it_fits_and_otherwise_says_so() {
    let cluster = Cluster::start(1).await;
    let import = async |keys: usize, value: &str| {
        let text: String = (0..keys).map(|number| format!("K{number}={value}\n")).collect();
        let (code, _, remarks) =
            cluster.ctl(&format!("config import {} --prefix a. --overwrite", file(&cluster, text))).await;
        assert_eq!(code, 0, "{remarks}");
        remarks
    };

    assert_eq!(import(9_900, "1").await, "");
    let history = cluster.json("history --limit 1").await;
    assert_eq!(history[0]["changes"].as_array().unwrap().len(), 9_900);

    // The second time, the values that it replaces count too.
    assert_eq!(import(10, &"a".repeat(250_000)).await, "");
    let remarks = import(10, &"b".repeat(250_000)).await;
    assert!(
        remarks.starts_with("the changes need 2 batches") && remarks.contains("batch 2 of 2"),
        "{remarks}"
    );
}

#[tokio::test]
async fn the_manual_s_cron_job_runs_on_one_machine() {
    let cluster = Cluster::start(1).await;
    let manual = include_str!("../../../docs/configuration.md");
    let script = manual.split("```").find_map(|block| block.strip_prefix("sh\n#!/bin/sh")).unwrap();
    let script = script
        .replace("kengerctl", env!("CARGO_BIN_EXE_kengerctl"))
        .replace("/srv/shop/report", "echo report");
    // Midnight must not come between the machines.
    let script = script.replace("date -u +%F", "echo today");

    let machines = [(); 3].map(|()| {
        let mut command = tokio::process::Command::new("sh");
        command
            .args(["-c", &script])
            .env("KENGER_ENDPOINTS", cluster.api_address(1))
            .env("KENGER_TOKEN", TOKEN);
        command.output()
    });
    let outputs = futures_util::future::try_join_all(machines).await.unwrap();
    assert!(outputs.iter().all(|output| output.status.success() && output.stderr.is_empty()), "{outputs:?}");
    assert_eq!(outputs.iter().filter(|output| output.stdout == b"report\n").count(), 1, "{outputs:?}");
}
