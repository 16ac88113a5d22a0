//! No file of `apply` or `config import` undoes a change that was made by other means.

use std::fs;

use serde_json::{Value, json};

use crate::support::Cluster;

const HASH: &str = "$apr1$1RoL/es2$ICk78Oymn9HGbpOvTiPuG1";
const OTHER_HASH: &str = "$apr1$1RoL/es2$4KSfpgGSIJ2SmtDN1hl710";
const APPLY: &str = "apply FILE --yes";
const IMPORT: &str = "config import FILE --overwrite";

/// Runs a line in which `FILE` stands for a file with this content. Returns the exit code and all output.
pub(super) async fn run(cluster: &Cluster, line: &str, content: &str) -> (i32, String) {
    let file = cluster.directory().join("file");
    fs::write(&file, content).unwrap();
    let (code, out, err) = cluster.ctl(&line.replace("FILE", file.to_str().unwrap())).await;
    (code, out + &err)
}

pub(super) async fn succeed(cluster: &Cluster, line: &str, content: &str) -> String {
    let (code, text) = run(cluster, line, content).await;
    assert_eq!(code, 0, "{line}: {text}\n{content}");
    text
}

pub(super) async fn export(cluster: &Cluster, line: &str) -> String {
    let (code, out, err) = cluster.ctl(line).await;
    assert_eq!(code, 0, "{line}: {err}");
    out
}

async fn state(cluster: &Cluster) -> [Value; 2] {
    [cluster.json("export").await, cluster.json("config list").await]
}

fn edit(file: &str, from: &str, to: &str) -> String {
    assert!(file.contains(from), "{from} is not in {file}");
    file.replace(from, to)
}

async fn site() -> Cluster {
    let cluster = Cluster::start(1).await;
    let line =
        "route set a.test web --password-file FILE --allow-from 127.0.0.0/24 --request-header X-Key:first";
    succeed(&cluster, line, &format!("ann:{HASH}\nbob:{HASH}")).await;
    cluster.json("route set b.test blog --rate 5/s").await;
    cluster.json("policy set web --health-interval 2s").await;
    cluster.json("config set shop.password first --secret").await;
    cluster.json("config batch shop.limit=5/s shop.name=shop").await;
    cluster
}

