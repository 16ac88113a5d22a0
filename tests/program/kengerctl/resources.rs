//! `kengerctl export` and `apply`, and the SDK's typed resources.

use std::io::{Seek, Write};

use kenger_sdk::Client;
use kenger_types::policy::Policy;
use kenger_types::{ErrorCode, Revision};
use serde_json::{Value, json};
use tokio::process::Command;

use super::fake::{Member, error, ok};
use super::{Finished, finish, kengerctl};
use crate::support::{Cluster, TOKEN};

const FILE: &str = "\u{feff}[policy.web]\r\nhealth = { rise = 2, interval = 90 }\r\n[policy.'shop.prod']\r\n";

pub(super) async fn with_input(mut command: Command, text: &str) -> Finished {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file.rewind().unwrap();
    command.stdin(file);
    finish(command).await
}

async fn apply(cluster: &Cluster, flags: &str, text: &str) -> Finished {
    with_input(cluster.command(&format!("apply - {flags}")), text).await
}

#[tokio::test]
async fn an_export_is_a_no_op_on_its_cluster_and_fills_an_empty_one() {
    let (source, empty) = tokio::join!(Cluster::start(1), Cluster::start(1));
    let applied: Value = serde_json::from_str(&apply(&source, "-o json", FILE).await.out).unwrap();
    assert_eq!(applied["created_namespaces"], json!(["shop.prod", "web"]));

    let (_, exported, _) = source.ctl("export").await;
    let tables = |export: &str| export.split_once("\n# By these digests").unwrap().0.to_owned();
    assert!(
        tables(&exported)
            .ends_with("[policy.\"shop.prod\"]\n\n[policy.web.health]\ninterval = \"1m30s\"\nrise = 2\n"),
        "{exported}"
    );
    for text in [FILE, &exported] {
        assert_eq!(apply(&source, "--prune", text).await.out, "no changes\n");
    }
    let listed = source.json("export").await;
    assert_eq!([&listed[0]["mod_revision"], &listed[1]["mod_revision"]], [&applied["revision"]; 2]);
    assert_eq!(source.json("export --ns web").await, json!([listed[1]]));
    assert_eq!(source.ctl("export --ns wbe").await.0, 66);

    assert_eq!(apply(&empty, "", &exported).await.code, 0);
    assert_eq!(tables(&empty.ctl("export").await.1), tables(&exported));

    let mut edited = listed;
    edited[1]["spec"] = json!({"health": null});
    assert_eq!(apply(&empty, "", &edited.to_string()).await.code, 0);
    assert_eq!(empty.json("export").await[1]["spec"], json!({}));
}

/// Returns routes with about 8 kB each, so that 500 almost fill the quota.
fn large_routes(host: &str, count: usize) -> String {
    let link = "a".repeat(8_000);
    let route = |number| {
        format!("[route.'{host}/{number}']\nnamespace = 'web'\nresponse_headers.set.link = '{link}'\n")
    };
    (0..count).map(route).collect()
}

#[tokio::test]
async fn changes_that_exceed_a_batch_are_checked_as_a_whole_and_applied_in_parts() {
    let cluster = Cluster::start(1).await;
    let ca = format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----", "A".repeat(30_000));
    let policy = |number| format!("[policy.p{number}.upstream]\nprotocol = 'https'\nca = '''{ca}'''\n");
    let policies: String = (0..70).map(policy).collect();
    let apply = async |flags: &str, routes: String| {
        apply(&cluster, &format!("--timeout 50s {flags}"), &format!("{policies}{routes}")).await
    };

    for (routes, code, cause) in [
        (large_routes("a.test", 530), 73, "the route quota is"),
        (large_routes("b.test", 280) + "[route.'a.test']\nrate = 5", 65, "route \"a.test\": rate"),
    ] {
        let ran = apply("", routes).await;
        assert!(ran.code == code && ran.err.contains(cause), "{}: {}", ran.code, ran.err);
    }
    assert_eq!(cluster.json("ns list").await, json!([]));

    let ran = apply("", large_routes("a.test", 500)).await;
    assert!(ran.code == 0 && ran.err.contains("in 2 revisions"), "{}: {}", ran.code, ran.err);
    assert!(ran.out.lines().last().unwrap().starts_with("570 resources changed"));

    // The new routes fit only without the old ones, which another part deletes.
    let changed = policies.replace("'https'", "'h2'") + &large_routes("b.test", 500);
    let ran = with_input(cluster.command("apply - --prune --timeout 50s"), &changed).await;
    assert!(
        ran.out.lines().last().is_some_and(|line| line.starts_with("1070 resources changed")),
        "{}",
        ran.err
    );

    let (_, exported, _) = cluster.ctl("export --timeout 50s").await;
    assert!(exported.len() > 6_000_000 && exported.contains("b.test/499") && !exported.contains("a.test"));
    let ran = with_input(cluster.command("apply - --prune --timeout 50s"), &exported).await;
    assert_eq!(ran.out, "no changes\n", "{}", ran.err);
}

