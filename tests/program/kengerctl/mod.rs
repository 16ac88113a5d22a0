//! Tests `kengerctl` for scripts: exit codes, output streams and formats. The members are fakes with prepared
//! responses, except in `members` and `registry`, which start real clusters. `kengerctl --help` explains the exit codes.

// The fake members of the SDK's tests.
mod accept;
mod config_access;
mod config_files;
mod config_in_git;
mod config_programs;
mod context;
#[path = "../../../sdk/rust/tests/common/mod.rs"]
mod fake;
mod hazards;
mod history;
mod later_changes;
mod members;
mod policy;
mod programs;
mod promote;
mod registry;
mod resources;
mod rollout;
mod route;
mod secrets;
mod skew;
mod split;
mod token;
mod values;
mod watch;

use std::process::Stdio;
use std::time::Duration;

use fake::{Member, Reply, error, hung, json_reply, nobody, node_json, ok};
use kenger_types::ErrorCode;
use kenger_types::cluster::ClusterStatus;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use crate::support::{PATIENCE, kenger};

struct Finished {
    code: i32,
    out: String,
    err: String,
}

fn kengerctl(endpoints: &str, args: &[&str]) -> Command {
    let mut command = Command::from(kenger());
    // As if started through a link.
    command.arg0("/usr/bin/kengerctl").args(args).env("KENGER_ENDPOINTS", endpoints);
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    command
}

async fn finish(mut command: Command) -> Finished {
    let output = tokio::time::timeout(PATIENCE, command.output()).await.expect("it ends in time").unwrap();
    Finished {
        code: output.status.code().expect("it ends by itself"),
        out: String::from_utf8(output.stdout).unwrap(),
        err: String::from_utf8(output.stderr).unwrap(),
    }
}

async fn run(endpoints: &str, args: &[&str]) -> Finished {
    finish(kengerctl(endpoints, args)).await
}

const WEIGHT: [&str; 5] = ["node", "weight", "demo", "127.0.0.1:8080", "5"];

#[tokio::test]
async fn each_kind_of_error_has_an_exit_code_and_a_message() {
    use ErrorCode::*;
    for (code, exit) in [
        (InvalidArgument, 65),
        (PayloadTooLarge, 65),
        (NamespaceNotFound, 66),
        (NodeNotFound, 66),
        (ConfigNotFound, 66),
        (NoLeader, 69),
        (NotReady, 69),
        (TooManyRequests, 69),
        (NamespaceExists, 73),
        (ConfigExists, 73),
        (RevisionMismatch, 73),
        (OutcomeUnknown, 75),
        (Internal, 75),
        (Unauthenticated, 77),
        (PermissionDenied, 77),
        (PathNotFound, 1),
        (NotImplemented, 1),
    ] {
        let member = Member::answering(error(code, "because of the test")).await;
        let ran = run(&member.url(), &WEIGHT).await;
        assert_eq!(ran.code, exit, "{code:?}: {}", ran.err);
        assert!(ran.err.contains("because of the test"), "{}", ran.err);
        assert_eq!(ran.out, "", "{code:?}");
    }
    let ran = run(&nobody(), &WEIGHT).await;
    assert_eq!(ran.code, 69);
    assert!(ran.err.contains("refused") && ran.err.contains("--endpoints"), "{}", ran.err);
    let garbage = Member::answering(json_reply(200, &json!("hello"))).await;
    assert_eq!(run(&garbage.url(), &WEIGHT).await.code, 1);
}

#[tokio::test]
async fn a_change_without_a_response_is_unknown_and_not_sent_again() {
    let (first, second) =
        (Member::answering(Reply::Reset).await, Member::answering(ok(&node_json(8080))).await);
    let ran = run(&format!("{},{}", first.url(), second.url()), &WEIGHT).await;
    assert_eq!(ran.code, 75, "{}", ran.err);
    assert!(ran.err.contains("check before you try again"), "{}", ran.err);
    assert_eq!((first.count(), second.count()), (1, 0));
}

#[tokio::test]
async fn an_unreachable_first_endpoint_is_skipped_without_a_message() {
    let member = Member::answering(ok(&node_json(8080))).await;
    let ran = run(&format!("{},{}", nobody(), member.url()), &WEIGHT).await;
    assert_eq!((ran.code, ran.err.as_str()), (0, ""));
    assert!(ran.out.starts_with("127.0.0.1:8080 in \"demo\" has weight 100"), "{}", ran.out);
    assert_eq!(member.seen()[0].json()["weight"], 5);
}

