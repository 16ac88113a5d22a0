//! Tests the alert rules and the Grafana dashboard of `docs/monitoring/`.

mod prometheus;
mod system;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use kenger_harness::http_client;
use serde_json::{Value, json};

use crate::support::{Pebble, eventually, skip, text};
use prometheus::Prometheus;
use system::{BAD_VERSION, System};

const RULES: &str = "docs/monitoring/alerts.yml";
const RULE_TESTS: &str = "tests/program/monitoring/alerts_test.yml";

fn path(relative: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(relative)
}

fn read(relative: &str) -> String {
    fs::read_to_string(path(relative)).unwrap()
}

pub(crate) fn is_installed(program: &str) -> bool {
    let is_installed = Command::new(program).arg("--version").output().is_ok();
    if !is_installed {
        skip("monitoring", &format!("{program} is not installed"));
    }
    is_installed
}

#[test]
fn the_alert_rules_pass_their_unit_tests() {
    if !is_installed("promtool") {
        return;
    }
    for (task, file) in [("check", RULES), ("test", RULE_TESTS)] {
        let output = Command::new("promtool").args([task, "rules"]).arg(path(file)).output().unwrap();
        assert!(output.status.success(), "{}{}", text(&output.stdout), text(&output.stderr));
    }
}

/// Returns the codes in the first column of `docs/problems.md`.
fn problem_codes() -> Vec<String> {
    let page = read("docs/problems.md");
    let cells = page.lines().filter_map(|line| line.strip_prefix("| ")?.split('|').next());
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(str::to_owned).collect()
}

