//! Tests `kengerctl` and the SDK with a real cluster. `kengerctl --help` explains the exit codes.

use std::time::Duration;

use kenger_sdk::{Client, KeepOptions, WatchEvent, WatchOptions};
use kenger_types::api::NodeRegister;
use kenger_types::feed::{Change, NodeCause};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

use crate::gateway::Gateway;
use crate::support::{Cluster, PATIENCE, TOKEN, eventually, free_address, kenger};

fn client(endpoints: &[String]) -> Client {
    Client::builder().endpoints(endpoints.iter().map(String::as_str)).token(TOKEN).build().unwrap()
}

/// Starts a gateway for one namespace, and waits for its first report. Returns it with its URL.
pub(super) async fn gateway(cluster: &Cluster, ns: &str, name: &str) -> (Child, String) {
    let (listen, admin) = (free_address(), free_address());
    let mut command = kenger();
    command
        .args(["gateway", "--name", name, "--registry", &cluster.endpoints().join(","), "--workers", "1"])
        .args(["--listen", &format!("{listen}={ns}"), "--admin", &admin.to_string(), "--cache-file"])
        .arg(cluster.directory().join(name))
        .env("KENGER_GATEWAY_TOKEN", TOKEN);
    let process = Command::from(command).kill_on_drop(true).spawn().unwrap();
    eventually("the gateway reports", async || {
        let gateways = cluster.json("gateway list").await;
        gateways.as_array().unwrap().iter().any(|it| it["name"] == name && it["status"] == "reporting")
    })
    .await;
    (process, format!("http://{listen}"))
}

/// Repeats `cluster status` on one member until the output contains `part`. Returns the last result.
async fn status_with(cluster: &Cluster, member: u64, part: &str) -> (i32, String, String) {
    let line = format!("cluster status --endpoints {}", cluster.api_address(member));
    let mut last = (0, String::new(), String::new());
    eventually(part, async || {
        last = cluster.ctl(&line).await;
        last.1.contains(part)
    })
    .await;
    last
}

#[tokio::test]
async fn the_wide_list_shows_the_zone_that_a_node_registered() {
    let cluster = Cluster::start(1).await;
    // This is the first write of a new cluster. It must wait until the members have agreed on a schema,
    // because nodes have no zone in the oldest one.
    let node = cluster.json("node register web 127.0.0.1:8080 --zone eu-1a").await;
    assert_eq!(node["zone"], "eu-1a");
    let (_, table, _) = cluster.ctl("node list web -o wide").await;
    assert!(table.contains("ZONE") && table.contains("eu-1a"), "{table}");
    let (code, _, error) = cluster.ctl("node register web 127.0.0.1:8080 --zone a/b").await;
    assert_eq!(code, 64, "{error}");
}