#[tokio::test]
async fn apply_shows_its_changes_and_deletes_only_on_request() {
    let cluster = Cluster::start(1).await;
    apply(&cluster, "", FILE).await;
    let before = cluster.json("export").await;

    let changed = "[policy.web.health]\nrise = 3\nfall = 1\n[policy.new]";
    let diff = r#"+ namespace "new"
+ policy "new"
- policy "shop.prod"
~ policy "web"
    + health.fall = 1
    - health.interval = "1m30s"
    ~ health.rise = 2 -> 3
3 resources would change (dry run)
"#;
    assert_eq!(apply(&cluster, "--dry-run --prune", changed).await.out, diff);
    for (text, code, message) in [
        ("[policy.new]\n[policy.web.health]\nrise = 'x'", 65, "standard input: policy \"web\": health.rise"),
        ("[polcy.web]", 65, "unknown kind \"polcy\""),
        ("\n[policy.web", 64, "standard input: line 2"),
        ("", 64, "use --yes to delete 2 resources"),
    ] {
        let ran = apply(&cluster, "--prune", text).await;
        assert!(ran.code == code && ran.err.contains(message), "{}: {}", ran.code, ran.err);
    }
    assert_eq!(cluster.json("export").await, before);

    for (flags, text, remaining) in [
        ("", changed, 3),
        ("--prune --prune-ns web", changed, 3),
        ("--prune", changed, 2),
        ("--prune --yes", "", 0),
    ] {
        assert_eq!(apply(&cluster, flags, text).await.code, 0);
        assert_eq!(cluster.json("export").await.as_array().unwrap().len(), remaining, "{flags}");
    }
}

#[tokio::test]
async fn apply_requires_the_revisions_that_it_compared() {
    let listed = [("old", 5), ("web", 7)].map(|(name, revision)| {
        let at = "2026-01-01T00:00:00Z";
        json!({"kind": "policy", "name": name, "spec": {}, "created_at": at, "updated_at": at, "mod_revision": revision})
    });
    let replies = vec![
        ok(&json!([])),
        ok(&json!(listed)),
        ok(&json!([])),
        error(ErrorCode::RevisionMismatch, "it has changed"),
    ];
    let member = Member::answering_in_turn(replies).await;

    let ran = with_input(kengerctl(&member.url(), &["apply", "-", "--prune"]), FILE).await;
    assert_eq!((ran.code, ran.out.as_str(), member.count()), (73, "", 4), "{}", ran.err);
    let batch = member.seen()[3].json();
    let writes = [&batch["put"][0], &batch["put"][1], &batch["delete"][0]];
    assert_eq!(writes.map(|write| write["if_revision"].clone()), [0, 7, 5]);
}

#[tokio::test]
async fn the_sdk_reads_and_writes_typed_resources() {
    let cluster = Cluster::start(1).await;
    cluster.json("ns add web").await;
    let client = Client::builder().endpoints(cluster.endpoints()).token(TOKEN).build().unwrap();
    let mut policy = Policy::default();
    policy.health.rise = Some(4);

    let revision = client.put_resource("web", &policy, Some(Revision(0))).await.unwrap();
    let stored = client.resource::<Policy>("web").await.unwrap().unwrap();
    assert_eq!((&stored.spec, stored.mod_revision), (&policy, revision));
    assert_eq!(client.resources().await.unwrap(), [stored]);

    let outdated = client.delete_resource::<Policy>("web", Some(Revision(1))).await.unwrap_err();
    assert_eq!(outdated.code(), Some(ErrorCode::RevisionMismatch));
    client.delete_resource::<Policy>("web", Some(revision)).await.unwrap();
    assert_eq!(client.resource::<Policy>("web").await.unwrap(), None);
}