#[tokio::test]
async fn a_hung_first_endpoint_is_skipped_soon() {
    let member = Member::answering(ok(&node_json(8080))).await;
    let (listener, url) = hung().await;
    let endpoints = format!("{url},{}", member.url());
    // The time counts from the first connection, because a busy machine takes seconds to start the program.
    let (ran, (_connection, connected_at)) = tokio::join!(run(&endpoints, &WEIGHT), async {
        let connection = tokio::time::timeout(PATIENCE, listener.accept()).await.unwrap().unwrap();
        (connection, tokio::time::Instant::now())
    });
    // Shorter than the SDK's limit for an endpoint that accepts connections.
    assert!(connected_at.elapsed() < Duration::from_secs(3), "{:?}", connected_at.elapsed());
    assert_eq!((ran.code, ran.err.as_str()), (0, ""));
    assert_eq!(member.count(), 2, "the write, and a read for the resulting share");
}

#[tokio::test]
async fn invalid_arguments_have_exit_code_64_and_send_nothing() {
    let member = Member::answering(ok(&json!([]))).await;
    let wrong: [&[&str]; 14] = [
        &[],
        &["nodes"],
        &["node", "list", "a/b"],
        &["node", "weight", "demo", "127.0.0.1", "5"],
        &["node", "weight", "demo", "fd00::7:8080", "5"],
        &["node", "weight", "demo", "127.0.0.1:8080", "-1"],
        &["node", "weight", "demo", "127.0.0.1:8080", "10001"],
        &["node", "register", "demo", "127.0.0.1:8080", "-m", "version"],
        &["node", "register", "demo", "127.0.0.1:8080", "-m", "a=1", "-m", "a=2"],
        &["node", "update", "demo", "127.0.0.1:8080"],
        &["ns", "update", "demo"],
        &["-o", "yaml", "node", "list"],
        &["--timeout", "0s", "node", "list"],
        &["--token", "two words", "node", "list"],
    ];
    for args in wrong {
        let ran = run(&member.url(), args).await;
        assert_eq!((ran.code, ran.out.as_str()), (64, ""), "{args:?}: {}", ran.err);
        assert!(!ran.err.is_empty());
    }
    let ran = run("ftp://127.0.0.1:5000", &["node", "list"]).await;
    assert_eq!(ran.code, 64);
    assert!(ran.err.contains("http or https"), "{}", ran.err);
    assert_eq!(member.count(), 0);
}

#[tokio::test]
async fn help_and_version_go_to_standard_output_without_the_token() {
    for args in
        [&["--help"][..], &["-h"], &["node", "weight", "--help"], &["bench", "watch", "-h"], &["--version"]]
    {
        let mut command = kengerctl("http://10.1.2.3:5000", args);
        command.env("KENGER_TOKEN", "hidden-token");
        let ran = finish(command).await;
        assert_eq!((ran.code, ran.err.as_str()), (0, ""), "{args:?}");
        assert!(!ran.out.contains("hidden-token"), "{}", ran.out);
    }
    let help = run("", &["--help"]).await.out;
    for code in ["64", "65", "66", "69", "73", "75", "77", "KENGER_ENDPOINTS", "KENGER_TOKEN"] {
        assert!(help.contains(code), "{code} is missing in:\n{help}");
    }
}

#[tokio::test]
async fn the_token_comes_from_the_environment_or_the_option() {
    let member = Member::answering(ok(&json!([]))).await;
    let mut command = kengerctl(&member.url(), &["ns", "list"]);
    command.env("KENGER_TOKEN", "from-env");
    finish(command).await;
    let mut command = kengerctl(&member.url(), &["ns", "list", "--token", "from-option"]);
    command.env("KENGER_TOKEN", "from-env");
    finish(command).await;
    let mut command = kengerctl(&member.url(), &["ns", "list"]);
    command.env("KENGER_TOKEN", "");
    finish(command).await;
    let tokens: Vec<Option<String>> =
        member.seen().iter().map(|request| request.header("authorization").map(str::to_owned)).collect();
    assert_eq!(tokens, [Some("Bearer from-env".to_owned()), Some("Bearer from-option".to_owned()), None]);
}