#[tokio::test]
async fn commands_change_nodes_and_namespaces() {
    let cluster = Cluster::start(1).await;
    let status = cluster.json("cluster status").await;
    assert_eq!(status["leader_id"], status["member_id"]);

    // The watch begins after this change, even if it connects late.
    let begin = cluster.json("ns add begin").await["mod_revision"].clone();
    let watch = format!("watch --since {begin} --count 9 -q");
    let watching = tokio::spawn(cluster.command(&watch).output());

    let node = cluster.json("node register web [fd00::7]:8080 --weight 40 -m version=v1 --ttl 600").await;
    assert_eq!((&node["weight"], &node["status"]), (&40.into(), &"online".into()));
    let (code, _, err) = cluster.ctl("node weight web [fd00::7]:8080 10 --if-revision 999").await;
    assert_eq!(code, 73, "{err}");
    let weighed = cluster
        .json(&format!("node weight web [fd00::7]:8080 10 --if-revision {}", node["mod_revision"]))
        .await;
    assert_eq!((&weighed["weight"], &weighed["registered_weight"]), (&10.into(), &40.into()));

    cluster.json("node register web [fd00::7]:8080 --weight 50 -m version=v1 --ttl 600").await;
    let listed = cluster.json("node list web --version v1 --status online").await;
    assert_eq!(listed[0]["weight"], 10, "a registration keeps the operator's weight");
    let removed = cluster.json("node weight web [fd00::7]:8080 default").await;
    assert_eq!(removed["weight"], 50);

    let updated =
        cluster.json("node update web [fd00::7]:8080 -m zone=a --health-path /ready --ttl default").await;
    assert_eq!((&updated["metadata"]["zone"], &updated["health_path"]), (&"a".into(), &"/ready".into()));
    assert_eq!(updated.get("ttl_seconds").filter(|ttl| !ttl.is_null()), None);
    assert_eq!(cluster.json("node list web --version v1").await, json!([]));

    assert_eq!(cluster.ctl("ns add shop").await.0, 0);
    assert_eq!(cluster.ctl("ns add shop").await.0, 73);
    assert_eq!(cluster.json("ns update shop --rename store").await["name"], "store");
    assert_eq!(cluster.ctl("ns delete web").await.0, 64, "it has a node");
    assert_eq!(cluster.ctl("node delete web [fd00::7]:8080").await.0, 64, "it is online");
    assert_eq!(cluster.ctl("node delete web [fd00::7]:8080 --yes").await.0, 0);
    assert_eq!(cluster.ctl("node deregister web [fd00::7]:8080").await.0, 66);
    let (code, _, err) = cluster.ctl("node weight wbe [fd00::7]:8080 1").await;
    assert_eq!((code, err.contains("there is no namespace \"wbe\"")), (66, true), "{err}");
    let (code, _, err) = cluster.ctl("node list wbe").await;
    assert_eq!((code, err.contains("`kenger ctl ns list`")), (66, true), "{err}");
    assert_eq!(cluster.ctl("ns delete web").await.0, 0, "it has no nodes");
    let (code, out, _) = cluster.ctl("ns list").await;
    assert_eq!(code, 0);
    assert_eq!(out.lines().count(), 3, "{out}");
    assert!(out.lines().nth(2).unwrap().starts_with("store"), "{out}");

    let watched = tokio::time::timeout(PATIENCE, watching).await.expect("nine changes").unwrap().unwrap();
    let lines = String::from_utf8(watched.stdout).unwrap();
    for part in
        ["[fd00::7]:8080 online, weight 40, version v1 (registered)", "weight 10", "- web", "(deleted)"]
    {
        assert!(lines.contains(part), "{part} is missing in:\n{lines}");
    }
}