#[test]
fn each_problem_that_lasts_raises_an_alert() {
    if !is_installed("promtool") {
        return;
    }
    let mut codes = problem_codes();
    assert!(codes.iter().any(|code| code == "token_expired"), "{codes:?}");
    codes.push("of_a_later_release".to_owned());

    // Each problem is in a cluster with its name. No gateway is scraped, so no rule about them helps.
    let series = |code: &String| json!({"series": format!("kenger_problems_by_code{{cluster={code:?},code={code:?}}}"), "values": "1x10"});
    let alert = |code: &String| json!({"labels": format!("{{cluster={code:?}}}"), "value": 1});
    let test = json!({
        "interval": "1m",
        "input_series": Vec::from_iter(codes.iter().map(series)),
        "promql_expr_test": [{
            "expr": r#"group by (cluster) (ALERTS{alertstate="firing"})"#,
            "eval_time": "10m",
            "exp_samples": Vec::from_iter(codes.iter().map(alert)),
        }],
    });
    let tests = json!({"rule_files": [path(RULES)], "tests": [test]});
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, tests.to_string()).unwrap();

    let output = Command::new("promtool").args(["test", "rules"]).arg(file.path()).output().unwrap();
    assert!(output.status.success(), "{}{}", text(&output.stdout), text(&output.stderr));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn planned_maintenance_raises_no_alert_and_an_expired_token_does() {
    if !is_installed("prometheus") {
        return;
    }
    let system = System::start().await;
    let cluster = &system.cluster;
    cluster.json("route delete billing.test").await;
    cluster.json("route set empty.test empty --maintenance").await;
    // Its only node stops without deregistering.
    cluster.json("node register empty 127.0.0.1:2 --ttl 1").await;
    let short = cluster.json("token create short --role read --ttl 1s").await;
    let with_short = format!("ns list --token {}", short["token"].as_str().unwrap());
    eventually("the token is sent after its expiry", async || cluster.ctl(&with_short).await.0 == 77).await;
    let is_offline = async || cluster.json("node list empty").await[0]["status"] == "offline";
    eventually("the node is offline", is_offline).await;

    let prometheus = Prometheus::start(&system.cluster, system.admin).await;
    prometheus
        .wait_for_alert("KengerProblem", "The cluster has had the problem token_rejected for 10 minutes")
        .await;
    let alerts = r#"ALERTS{alertname=~"Kenger(Gateway.*|NoRoutableNodes|NodesUnhealthy|ServiceErrorRate)"}
        or ALERTS{code=~"namespace_unserved|version_lost|heartbeats_stopped"}"#;
    let visitors = r#"sum(increase(kenger_gateway_errors_total{code="maintenance"}[5m])) > 100"#;
    prometheus.wait_for(&format!("{visitors} and absent({alerts})")).await;

    // One open route is enough for the outage to matter.
    system.cluster.json("route set empty.test/api empty --allow-http").await;
    prometheus.wait_for(r#"ALERTS{alertname="KengerProblem", code="namespace_unserved"}"#).await;
    prometheus.wait_for(r#"kenger_gateway_maintenance{namespace="empty"} == 0"#).await;
}

#[test]
fn each_alert_is_documented_and_has_a_firing_and_a_silent_case() {
    let rules = read(RULES);
    let names: Vec<_> = rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    assert!(!names.is_empty());

    let cases = read(RULE_TESTS).split_whitespace().collect::<Vec<_>>().join(" ");
    for name in names {
        for expected in ["- exp_labels", "[]"] {
            let case = format!("alertname: {name} exp_alerts: {expected}");
            assert!(cases.contains(&case), "{RULE_TESTS} lacks `{case}`");
        }
        for page in ["docs/monitoring.md", "docs/zh-CN/monitoring.md"] {
            assert!(read(page).contains(&format!("`{name}`")), "{page} lacks {name}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prometheus_has_data_for_every_panel_and_alert() {
    if !is_installed("prometheus") {
        return;
    }
    let Some(pebble) = Pebble::start(json!({})).await else { return };
    let mut system = System::start().await;
    let prometheus = Prometheus::start(&system.cluster, system.admin).await;
    // Rates need a sample from before the events.
    prometheus.wait_for("sum(up) == 4").await;

    system.release_a_bad_version().await;
    system.block_a_rollout().await;
    system.add_certificates(&pebble).await;
    let admin = system.admin;
    for (name, summary) in [
        ("KengerRolloutRolledBack", format!("Version {BAD_VERSION} of shop was rolled back")),
        ("KengerProblem", "The cluster has had the problem namespace_unserved for 10 minutes".to_owned()),
        ("KengerRolloutBlocked", "The rollout of billing to v2 is blocked".to_owned()),
        ("KengerNoRoutableNodes", format!("Gateway {admin} has no node for empty")),
        (
            "KengerCertificateOrderFailing",
            "Certificate acme:shop.test cannot be issued or renewed".to_owned(),
        ),
        (
            "KengerCertificateAboutToExpire",
            "Certificate old.test is about to expire, or has expired".to_owned(),
        ),
    ] {
        prometheus.wait_for_alert(name, &summary).await;
    }

    check_values(&prometheus).await;
    check_dashboard(&prometheus).await;
    check_selectors_of_alerts(&prometheus).await;
    check_scoped_token(&system).await;

    let leader = system.cluster.wait_for_leader().await;
    system.cluster.kill(leader);
    let down = format!("Member {} is down", system.cluster.api_address(leader));
    prometheus.wait_for_alert("KengerMemberDown", &down).await;
    prometheus
        .wait_for_alert("KengerQuorumAtRisk", "Only 2 voters respond; one more failure stops all writes")
        .await;
}

async fn check_values(prometheus: &Prometheus) {
    for query in [
        "count(process_cpu_seconds_total > 0 < 3600) == 4",
        "count(time() - process_start_time_seconds > 0 < 3600) == 4",
        "count(process_threads > 1) == 4",
        "count(process_open_fds > 3 < process_max_fds) == 4",
        "count(process_resident_memory_bytes > 1e6 < process_virtual_memory_bytes) == 4",
        "count(kenger_raft_voters == 3) == 3",
        "sum(kenger_raft_voters_reachable) == 3",
        "count(kenger_backup_interval_seconds == 86400) == 3",
        r#"kenger_rollout_share_ratio{namespace="billing"} == 0.5"#,
        r#"absent(ALERTS{alertname=~"Kenger(QuorumAtRisk|NoLeader|BackupOverdue)"})"#,
        r#"absent(ALERTS{namespace="unrouted"})"#,
    ] {
        prometheus.wait_for(query).await;
    }
}

/// Runs the queries of all variables and panels as Grafana does, with all values of each variable selected.
async fn check_dashboard(prometheus: &Prometheus) {
    let dashboard: Value = serde_json::from_str(&read("docs/monitoring/grafana.json")).unwrap();
    let mut variables = vec![("$__rate_interval".to_owned(), "10m".to_owned())];
    let expand = |query: &Value, variables: &[(String, String)]| {
        let query = query.as_str().unwrap().to_owned();
        let query = variables.iter().fold(query, |query, (name, value)| query.replace(name, value));
        assert!(!query.contains('$'), "unknown variable in {query}");
        query
    };

    let declared = dashboard["templating"]["list"].as_array().unwrap();
    for variable in declared.iter().filter(|variable| variable["type"] != "datasource") {
        let query = expand(&variable["query"], &variables);
        let arguments = query.strip_prefix("label_values(").and_then(|rest| rest.strip_suffix(')'));
        let (selector, label) = arguments.unwrap().rsplit_once(", ").unwrap();
        let values = prometheus.get(&format!("label/{label}/values"), &[("match[]", selector)]).await;
        let values: Vec<String> = serde_json::from_value(values).unwrap();
        assert!(!values.is_empty(), "no data for {query}");
        variables.push((format!("${}", variable["name"].as_str().unwrap()), values.join("|")));
    }

    for panel in dashboard["panels"].as_array().unwrap() {
        if panel["type"] == "row" {
            assert_eq!(panel["panels"], json!([]), "the panels of a collapsed row would not be checked");
            continue;
        }
        assert_eq!(panel["datasource"]["uid"], "${datasource}", "{}", panel["title"]);
        for target in panel["targets"].as_array().unwrap() {
            let labels = prometheus.wait_for(&expand(&target["expr"], &variables)).await;
            for placeholder in target["legendFormat"].as_str().unwrap_or_default().split("{{").skip(1) {
                let (label, _) = placeholder.split_once("}}").unwrap();
                assert!(labels[label].is_string(), "{}: no {label} in {labels}", panel["title"]);
            }
        }
    }
}

async fn check_selectors_of_alerts(prometheus: &Prometheus) {
    let data = prometheus.get("rules", &[]).await;
    let rules: Vec<_> = data["groups"]
        .as_array()
        .unwrap()
        .iter()
        .flat_map(|group| group["rules"].as_array().unwrap())
        .collect();
    assert_eq!(rules.len(), read(RULES).matches("- alert: ").count());

    for rule in rules {
        let query = rule["query"].as_str().unwrap();
        prometheus.get("query", &[("query", query)]).await;
        let selectors = selectors(query);
        assert!(!selectors.is_empty(), "{query}");
        for selector in selectors {
            prometheus.wait_for(selector).await;
        }
    }
}

/// Returns the metric names in a query, each with its label matchers.
fn selectors(query: &str) -> BTreeSet<&str> {
    let is_in_name = |char: char| char.is_ascii_alphanumeric() || char == '_';
    let starts = ["kenger_", "process_", "up{"].into_iter().flat_map(|prefix| query.match_indices(prefix));
    let starts = starts.map(|(start, _)| start).filter(|&start| !query[..start].ends_with(is_in_name));
    let selector = |start| {
        let rest: &str = &query[start..];
        let end = rest.find(|char| !is_in_name(char)).unwrap_or(rest.len());
        if rest[end..].starts_with('{') { &rest[..=rest.find('}').unwrap()] } else { &rest[..end] }
    };
    starts.map(selector).collect()
}

#[test]
fn selectors_are_found_in_a_query() {
    let found =
        selectors(r#"rate(kenger_a{b=~"c|d"}[5m]) / process_e unless up{job="f"} or kenger_process_g"#);
    assert_eq!(found, [r#"kenger_a{b=~"c|d"}"#, "process_e", r#"up{job="f"}"#, "kenger_process_g"].into());
}

async fn check_scoped_token(system: &System) {
    let token = system.cluster.json("token create shop-only --role read --ns shop").await;
    let leader = system.cluster.api_address(system.cluster.wait_for_leader().await);
    let request = http_client().build().unwrap().get(format!("http://{leader}/metrics"));
    let response = request.bearer_auth(token["token"].as_str().unwrap()).send().await.unwrap();
    let metrics = response.text().await.unwrap();
    assert!(
        metrics.contains(r#"namespace="shop""#) && !metrics.contains(r#"namespace="billing""#),
        "{metrics}"
    );
}
