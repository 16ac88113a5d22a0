//! Requests during a rollout: their outcomes in the reports, and retries on the stable version.

use std::collections::BTreeMap;
use std::future::pending;
use std::time::Duration;

use http::{Request, Response};
use hyper::body::Incoming;
use kenger_testkit::with;
use kenger_types::Node;
use kenger_types::outcome::{Counter, Counts, Outcome};
use kenger_types::step_report::StepReport;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;

use crate::support::registry::namespace;
use crate::support::service::{AnyBody, full};
use crate::support::{Answer, RawClient, Service, TestGateway, eventually, get, node, run};

/// Returns a node of `v1` and a node of `v2`.
pub(crate) fn nodes(stable: &Service, canary: &Service) -> Vec<Node> {
    let versioned = |(service, version): (&Service, &str)| {
        let metadata = BTreeMap::from([("version".to_owned(), version.to_owned())]).try_into().unwrap();
        with!(node(service.address, 100), metadata = metadata)
    };
    [(stable, "v1"), (canary, "v2")].map(versioned).into()
}

/// Puts a rollout from `v1` to `v2` into effect. `changes` replaces fields of the rollout or the split, and may have `options`.
pub(crate) async fn roll_out(rig: &TestGateway, percent: u8, changes: Value) {
    let tally = json!({"requests": 0, "failed": 0, "refused": 0});
    let mut rollout = json!({
        "id": 9, "with": [], "from": "v1", "to": "v2", "steps": [50, 100], "settings": {}, "by": "ci",
        "state": if percent == 0 { "waiting" } else { "running" }, "step": percent.min(1), "share": percent, "reason": "",
        "evidence": {"canary": tally, "stable": tally, "failed": 0, "refused": 0, "slow": 0},
        "started_at": "2026-01-02T03:04:05Z", "changed_at": "2026-01-02T03:04:05Z",
    });
    let mut split =
        json!({"shares": {"v1": 100 - percent, "v2": percent}, "sticky": null, "rules": [], "salt": 7});
    for (key, value) in changes.as_object().unwrap() {
        if let Some(field) = rollout.get_mut(key).or_else(|| split.get_mut(key)) {
            field.clone_from(value);
        }
    }

    let rollout = serde_json::from_value(rollout).unwrap();
    let split = serde_json::from_value(split).unwrap();
    let options = changes.get("options").cloned().unwrap_or_else(|| json!({}));
    rig.registry.put_namespace(with!(namespace("demo"), rollout = rollout, split = split), &options);
    rig.caught_up().await;
}

pub(crate) async fn step_report(rig: &TestGateway) -> StepReport {
    rig.registry.report_with_diagnostics().await.diagnostics.rollouts.pop_first().unwrap().1
}

pub(crate) fn response(status: u16, text: &'static str) -> Response<AnyBody> {
    Response::builder().status(status).body(full(text)).unwrap()
}

/// A service that misbehaves as the path says, and serves one request per connection.
pub(crate) async fn misbehaving() -> Service {
    Service::raw(|mut stream| async move {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            let Ok(byte) = stream.read_u8().await else { return };
            head.push(byte);
        }
        let head = String::from_utf8(head).unwrap();
        let mut segments = head.split(' ').nth(1).unwrap().split('/').skip(1);
        let behavior = segments.next().unwrap();

        if let Some(status) = segments.next() {
            let length = if behavior == "complete" { 2 } else { 9 };
            let text = format!(
                "HTTP/1.1 {status} X\r\nUpgrade: x\r\nConnection: close\r\nContent-Length: {length}\r\n\r\nv2"
            );
            stream.write_all(text.as_bytes()).await.unwrap();
        }
        if behavior == "hang" {
            pending::<()>().await;
        }
    })
    .await
}

pub(crate) async fn canary_counts(rig: &TestGateway) -> Counts {
    let mut sum = Counts::ZERO;
    step_report(rig).await.cohorts.iter().for_each(|cohort| sum.add(&cohort.canary));
    sum
}

pub(crate) async fn wait_for_count(rig: &TestGateway, counter: Counter, count: u64) {
    let what = format!("{counter:?} is {count}");
    eventually(&what, async || canary_counts(rig).await.get(counter) == count).await;
}

pub(crate) async fn begin(rig: &TestGateway, request: &str, headers: &str) -> RawClient {
    let mut client = RawClient::connect(rig.address).await;
    client.send(format!("{request} HTTP/1.1\r\nHost: a\r\n{headers}\r\n")).await;
    client
}

async fn send(rig: &TestGateway, request: &str, headers: &str) -> Answer {
    begin(rig, request, headers).await.head().await.unwrap()
}