#[tokio::test]
async fn an_empty_list_is_reported_on_standard_error_and_as_empty_json() {
    let member = Member::answering(ok(&json!([]))).await;
    let ran = run(&member.url(), &["node", "list", "web", "--status", "offline"]).await;
    assert_eq!(
        (ran.code, ran.out.as_str(), ran.err.as_str()),
        (0, "", "no offline nodes in namespace \"web\"\n")
    );
    let ran = run(&member.url(), &["node", "list", "web", "-q"]).await;
    assert_eq!((ran.code, ran.out.as_str(), ran.err.as_str()), (0, "", ""));
    let ran = run(&member.url(), &["node", "list", "web", "-o", "json"]).await;
    assert_eq!((ran.code, ran.out.as_str(), ran.err.as_str()), (0, "[]\n", ""));
}

#[tokio::test]
async fn tables_are_aligned_and_json_has_the_data() {
    let mut ipv6 = node_json(9090);
    ipv6["host"] = json!("fd00::7");
    ipv6["status"] = json!("offline");
    ipv6["weight"] = json!(5);
    ipv6["metadata"] = json!({"version": "v2"});
    let mut long = node_json(9091);
    long["metadata"] = json!({"version": "v".repeat(100)});
    let nodes = json!([node_json(8080), ipv6, long]);
    let member = Member::answering(ok(&nodes)).await;
    let ran = run(&member.url(), &["node", "list"]).await;
    let lines: Vec<&str> = ran.out.lines().collect();
    assert_eq!(lines.len(), 4, "{}", ran.out);
    assert!(lines.iter().all(|line| line.chars().count() <= 100), "{}", ran.out);
    let words = |line: &str| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    assert_eq!(
        words(lines[0]),
        ["NAMESPACE", "ADDRESS", "STATUS", "WEIGHT", "REGISTERED", "VERSION", "HEARTBEAT", "AGE"]
    );
    assert_eq!(words(lines[1])[..6], ["demo", "127.0.0.1:8080", "online", "100", "100", "-"]);
    assert_eq!(words(lines[2])[..6], ["demo", "[fd00::7]:9090", "offline", "5", "100", "v2"]);
    assert_eq!(lines[0].find("STATUS"), lines[2].find("offline"));
    assert!(lines.iter().all(|line| line.trim_end() == *line), "{:?}", ran.out);
    let ran = run(&member.url(), &["node", "list", "-o", "json"]).await;
    assert_eq!(serde_json::from_str::<Value>(&ran.out).unwrap(), nodes);
}

#[tokio::test]
async fn node_list_shows_why_a_gateway_sends_no_requests_to_a_node() {
    let member = Member::answering(ok(&json!([node_json(8080), node_json(8081), node_json(8082)]))).await;
    let seen = json!({
        "demo": [
            {"host": "127.0.0.1", "port": 8080, "weight": 7, "healthy": true},
            {"host": "127.0.0.1", "port": 8081, "weight": 100, "healthy": false, "reason": "answers 503 to /api/status"},
            {"host": "127.0.0.1", "port": 8083, "weight": 100, "healthy": true},
        ],
        "other": [{"host": "127.0.0.1", "port": 8084, "weight": 100, "healthy": true}],
    });
    let gateway = Member::start(move |_, request| match request.target.as_str() {
        "/nodes" => json_reply(200, &seen),
        _ => json_reply(200, &json!({"connected": false, "last_error": "the token is wrong"})),
    })
    .await;
    let args = ["node", "list", "demo", "--gateway", &gateway.url()];
    let mut command = kengerctl(&member.url(), &args);
    command.env("KENGER_TOKEN", "for-members-only");
    let ran = finish(command).await;
    let ends: Vec<Vec<&str>> = ran
        .out
        .lines()
        .map(|line| line.rsplit("  ").filter(|cell| !cell.is_empty()).take(2).map(str::trim).collect())
        .collect();
    let expected = [
        ["GATEWAY", "GW WEIGHT"],
        ["healthy", "7"],
        ["answers 503 to /api/status", "100"],
        ["unknown node", "-"],
        ["healthy; not in the registry", "100"],
    ];
    assert_eq!(ends, expected, "{}", ran.err);
    assert_eq!(ran.err, "the gateway has no connection to the registry: the token is wrong\n");
    assert_eq!(gateway.seen()[0].header("authorization"), None);
    let ran = run(&member.url(), &["node", "list", "-o", "json", "--gateway", &gateway.url()]).await;
    let listed: Value = serde_json::from_str(&ran.out).unwrap();
    assert_eq!((&listed[0]["weight"], &listed[0]["gateway_weight"]), (&json!(100), &json!(7)));
    assert_eq!(listed[4]["ns"], "other");
    let ran = run(&member.url(), &["node", "list", "--gateway", &nobody()]).await;
    assert_eq!((ran.code, ran.err.contains("registry member")), (69, false), "{}", ran.err);
    assert!(ran.err.contains("gateway") && ran.err.contains("refused"), "{}", ran.err);
}