#[tokio::test]
async fn config_commands_read_values_of_each_type_from_arguments_files_and_standard_input() {
    let cluster = Cluster::start(1).await;
    let file = cluster.directory().join("limits.json");
    std::fs::write(&file, "{\"rate\": [1.5, null]}\n").unwrap();
    for (line, value) in [
        ("config set a.name shop".to_owned(), json!("shop")),
        ("config set a.timeout -30 --type int --description seconds".to_owned(), json!(-30)),
        // The type stays.
        ("config set a.timeout 60".to_owned(), json!(60)),
        ("config set a.ratio 0.5 --type float".to_owned(), json!(0.5)),
        ("config set a.on true --type bool".to_owned(), json!(true)),
        (format!("config set a.limits --type json --file {}", file.display()), json!({"rate": [1.5, null]})),
    ] {
        assert_eq!(cluster.json(&line).await["value"], value, "{line}");
    }
    let mut command = cluster.command("config set a.text --file -");
    let mut child = command.stdin(std::process::Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all("two\nlines\u{1b}\n".as_bytes()).await.unwrap();
    assert!(tokio::time::timeout(PATIENCE, child.wait()).await.unwrap().unwrap().success());
    assert_eq!(cluster.ctl("config get a.text").await, (0, "two\nlines\u{1b}\n".to_owned(), String::new()));
    assert_eq!(cluster.ctl("config get a.limits").await.1, "{\"rate\":[1.5,null]}\n");
    assert_eq!(cluster.ctl("config get a.timeout").await.1, "60\n");
    let (_, value, remark) = cluster.ctl("config get a.timeout --stale").await;
    assert_eq!((value.as_str(), remark.contains("possibly outdated")), ("60\n", true));

    let entry = cluster.json("config get a.timeout").await;
    assert_eq!((&entry["value_type"], &entry["description"]), (&json!("int"), &json!("seconds")));
    let (_, table, _) = cluster.ctl("config list a.t").await;
    assert!(table.lines().count() == 3 && table.contains("seconds") && table.contains("two…"), "{table}");
    let revision = entry["mod_revision"].as_u64().unwrap();
    for (line, code) in [
        ("config set a.timeout soon".to_owned(), 65),
        ("config set a.limits {".to_owned(), 64),
        ("config set a.timeout 1 --file x".to_owned(), 64),
        ("config set a.timeout --file /nonexistent".to_owned(), 64),
        (format!("config set a.timeout 1 --if-revision {}", revision - 1), 73),
        ("config set a.timeout 1 --if-revision 0".to_owned(), 73),
        ("config set a.new 1 --if-revision 5".to_owned(), 66),
        ("config set a.new 1 --if-revision 0".to_owned(), 0),
        ("config get missing".to_owned(), 66),
        ("config delete missing".to_owned(), 66),
        (format!("config delete a.timeout --if-revision {revision}"), 0),
        ("config get a.timeout".to_owned(), 66),
    ] {
        let (found, out, err) = cluster.ctl(&line).await;
        assert_eq!(found, code, "{line}: {out}{err}");
    }
    let watch = format!("config watch --since {revision} --count 3 -q");
    let (_, lines, err) = cluster.ctl(&watch).await;
    for part in ["+ a.ratio          float 0.5", "+ a.on             bool true", "+ a.limits"] {
        assert!(lines.contains(part), "{part:?} is missing in:\n{lines}{err}");
    }
}

#[tokio::test]
async fn the_status_reports_why_a_member_is_unreachable() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.json("cluster status").await["leader_id"].as_u64().unwrap();
    let (away, other) = (1 + leader % 3, 1 + (leader + 1) % 3);
    cluster.kill(away);
    status_with(
        &cluster,
        other,
        &format!("member {away} ({}) does not respond: Connection refused", cluster.api_address(away)),
    )
    .await;
    cluster.start_member_with(away, |command| {
        command.env("KENGER_PEER_SECRET", "another secret, as long");
    });
    status_with(&cluster, other, "does not know the peer secret").await;

    cluster.kill(away);
    std::fs::remove_dir_all(cluster.data_dir(away)).unwrap();
    cluster.start_member(away);
    let advice = format!("`kengerctl member replace {away}`");
    eventually("the cause is named, and the remedy once", async || {
        let status =
            cluster.json(&format!("cluster status --endpoints {}", cluster.api_address(other))).await;
        status["problems"].as_array().unwrap().iter().any(|problem| {
            let text = problem["text"].as_str().unwrap();
            let remedy = problem["remedy"].to_string();
            text.contains("another data directory") && !text.contains(&advice) && remedy.contains(&advice)
        })
    })
    .await;
    // The member has no cluster id, but its cluster exists: advice for the first start of a cluster is wrong
    // here.
    let (code, out, err) = status_with(&cluster, away, &advice).await;
    assert_eq!((code, err.contains("first start")), (69, false), "{out}{err}");
    let client = client(std::slice::from_ref(&cluster.api_address(away)));
    let ready = client.readyz(&client.endpoints()[0]).await.unwrap_err().to_string();
    let (_, remedy) = out.split_once(&format!("member {away} waits for an operator\n  ")).unwrap();
    let problem = remedy.lines().next().unwrap();
    assert!(ready.contains(problem), "{ready} and {problem}");
}

#[tokio::test]
async fn the_status_lists_replaced_clusters() {
    let cluster = Cluster::start(1).await;
    let old = "000000000000000000000000000000aa";
    let (code, _, err) = cluster.ctl(&format!("cluster replaces {old}")).await;
    assert!(code == 64 && err.contains("has no nodes yet"), "{err}");
    let (code, out, err) = cluster.ctl(&format!("cluster replaces {old} --yes")).await;
    assert!(code == 0 && out.contains(old), "{out}{err}");
    assert_eq!(cluster.json("cluster status").await["replaces"], json!([old]));
    assert!(cluster.ctl("cluster status").await.1.contains(&format!("replaces  {old}")));
    assert_eq!(cluster.ctl("cluster replaces old").await.0, 64);
}

#[tokio::test]
async fn a_node_that_has_left_can_be_deleted_by_address() {
    let cluster = Cluster::start(1).await;
    cluster.json("node register web 192.0.2.1:80").await;
    cluster.json("node weight web 192.0.2.1:80 3").await;
    let (code, _, remark) = cluster.ctl("node deregister web 192.0.2.1:80").await;
    assert_eq!(code, 0);
    assert!(
        remark.contains("registers again") && remark.contains("node weight web 192.0.2.1:80 0"),
        "{remark}"
    );
    assert_eq!(cluster.ctl("node delete web 192.0.2.1:80").await.0, 0);
    assert_eq!(cluster.ctl("node delete web 192.0.2.1:80").await.0, 66);
    assert_eq!(cluster.json("node register web 192.0.2.1:80").await["weight"], 100);
}