#[test]
fn each_request_has_one_outcome_in_the_report_and_in_the_metrics() {
    run(async {
        let stable = Service::named("v1").await;
        let canary = misbehaving().await;
        let rig = TestGateway::start(nodes(&stable, &canary)).await;
        roll_out(&rig, 100, json!({})).await;

        let mut expected = Counts::ZERO;
        for (request, headers, outcome) in [
            ("POST /complete/200", "", Outcome::Success),
            ("GET /complete/101", "Connection: upgrade\r\nUpgrade: x\r\n", Outcome::Success),
            ("POST /complete/302", "", Outcome::Redirect),
            ("POST /close/404", "", Outcome::ClientError),
            ("POST /hang/500", "", Outcome::ServerError),
            ("POST /close", "", Outcome::NoResponse),
            ("POST /close/200", "", Outcome::BrokenBody),
        ] {
            let _client = begin(&rig, request, headers).await;
            expected.increase(Counter::Ended(outcome), 1);
            wait_for_count(&rig, Counter::Ended(outcome), expected.get(Counter::Ended(outcome))).await;
        }
        send(&rig, "POST /hang/200", "").await;
        wait_for_count(&rig, Counter::Ended(Outcome::Interrupted), 1).await;
        drop(begin(&rig, "POST /hang", "").await);
        // Unread bytes precede the close.
        drop(begin(&rig, "POST /hang", "\r\n").await);
        wait_for_count(&rig, Counter::Ended(Outcome::Abandoned), 2).await;

        for (name, count) in
            [("requests", 10.0), ("failures", 2.0), ("late", 2.0), ("errors", 1.0), ("refusals", 1.0)]
        {
            assert_eq!(rig.metric(&format!("version_{name}_total"), "v2").await, count, "{name}");
        }
        let report = step_report(&rig).await;
        assert_eq!((report.canary_health.healthy, report.stable_health.healthy), (1, 1));
    });
}

#[test]
fn the_silence_of_a_node_is_reported_in_flight_but_not_that_of_a_client() {
    run(async {
        let stable = Service::named("v1").await;
        let canary = misbehaving().await;
        let rig = TestGateway::start(nodes(&stable, &canary)).await;
        roll_out(&rig, 100, json!({})).await;

        let uploading = begin(&rig, "POST /hang", "Content-Length: 5\r\n").await;
        let _before_head = begin(&rig, "POST /hang", "").await;
        let _within_body = begin(&rig, "POST /hang/200", "").await;
        wait_for_count(&rig, Counter::SlowerThan(12), 2).await;

        drop(uploading);
        wait_for_count(&rig, Counter::Ended(Outcome::ClientError), 1).await;
        assert_eq!(canary_counts(&rig).await.get(Counter::SlowerThan(0)), 2);
    });
}

#[test]
fn the_duration_of_a_response_does_not_change_its_class() {
    run(async {
        let slow = Service::answering(|request: Request<Incoming>| async move {
            tokio::time::sleep(Duration::from_millis(5_200)).await;
            response(request.uri().path()[1..].parse().unwrap(), "")
        })
        .await;
        let rig = TestGateway::start(vec![node(slow.address, 1)]).await;

        tokio::join!(rig.get("/200"), rig.get("/500"));
        assert_eq!(rig.metric("version_late_total", "").await, 0.0);
        assert_eq!(rig.metric("version_errors_total", "").await, 1.0);
    });
}

#[test]
fn sticky_users_keep_their_cohort_whichever_places_the_canary_has() {
    run(async {
        let v1 = Service::named("v1").await;
        let v2 = Service::named("v2").await;
        for (from, to) in [("v1", "v2"), ("v2", "v1")] {
            let rig = TestGateway::start(nodes(&v1, &v2)).await;
            for percent in [0, 25] {
                let shares = json!({from: 100 - percent, to: percent});
                roll_out(
                    &rig,
                    percent,
                    json!({"from": from, "to": to, "shares": shares, "sticky": {"header": "user"}}),
                )
                .await;
                for user in 0..40 {
                    begin(&rig, "GET /", &format!("User: {user}\r\n")).await.answer().await;
                }
            }

            let cohorts = step_report(&rig).await.cohorts;
            let requests = |counts: &Counts| counts.get(Counter::Requests);
            assert!(
                cohorts
                    .iter()
                    .all(|it| requests(&it.baseline) == requests(&it.canary) + requests(&it.stable))
            );
            assert!(!cohorts[0].canary.is_zero() && cohorts.is_sorted_by_key(|it| it.canary.is_zero()));
        }
    });
}

#[test]
fn clients_see_no_failed_get_from_a_canary_with_all_traffic() {
    run(async {
        let stable = Service::named("v1").await;
        let canary = Service::answering(|_| async { response(500, "v2") }).await;
        let rig = TestGateway::start(nodes(&stable, &canary)).await;
        roll_out(&rig, 100, json!({})).await;

        // More than the retry budget allows.
        let mut client = RawClient::connect(rig.address).await;
        for request in 1..=300 {
            client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
            assert_eq!(client.answer().await.text(), "v1");
            // A gateway that is not asked for reports stops the canary.
            if request % 20 == 0 {
                wait_for_count(&rig, Counter::Ended(Outcome::ServerError), request).await;
            }
        }

        assert_eq!(canary_counts(&rig).await.get(Counter::FailedOnCanaryOnly), 300);
        assert!(step_report(&rig).await.cohorts.iter().all(|cohort| cohort.stable.is_zero()));
        assert_eq!(rig.metric("retries_total", "canary_failed").await, 300.0);
        assert!(stable.connections() + canary.connections() < 100, "connections are reused");
    });
}