fn namespaces() -> Reply {
    ok(&json!([{
        "id": 1, "name": "web", "description": "", "health_path": "/", "created_at": "2026-01-02T03:04:05.678Z",
        "updated_at": "2026-01-02T03:04:05.678Z", "mod_revision": 1, "node_count": 3, "online_count": 2
    }]))
}

#[tokio::test]
async fn a_namespace_with_nodes_is_deleted_only_with_confirmation() {
    let member = hazards::older_member(|_| namespaces()).await;
    let ran = run(&member.url(), &["ns", "delete", "web"]).await;
    assert_eq!(ran.code, 64);
    assert!(ran.err.contains("has 3 nodes, 2 online") && ran.err.contains("--yes"), "{}", ran.err);
    let ran = run(&member.url(), &["ns", "delete", "shop"]).await;
    assert_eq!(ran.code, 66, "{}", ran.err);
    assert!(hazards::has_changed_nothing(&member));
    let ran = run(&member.url(), &["ns", "delete", "web", "--yes"]).await;
    assert_eq!((ran.code, ran.out.as_str()), (0, "namespace \"web\" deleted\n"));
    assert_eq!(member.seen().last().unwrap().json(), json!({"name": "web"}));
}

/// Runs a command on a new terminal and types `answer` at its question. Returns the exit code and the output.
async fn on_a_terminal(mut command: Command, answer: &'static [u8]) -> (i32, String) {
    use std::io::{Read, Write};
    use std::os::fd::{FromRawFd, OwnedFd};
    let (mut master, mut slave) = (-1, -1);
    let null = std::ptr::null_mut();
    // SAFETY: both pointers to descriptors are valid; the name and the settings may be null.
    let opened = unsafe { libc::openpty(&mut master, &mut slave, null, null.cast(), null.cast()) };
    assert_eq!(opened, 0);
    // SAFETY: openpty succeeded, so both descriptors are open, and nothing else owns them.
    let (master, slave) = unsafe { (OwnedFd::from_raw_fd(master), OwnedFd::from_raw_fd(slave)) };
    command.stdin(slave.try_clone().unwrap()).stderr(slave);
    let mut child = command.spawn().unwrap();
    drop(command);
    let mut terminal = std::fs::File::from(master);
    let asked = tokio::task::spawn_blocking(move || {
        let mut shown = String::new();
        let mut piece = [0; 256];
        while !shown.contains("[y/N]") {
            // The terminal is closed when the command ends.
            match terminal.read(&mut piece) {
                Ok(count) if count > 0 => shown += &String::from_utf8_lossy(&piece[..count]),
                _ => return shown,
            }
        }
        terminal.write_all(answer).unwrap();
        while let Ok(count) = terminal.read(&mut piece)
            && count > 0
        {
            shown += &String::from_utf8_lossy(&piece[..count]);
        }
        shown
    });
    let status = tokio::time::timeout(PATIENCE, child.wait()).await.expect("it ends in time").unwrap();
    (status.code().unwrap(), asked.await.unwrap())
}

#[tokio::test]
async fn a_question_on_the_terminal_can_be_answered_with_no() {
    let member = hazards::older_member(|_| namespaces()).await;
    let (code, shown) = on_a_terminal(kengerctl(&member.url(), &["ns", "delete", "web"]), b"n\n").await;
    assert_eq!(code, 1, "{shown}");
    assert!(shown.contains("has 3 nodes, 2 online; delete it with all of them? [y/N]"), "{shown}");
    assert!(shown.contains("nothing was done"), "{shown}");
    assert!(hazards::has_changed_nothing(&member));
    let (code, shown) = on_a_terminal(kengerctl(&member.url(), &["ns", "delete", "web"]), b"y\n").await;
    assert_eq!(code, 0, "{shown}");
    assert_eq!(member.seen().last().unwrap().method, "POST");
}