#[tokio::test]
async fn a_wrong_token_has_exit_code_77() {
    let cluster = Cluster::start(1).await;
    let (code, _, err) = cluster.ctl("node list --token wrong").await;
    assert_eq!(code, 77, "{err}");
    assert!(err.contains("KENGER_TOKEN"), "{err}");
    let output = cluster.command("node list").env_remove("KENGER_TOKEN").output().await.unwrap();
    let err = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.code() == Some(77) && !err.contains("Authorization"), "{err}");
}

#[tokio::test]
async fn benchmarks_remove_their_nodes() {
    let cluster = Cluster::start(1).await;
    let register = cluster.json("bench register --clients 4 --duration 500ms").await;
    assert!(register["operations"].as_u64().unwrap() > 0 && register["failed"] == json!({}), "{register}");
    let latency = &register["latency_ms"];
    assert!(
        latency["p50"].as_f64() > Some(0.0) && latency["p50"].as_f64() <= latency["max"].as_f64(),
        "{latency}"
    );

    let heartbeat =
        cluster.json("bench heartbeat --connections 4 --nodes 40 --batch 10 --duration 500ms").await;
    assert_eq!(heartbeat["operations"].as_u64().unwrap() % 10, 0);
    assert!(heartbeat["operations"].as_u64().unwrap() > 0, "{heartbeat}");

    for option in ["", " --stale"] {
        let lookup = cluster.json(&format!("bench lookup --clients 2 --duration 500ms{option}")).await;
        assert!(lookup["operations"].as_u64().unwrap() > 0 && lookup["failed"] == json!({}), "{lookup}");
    }

    let watch = cluster.json("bench watch --watchers 3 --changes 20").await;
    assert_eq!(watch["also"]["events"], 60.0, "every watcher gets every change: {watch}");
    assert_eq!(cluster.json("ns list").await, json!([]));

    cluster.json("bench load --nodes 50 --clients 4 --unique-metadata").await;
    assert_eq!(cluster.json("ns list").await[0]["node_count"], 50);
    let nodes = cluster.json("node list bench").await;
    assert_ne!(nodes[0]["metadata"]["instance"], nodes[1]["metadata"]["instance"], "{nodes}");
    cluster.json("bench watch --keep --watchers 1 --changes 2").await;
    assert!(cluster.json("ns list").await[0]["node_count"].as_u64() >= Some(50));
    assert_eq!(cluster.ctl("bench load --cleanup").await.0, 0);

    let address = free_address();
    let _gateway = Gateway::start(&cluster, address).await;
    let route = cluster
        .json(&format!("bench route --ns demo --gateways http://{address} --nodes 2 --changes 3"))
        .await;
    assert_eq!(route["operations"], 3, "{route}");
    assert_eq!(cluster.json("ns list").await, json!([]));
}

#[tokio::test]
async fn benchmark_reports_name_the_options_that_change_the_load() {
    let cluster = Cluster::start(1).await;
    for (line, option, name, value) in [
        ("lookup --clients 1 --duration 200ms", "--stale", "stale", 1),
        ("heartbeat --nodes 1 --duration 200ms", "--rate 50", "rate", 50),
        ("watch --watchers 1 --changes 2", "--from-leader", "from_leader", 1),
        ("load --nodes 2", "--unique-metadata", "unique_metadata", 1),
    ] {
        let plain = cluster.json(&format!("bench {line} --ns plain")).await;
        assert_eq!(plain["setting"].get(name), None, "{plain}");
        let report = cluster.json(&format!("bench {line} {option}")).await;
        assert_eq!(report["setting"][name], value, "{report}");
    }
}

#[tokio::test]
async fn lookups_of_existing_namespaces_change_nothing() {
    let cluster = Cluster::start(1).await;
    let line = "bench lookup --existing --clients 3 --duration 200ms";
    let (code, _, err) = cluster.ctl(line).await;
    assert!(code != 0 && err.contains("has no namespace"), "{err}");

    cluster.json("bench load --nodes 2").await;
    cluster.json("bench load --nodes 3 --ns other").await;
    let before = cluster.json("ns list").await;
    let lookup = cluster.json(line).await;
    assert!(lookup["operations"].as_u64().unwrap() > 0 && lookup["failed"] == json!({}), "{lookup}");
    assert_eq!(lookup["setting"], json!({"clients": 3, "namespaces": 2}));
    assert_eq!(cluster.json("ns list").await, before);
}