#[test]
fn only_unforced_gets_and_heads_are_retried_and_never_for_4xx() {
    run(async {
        let stable = Service::answering(|request: Request<Incoming>| async move {
            response(if request.headers().contains_key("broken") { 501 } else { 200 }, "v1")
        })
        .await;
        let canary = misbehaving().await;
        let rig = TestGateway::start(nodes(&stable, &canary)).await;
        roll_out(&rig, 100, json!({"rules": [{"key": {"header": "beta"}, "value": "1", "version": "v2"}]}))
            .await;

        for (request, headers, status) in [
            ("HEAD /complete/503", "", 200),
            ("GET /hang/500", "", 200),
            ("GET /close", "", 200),
            ("GET /complete/500", "Broken: 1\r\n", 501),
            ("GET /complete/404", "", 404),
            ("DELETE /complete/500", "", 500),
            ("GET /complete/500", "Content-Length: 1\r\n", 500),
            ("GET /complete/500", "Beta: 1\r\n", 500),
        ] {
            assert_eq!(send(&rig, request, headers).await.status, status, "{request} {headers}");
        }
        wait_for_count(&rig, Counter::FailedOnBoth, 1).await;
        assert_eq!(canary_counts(&rig).await.get(Counter::Requests), 7, "the forced request is not counted");
    });
}

#[test]
fn a_timeout_is_retried_only_before_the_response_head() {
    run(async {
        let stable = Service::named("v1").await;
        let canary = misbehaving().await;
        let rig = TestGateway::with(nodes(&stable, &canary), |config| {
            config.proxy.upstream.response_timeout = Duration::from_secs(2);
        })
        .await;
        roll_out(&rig, 100, json!({})).await;

        let _stalled = begin(&rig, "GET /hang/200", "").await;
        assert_eq!(rig.get("/hang").await.text(), "v1");
        wait_for_count(&rig, Counter::Ended(Outcome::NoResponse), 1).await;
        wait_for_count(&rig, Counter::Ended(Outcome::StalledBody), 1).await;
        assert_eq!(stable.requests(), 1);
    });
}

#[test]
fn the_client_gets_the_response_of_the_canary_if_the_stable_version_is_dead() {
    run(async {
        let stable = Service::named("v1").await;
        let canary = Service::answering(|_| async {
            Response::builder().status(503).body(full(vec![b'x'; 1 << 20])).unwrap()
        })
        .await;
        let rig = TestGateway::start(nodes(&stable, &canary)).await;
        roll_out(&rig, 100, json!({})).await;
        stable.kill().await;

        // The second time, the gateway knows that the node is dead.
        for _ in 0..2 {
            let response = rig.get("/").await;
            assert_eq!((response.status, response.body.len()), (503, 1 << 20));
        }
        wait_for_count(&rig, Counter::Ended(Outcome::ServerError), 2).await;
    });
}

#[test]
fn a_release_is_retried_as_a_whole_even_after_its_rollback() {
    run(async {
        let (open, is_open) = watch::channel(true);
        let stable = Service::named("v1").await;
        let canary = Service::answering(move |_| {
            let mut is_open = is_open.clone();
            async move {
                is_open.wait_for(|is_open| *is_open).await.unwrap();
                response(500, "v2")
            }
        })
        .await;
        let mark = |service: &Service| {
            service.last_head().into_iter().find(|line| line.starts_with("baggage")).unwrap() + "\r\n"
        };
        let rig = TestGateway::start(nodes(&stable, &canary)).await;
        roll_out(&rig, 100, json!({"with": ["orders"]})).await;

        assert_eq!(rig.get("/").await.text(), "v1");
        assert_eq!(send(&rig, "GET /", &mark(&stable)).await.status, 200, "a call by the old version");
        assert_eq!(send(&rig, "GET /", &mark(&canary)).await.status, 500, "a call by the new version");

        open.send_replace(false);
        let in_flight = tokio::spawn(get(rig.address, "/"));
        eventually("the canary has the request", async || canary.requests() == 3).await;
        roll_out(&rig, 0, json!({"with": ["orders"], "state": "rolled_back"})).await;
        open.send_replace(true);
        assert_eq!(in_flight.await.unwrap().text(), "v1");
        assert!(mark(&stable).ends_with("=old\r\n"));
    });
}

#[test]
fn a_stream_that_outlives_its_step_leaves_no_step_with_more_errors_than_requests() {
    run(async {
        let stable = Service::named("v1").await;
        let canary = misbehaving().await;
        let rig = TestGateway::start(nodes(&stable, &canary)).await;
        roll_out(&rig, 100, json!({})).await;
        let mut client = begin(&rig, "GET /hang/200", "").await;
        client.head().await.unwrap();

        roll_out(&rig, 100, json!({"step": 2})).await;
        canary.kill().await;
        assert_eq!(client.take(9).await, b"v2");

        assert_eq!(canary_counts(&rig).await, Counts::ZERO);
        let traffic = rig.registry.report().await.namespaces.pop_first().unwrap().1;
        assert_eq!((traffic.versions["v2"].requests, traffic.versions["v2"].failures), (1, 1));
    });
}