#[tokio::test]
async fn a_closed_pipe_is_no_error() {
    let many: Vec<Value> = (1..=20_000).map(node_json).collect();
    let member = Member::answering(ok(&json!(many))).await;
    for format in ["table", "json"] {
        let mut child = kengerctl(&member.url(), &["node", "list", "-o", format]).spawn().unwrap();
        let mut out = BufReader::new(child.stdout.take().unwrap());
        let mut first = String::new();
        out.read_line(&mut first).await.unwrap();
        drop(out);
        let output = tokio::time::timeout(PATIENCE, child.wait_with_output()).await.unwrap().unwrap();
        assert_eq!(output.status.code(), Some(0), "{format}");
        assert_eq!(String::from_utf8(output.stderr).unwrap(), "", "{format}");
    }
}

#[tokio::test]
async fn completions_need_no_registry() {
    for (shell, says) in
        [("bash", "complete -F"), ("zsh", "#compdef kengerctl"), ("fish", "complete -c kengerctl")]
    {
        let ran = run("", &["completions", shell]).await;
        assert_eq!(ran.code, 0, "{}", ran.err);
        assert!(ran.out.contains(says), "{shell}");
    }
}

#[tokio::test]
async fn the_status_of_a_cluster_without_a_leader_has_exit_code_69() {
    let unreachable = json!({
        "id": 2, "role": "unreachable", "voter": true, "api": "10.0.0.2:5000", "peer": "10.0.0.2:5001",
        "term": null, "last_log_index": null, "applied_index": null, "lag": null, "revision": null,
        "disk_bytes": null, "uptime_seconds": null, "version": null,
        "problem": "member 2 runs with another data directory"
    });
    let status = |leader: Value| {
        json!({
            "cluster_id": "00000000000000000000000000000001", "member_id": 1, "leader_id": leader, "term": 3,
            "revision": 42, "members": [unreachable.clone()], "commits": false
        })
    };
    let problems = |status: Value| {
        let status: ClusterStatus = serde_json::from_value(status).unwrap();
        ok(&json!({"problems": status.problems()}))
    };
    let responses = [Value::Null, json!(2)].map(status).map(|status| [ok(&status), problems(status)]);
    let responses = responses.into_iter().flatten().collect();
    let member = Member::answering_in_turn(responses).await;
    let ran = run(&member.url(), &["cluster", "status"]).await;
    assert_eq!(ran.code, 69);
    assert!(ran.out.contains("unreachable") && ran.out.contains("0 of 1 reachable"), "{}", ran.out);
    assert!(ran.out.contains("member 2 runs with another data directory\n  check its"), "{}", ran.out);
    assert!(ran.err.contains("no quorum") && ran.err.contains("from 2 (10.0.0.2:5000)"), "{}", ran.err);
    let ran = run(&member.url(), &["cluster", "status", "-o", "json"]).await;
    assert_eq!(ran.code, 69, "the leader does not answer");
    assert!(ran.err.contains("member 2") && ran.err.contains("another leader"), "{}", ran.err);
    let mut printed: Value = serde_json::from_str(&ran.out).unwrap();
    let problems = printed.as_object_mut().unwrap().remove("problems").unwrap();
    assert_eq!([&problems[0]["code"], &problems[1]["code"]], ["leader_silent", "member_down"]);
    assert_eq!(printed, status(json!(2)));
}

#[tokio::test]
async fn a_benchmark_that_cannot_start_reports_the_reason_only() {
    let member = Member::answering(error(ErrorCode::Unauthenticated, "no such token")).await;
    let ran = run(&member.url(), &["bench", "register", "--duration", "1s"]).await;
    assert_eq!((ran.code, ran.out.as_str()), (77, ""), "{}", ran.err);
    assert_eq!(member.count(), 1);
    for args in [&["bench", "register", "--duration", "2h"][..], &["bench", "watch", "--changes", "0"]] {
        assert_eq!(run(&member.url(), args).await.code, 64);
    }
}