#[tokio::test]
async fn the_route_benchmark_refuses_a_namespace_in_use() {
    let cluster = Cluster::start(1).await;
    let gateways =
        [gateway(&cluster, "edge", "gateway-1").await, gateway(&cluster, "edge", "gateway-2").await];
    let line = format!(
        "bench route --ns edge --nodes 20 --changes 3 --gateways {}",
        gateways.each_ref().map(|(_, url)| url.as_str()).join(",")
    );
    let route = cluster.json(&line).await;
    assert_eq!((&route["operations"], &route["failed"]), (&3.into(), &json!({})), "{route}");
    assert!(route["also"]["requests"].as_f64() >= Some(2.0 * 3.0 * 20.0), "{route}");
    assert_eq!(cluster.json("ns list").await, json!([]));

    cluster.json("node register edge 127.0.0.1:1 --ttl 600").await;
    let (code, _, err) = cluster.ctl(&line).await;
    assert_eq!(code, 73, "{err}");
    assert_eq!(cluster.json("ns list").await[0]["node_count"], 1);
}

#[tokio::test]
async fn benchmarks_refuse_a_namespace_with_other_nodes() {
    let cluster = Cluster::start(1).await;
    cluster.json("node register demo 127.0.0.1:1 --ttl 600").await;
    for line in [
        "register --duration 100ms",
        "register --duration 100ms --keep",
        "heartbeat --duration 100ms",
        "lookup --duration 100ms",
        "watch --changes 1",
        "watch --changes 1 --keep",
        "load --nodes 1",
        "load --cleanup",
    ] {
        let (code, _, err) = cluster.ctl(&format!("bench {line} --ns demo")).await;
        assert_eq!((code, err.contains("namespace \"demo\"")), (73, true), "{line}: {err}");
    }
    assert_eq!(cluster.json("ns list").await[0]["node_count"], 1);

    cluster.json("bench load --nodes 50 --clients 4").await;
    let (code, _, err) = cluster.ctl("bench watch --changes 1").await;
    assert_eq!((code, err.contains("bench load --cleanup")), (73, true), "{err}");
    cluster.json("bench watch --changes 1 --keep").await;
    cluster.json("bench heartbeat --registered --nodes 50 --duration 100ms").await;
    assert_eq!(cluster.json("ns list").await[0]["node_count"], 50);
}

#[tokio::test]
async fn the_route_benchmark_reports_a_gateway_of_another_namespace() {
    let cluster = Cluster::start(1).await;
    let (_process, url) = gateway(&cluster, "other", "gateway").await;
    let (code, _, err) =
        cluster.ctl(&format!("bench route --ns edge --nodes 1 --changes 1 --gateways {url}")).await;
    assert_eq!(code, 69, "{err}");
    assert!(err.contains(&url), "{err}");
    assert_eq!(cluster.json("ns list").await, json!([]), "it leaves nothing behind");
}

#[tokio::test]
async fn the_http_benchmark_measures_any_server() {
    let cluster = Cluster::start(1).await;
    let target = &cluster.endpoints()[0];
    let line = format!("bench http --targets http://{target} --path /healthz --clients 4 --duration 300ms");
    let report = cluster.json(&line).await;
    assert!(report["operations"].as_u64() > Some(0) && report["failed"] == json!({}), "{report}");
    let (code, out, _) = cluster.ctl(&line.replace("/healthz", "/nowhere")).await;
    assert_eq!((code, out.contains("FAILED")), (1, true), "error responses count as failed: {out}");
}

