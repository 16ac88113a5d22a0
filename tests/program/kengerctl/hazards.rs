//! What a confirmation covers, concurrent changes at several members, and a member that makes no checks.

use futures_util::future::join_all;
use kenger_harness::http_client;
use kenger_types::api::path;
use kenger_types::reason;
use kenger_types::{ApiError, ErrorCode};
use serde_json::{Value, json};

use super::fake::{Member, Reply, json_reply, node_json, ok};
use super::{WEIGHT, on_a_terminal, run};
use crate::support::{Cluster, TOKEN, eventually};

fn route(name: &str, ns: &str, is_closed: bool) -> Value {
    let mut spec = json!({"namespace": ns});
    if is_closed {
        spec["allow_from"] = json!(["192.0.2.0/24"]);
    }
    json!({"put": [{"kind": "route", "name": name, "spec": spec}], "create_namespaces": true})
}

async fn post(cluster: &Cluster, member: u64, body: Value) -> (u16, Value) {
    let url = format!("http://{}{}", cluster.api_address(member), path::RESOURCE_BATCH);
    let response =
        http_client().build().unwrap().post(url).bearer_auth(TOKEN).json(&body).send().await.unwrap();
    (response.status().as_u16(), response.json().await.unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_routes_that_open_a_path_together_exactly_one_passes() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.wait_for_leader().await;
    let followers = Vec::from_iter((1..=3).filter(|id| *id != leader));
    let log = cluster.directory().join(format!("member-{leader}.log"));
    eventually("the leader reviews", async || {
        std::fs::read_to_string(&log).unwrap().contains("uses schema v10")
    })
    .await;

    let places = [[followers[0]; 2], [followers[0], followers[1]], [leader, followers[0]]];
    for (number, [first, second]) in places.into_iter().cycle().take(30).enumerate() {
        let ns = format!("web{number}");
        let gap = if number % 2 == 0 { format!("{ns}.test/admin/api") } else { format!("www.{ns}.test") };
        let (closed, open) = tokio::join!(
            post(&cluster, first, route(&format!("{ns}.test/admin"), &ns, true)),
            post(&cluster, second, route(&gap, &ns, false)),
        );

        let mut statuses = [closed.0, open.0];
        statuses.sort_unstable();
        assert_eq!(statuses, [200, 409], "{gap} at {first} and {second}: {closed:?} {open:?}");
    }

    // Changes that do not conflict all pass, however many wait.
    let burst = (0..90)
        .map(|number| post(&cluster, number % 3 + 1, route(&format!("t{number}.test"), "tenants", false)));
    let statuses = Vec::from_iter(join_all(burst).await.into_iter().map(|(status, _)| status));
    assert_eq!(statuses, [200; 90]);
}

#[tokio::test]
async fn an_id_confirms_no_path_that_has_come_since() {
    let cluster = Cluster::start(1).await;
    cluster.json("route set a.test/api api").await;
    let mut close = route("a.test", "web", true);
    close["confirm"] = json!([post(&cluster, 1, close.clone()).await.1["hazards"][0]["id"]]);

    cluster.json("route set a.test/hook api").await;
    let (status, response) = post(&cluster, 1, close.clone()).await;
    assert!(status == 409 && response["message"].as_str().unwrap().contains("a.test/hook"), "{response}");

    close["confirm"] = json!([response["hazards"][0]["id"]]);
    assert_eq!(post(&cluster, 1, close).await.0, 200);
}

fn rejection(error: &ApiError) -> Reply {
    json_reply(error.code, &json!(error))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_prompt_confirms_only_the_hazards_that_it_has_shown() {
    let with_hazard = |id: &str| {
        let hazard =
            json!({"id": id, "reason": reason::loses_password(id), "remedy": reason::restrict_each_path()});
        json_reply(409, &json!({"code": 409, "error": "conflict", "message": "", "hazards": [hazard]}))
    };
    let member = Member::answering_in_turn(vec![with_hazard("first"), with_hazard("second")]).await;

    let (code, shown) = on_a_terminal(super::kengerctl(&member.url(), &["undo", "7"]), b"y\nn\n").await;
    assert!(code == 1 && shown.contains("first would") && shown.contains("second would"), "{shown}");
    let confirmed = Vec::from_iter(member.seen().iter().map(|request| request.json()["confirm"].take()));
    assert_eq!(confirmed, [json!([]), json!(["first"])]);
}

/// Starts a member that rejects the fields of reviews as unknown.
pub(super) async fn older_member(respond: impl Fn(&Value) -> Reply + Send + Sync + 'static) -> Member {
    Member::start(move |_, request| {
        let body = if request.method == "GET" { Value::Null } else { request.json() };
        match ["confirm", "dry_run"].into_iter().find(|field| body.get(field).is_some()) {
            Some(field) => rejection(&ApiError::invalid(field, "unknown field")),
            None => respond(&body),
        }
    })
    .await
}

/// Returns whether an [`older_member`] has rejected each write.
pub(super) fn has_changed_nothing(member: &Member) -> bool {
    member.seen().iter().all(|request| request.method == "GET" || request.json().get("confirm").is_some())
}

#[tokio::test]
async fn a_member_without_checks_makes_the_change_but_no_dry_run() {
    let member = older_member(|_| ok(&node_json(8080))).await;
    let deregister = ["node", "deregister", "demo", "127.0.0.1:8080", "-q"];
    let ran = run(&member.url(), &deregister).await;
    assert!(ran.code == 0 && ran.err.contains("has made no checks"), "{}", ran.err);

    let ran = run(&member.url(), &[&WEIGHT[..], &["--dry-run"]].concat()).await;
    assert!(ran.code == 73 && ran.err.contains("no dry run"), "{}", ran.err);
    assert!(member.seen()[2..].iter().all(|request| request.json()["dry_run"] == true));
}

#[tokio::test]
async fn a_member_without_checks_still_opens_a_path_only_with_yes() {
    let member = older_member(|body| {
        if body["allow_open"] == json!({"passwords": true, "allow_from": false}) {
            return ok(&json!({"revision": 8, "changes": []}));
        }
        let mut error = ApiError::new(ErrorCode::Conflict, "");
        error.coded_message = Some(Box::new(reason::opens_paths(reason::loses_password("a.test"))));
        rejection(&error)
    })
    .await;

    for (arguments, code) in [(&["undo", "7"][..], 73), (&["undo", "7", "--yes"], 0)] {
        let ran = run(&member.url(), arguments).await;
        assert!(
            ran.code == code && ran.err.contains("a.test would be served without a password"),
            "{}",
            ran.err
        );
    }
}

#[tokio::test]
async fn the_review_finds_a_guard_and_a_loop_among_many_hosts() {
    let cluster = Cluster::start(1).await;
    let host = |number| format!("[route.'h{number}.test']\nnamespace = 'web'\nallow_from = ['::1']\n");
    let link = |number| format!("[route.'r{number}.test']\nredirect = 'https://r{}.test'\n", number + 1);
    let file = cluster.directory().join("routes.toml");
    std::fs::write(&file, String::from_iter((0..50).map(host).chain((0..12).map(link)))).unwrap();
    cluster.json(&format!("apply {}", file.display())).await;

    for (command, expected) in [
        ("open.test web", 73),
        ("closed.test web --allow-from ::1", 0),
        ("r12.test --redirect https://r0.test", 65),
        ("r12.test --redirect https://h0.test", 0),
    ] {
        let (code, _, errors) = cluster.ctl(&format!("route set {command} --dry-run")).await;
        assert_eq!(code, expected, "{command}: {errors}");
    }
}