#[tokio::test]
async fn a_change_by_command_stops_each_kind_of_export() {
    let cluster = site().await;
    let token = cluster.json("token create ann --role admin").await["token"].take();
    let only_ann = format!("ann:{HASH}");
    let rotated = format!("ann:{OTHER_HASH}\nbob:{HASH}");

    let routes = [
        (
            "route set a.test --password-file FILE",
            &*rotated,
            "--show-secrets",
            r#"route "a.test" was changed"#,
        ),
        (
            "route set a.test --request-header X-Key:second",
            "",
            "--show-secrets -o json",
            r#"route "a.test" was changed"#,
        ),
        (
            "route set a.test --password-file FILE",
            &*only_ann,
            "--show-secrets",
            r#"route "a.test" was changed"#,
        ),
        ("route set a.test --allow-from 127.0.0.1", "", "--hide-secrets", r#"route "a.test" was changed"#),
        ("route set a.test --maintenance", "", "--hide-secrets -o json", r#"route "a.test" was changed"#),
        ("route delete a.test", "", "--show-secrets", r#"route "a.test" was deleted"#),
        ("policy set web --health-interval 3s", "", "--hide-secrets", r#"policy "web" was changed"#),
        (
            "route set c.test blog",
            "",
            "--hide-secrets",
            r#"route "c.test" is not in the export, and was written"#,
        ),
    ];
    let entries = [
        ("config set shop.password second", "", "--show-secrets", r#"config "shop.password" was changed"#),
        (
            "config set shop.password --secret=false",
            "",
            "--hide-secrets",
            r#"config "shop.password" was changed"#,
        ),
        (
            "config set shop.name shop --description new",
            "",
            "--hide-secrets -o json",
            r#"config "shop.name" was changed"#,
        ),
        ("config delete shop.name", "", "--hide-secrets", r#"config "shop.name" was deleted"#),
        (
            "config set shop.new 1",
            "",
            "--hide-secrets",
            r#"config "shop.new" is not in the export, and was written"#,
        ),
    ];

    let routes = routes.map(|case| ("export", "apply FILE --yes --prune", case));
    let entries =
        entries.map(|case| ("config export", "config import FILE --overwrite --yes --prune shop.", case));
    for (source, apply, (command, input, flags, expected)) in routes.into_iter().chain(entries) {
        let file = export(&cluster, &format!("{source} {flags}")).await;
        succeed(&cluster, &format!("{command} --token {}", token.as_str().unwrap()), input).await;
        let changed = state(&cluster).await;

        for flag in ["--dry-run", ""] {
            let (code, text) = run(&cluster, &format!("{apply} {flag}"), &edit(&file, "5/s", "6/s")).await;
            assert!(code == 73 && text.contains(&format!("{expected} by ann")), "{command}: {code}: {text}");
            assert_eq!(state(&cluster).await, changed, "{command}");
        }

        let text = succeed(&cluster, &format!("{apply} --force-conflicts"), &file).await;
        assert!(text.contains(expected), "{text}");
        assert_ne!(state(&cluster).await, changed, "{command}");
    }
}

#[tokio::test]
async fn edits_reverts_and_another_cluster_need_no_flag() {
    let cluster = site().await;
    let other = Cluster::start(1).await;
    other.json("config set shop.name other").await;

    for (source, apply) in [("export --show-secrets", APPLY), ("config export --show-secrets", IMPORT)] {
        let file = export(&cluster, source).await;
        succeed(&cluster, apply, &file).await;
        assert_eq!(export(&cluster, source).await, file);

        for cluster in [&cluster, &other] {
            for rate in ["6/s", "7/s", "6/s", "5/s"] {
                succeed(cluster, apply, &edit(&file, "5/s", rate)).await;
                assert!(export(cluster, source).await.contains(rate));
            }
        }
        assert_eq!(export(&cluster, source).await, file);
    }
}

#[tokio::test]
async fn a_copied_a_pruned_and_a_restored_table_pass() {
    let cluster = site().await;
    let file = export(&cluster, "export --hide-secrets").await;
    let renamed = edit(&file, "b.test", "c.test");
    for (content, hosts) in [(&renamed, ["a.test", "c.test"]), (&file, ["a.test", "b.test"])] {
        succeed(&cluster, "apply FILE --prune", content).await;
        let routes = cluster.json("route list").await;
        assert_eq!(
            Vec::from_iter(routes.as_array().unwrap().iter().map(|route| route["name"].clone())),
            hosts
        );
    }
}

#[tokio::test]
async fn a_file_that_hides_a_secret_passes_its_rotation_and_admits_no_old_backup() {
    let cluster = site().await;
    let mut files = Vec::new();
    for (source, apply) in [("export", APPLY), ("config export", IMPORT)] {
        let hidden = export(&cluster, &format!("{source} --hide-secrets")).await;
        files.push((apply, hidden, export(&cluster, &format!("{source} --show-secrets")).await));
    }
    cluster.json("route set a.test --request-header X-Key:second").await;
    cluster.json("config set shop.password second").await;

    for (apply, hidden, backup) in files {
        let edited = hidden
            .replace("127.0.0.0/24", "127.0.0.0/25")
            .replace("hidden = true", "hidden = true\ndescription = 'new'");
        assert_ne!(edited, hidden);
        succeed(&cluster, apply, &edited).await;
        assert_eq!(run(&cluster, apply, &backup).await.0, 73);
    }
    let [routes, entries] = state(&cluster).await;
    assert_eq!(routes[1]["spec"]["request_headers"]["set"]["x-key"], "second");
    assert_eq!(
        [&entries[2]["value"], &entries[2]["description"], &entries[2]["secret"]],
        [&json!("second"), &json!("new"), &json!(true)]
    );
}

#[tokio::test]
async fn an_undone_edit_does_not_return_with_the_next_run() {
    let cluster = site().await;
    let widened = edit(&export(&cluster, "export --hide-secrets").await, "127.0.0.0/24", "127.0.0.0/8");
    let applied: Value =
        serde_json::from_str(&succeed(&cluster, "apply FILE --yes -q -o json", &widened).await).unwrap();
    cluster.json(&format!("undo {}", applied["revision"])).await;
    assert_eq!(run(&cluster, APPLY, &widened).await.0, 73);
}

#[tokio::test]
async fn an_export_after_a_deletion_may_use_the_name_again() {
    let cluster = site().await;
    for (source, apply, table, delete) in [
        ("export --hide-secrets", APPLY, "[route.'c.test']\nnamespace = 'blog'", "route delete c.test"),
        (
            "config export --hide-secrets",
            IMPORT,
            "['shop.flag']\ntype = 'str'\nvalue = 'on'",
            "config delete shop.flag",
        ),
    ] {
        for _ in 0..2 {
            let file = export(&cluster, source).await + table;
            succeed(&cluster, apply, &file).await;
            cluster.json(delete).await;
            assert_eq!(run(&cluster, apply, &file).await.0, 73);
        }
    }
}

#[tokio::test]
async fn an_export_does_not_change_with_other_objects() {
    let cluster = site().await;
    succeed(&cluster, "config import FILE --prefix blog.", "A=1").await;
    succeed(&cluster, APPLY, "[route.'c.test']\nnamespace = 'blog'").await;
    let lines = ["config export shop. --hide-secrets", "export --ns web --hide-secrets"];
    let exports = async || [export(&cluster, lines[0]).await, export(&cluster, lines[1]).await];

    let before = exports().await;
    cluster.json("config delete blog.A").await;
    cluster.json("route delete c.test").await;
    assert_eq!(exports().await, before);
}

#[tokio::test]
async fn a_handwritten_file_is_checked_once_it_was_applied() {
    let cluster = site().await;
    let import = "config import FILE --prefix shop. --overwrite";
    succeed(&cluster, import, "password=first").await;
    cluster.json("config set shop.password second").await;

    assert_eq!(run(&cluster, import, "password=first").await.0, 73);
    for content in ["password=second", "password=third"] {
        succeed(&cluster, import, content).await;
    }
}

#[tokio::test]
async fn a_token_that_only_reads_gets_the_check_but_records_nothing() {
    let cluster = site().await;
    let token = cluster.json("token create reader --role read --read-config shop.").await["token"].take();
    let as_reader = |line: &str| format!("{line} --token {}", token.as_str().unwrap());
    let old = export(&cluster, &as_reader("config export shop. --hide-secrets")).await;
    cluster.json("config set shop.name new").await;

    assert_eq!(run(&cluster, &as_reader("config import FILE --dry-run"), &old).await.0, 73);
    succeed(&cluster, &as_reader("config import FILE --prefix shop."), "name=new").await;
    assert_eq!(run(&cluster, IMPORT, &old).await.0, 73);
}