#[tokio::test]
async fn clients_continue_with_other_members_after_the_leader_is_killed() {
    let mut cluster = Cluster::start(3).await;
    let client = client(&cluster.endpoints());
    let mut node: NodeRegister =
        serde_json::from_value(json!({"ns": "web", "host": "127.0.0.1", "port": 8080, "ttl_seconds": 3}))
            .unwrap();
    let registration = client.register_and_keep(node.clone(), KeepOptions::default());
    registration.registered().await.unwrap();
    let mut watch = client.watch(WatchOptions { from_leader: true, ..WatchOptions::default() }).unwrap();
    let mut changes = Vec::new();
    let (stop, mut stopped) = tokio::sync::oneshot::channel::<u64>();
    let watching = tokio::spawn(async move {
        let (mut last, mut goal) = (0, u64::MAX);
        while last < goal {
            tokio::select! {
                event = watch.next() => match event {
                    WatchEvent::Snapshot(event) => last = event.revision.0,
                    WatchEvent::Change(event) => {
                        assert_eq!(event.revision.0, last + 1, "no revision is missing or repeated");
                        last = event.revision.0;
                        changes.extend(event.changes);
                    }
                    _ => {}
                },
                revision = &mut stopped, if goal == u64::MAX => goal = revision.unwrap(),
            }
        }
        changes
    });

    node.port = 9090.try_into().unwrap();
    client.register(&node).await.unwrap();
    let leader = cluster.wait_for_leader().await;
    cluster.kill(leader);
    let weighed = tokio::time::timeout(PATIENCE, async {
        loop {
            let (code, out, err) = cluster.ctl("node weight web 127.0.0.1:8080 7 -o json").await;
            match code {
                0 => return serde_json::from_str::<Value>(&out).unwrap(),
                // There is no leader yet, or the outcome is unknown.
                69 | 75 => {}
                _ => panic!("{code}: {err}"),
            }
        }
    });
    let weighed = weighed.await.expect("a new leader in time");
    stop.send(weighed["mod_revision"].as_u64().unwrap()).unwrap();
    let changes = tokio::time::timeout(PATIENCE, watching).await.expect("all changes in time").unwrap();
    let is_weight = |change: &Change| matches!(change, Change::NodePut { cause: NodeCause::Weight, .. });
    assert!(changes.iter().any(is_weight), "{changes:?}");

    // After twice the time to live, the node is still online: other members took its heartbeats.
    tokio::time::sleep(Duration::from_secs(6)).await;
    let listed = cluster.json("node list web").await;
    let kept =
        listed.as_array().unwrap().iter().find(|node| node["port"] == 8080).expect("the node is there");
    assert_eq!((&kept["status"], &kept["weight"]), (&"online".into(), &7.into()));
    assert_eq!(registration.status().borrow().registrations, 1);
    registration.stop().await.unwrap();
    let left = cluster.json("node list web --status online").await;
    assert_eq!(left, json!([]), "one has deregistered, the other has expired");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn raising_a_node_without_a_version_says_that_its_deregistration_ends_the_weight() {
    let cluster = Cluster::start(1).await;
    cluster.json("node register web 127.0.0.1:1 --weight 10").await;
    cluster.json("node register web 127.0.0.1:2 --weight 10 -m version=v2").await;

    for (command, warns) in [
        ("weight web 127.0.0.1:1 100", true),
        ("update web 127.0.0.1:1 --weight 50", true),
        ("update web 127.0.0.1:1 --ttl 600", false),
        ("weight web 127.0.0.1:1 5", false),
        ("weight web 127.0.0.1:1 101", false),
        ("weight web 127.0.0.1:1 default", false),
        ("weight web 127.0.0.1:2 100", false),
    ] {
        let (code, _, err) = cluster.ctl(&format!("node {command}")).await;
        assert_eq!((code, err.contains("ends when it deregisters")), (0, warns), "{command}: {err}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_weight_that_the_next_version_ends_is_announced() {
    let cluster = Cluster::start(1).await;
    let register = async |version, weight| {
        cluster
            .json(&format!("node register web 127.0.0.1:1 -m version={version} --weight {weight} --ttl 600"))
            .await
    };

    for (command, ending, next_weight) in [
        ("weight web 127.0.0.1:1 100", Some(""), 10),
        ("update web 127.0.0.1:1 --weight 60", Some(""), 10),
        ("weight web 127.0.0.1:1 20", Some(" and declares a lower one"), 10),
        ("weight web 127.0.0.1:1 101", None, 101),
        ("weight web 127.0.0.1:1 0", None, 0),
        ("weight web 127.0.0.1:1 50", None, 10),
        ("weight web 127.0.0.1:1 default", None, 10),
    ] {
        register("v1", 50).await;
        let (_, _, remarks) = cluster.ctl(&format!("node {command}")).await;
        let found = remarks
            .lines()
            .find_map(|line| line.split_once("ends when another version registers at this address"));
        assert_eq!(found.map(|(_, rest)| rest), ending, "{command}: {remarks}");
        assert_eq!(register("v2", 10).await["weight"], next_weight, "{command}");
    }
}
