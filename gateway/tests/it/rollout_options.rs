//! The options of a rollout that gateways carry out: synthetic checks, and turning retries off.

use std::time::Duration;

use http::Request;
use hyper::body::Incoming;
use kenger_types::outcome::{Counter, Outcome};
use kenger_types::rollout_plan::CHECKS_PER_SECOND;
use kenger_types::step_report::PathCounts;
use serde_json::json;
use tokio::time::Instant;

use crate::rollouts::{misbehaving, nodes, response, roll_out, step_report};
use crate::support::{RawClient, Service, TestGateway, eventually, run};

/// Waits until the check of a path has had these outcomes on the canary and on the stable version.
pub(crate) async fn wait_for_check(rig: &TestGateway, path: &str, canary: Outcome, stable: Outcome) {
    let matches = |check: &PathCounts| {
        check.pattern == format!("GET {path}")
            && check.canary.get(Counter::Ended(canary)) > 0
            && check.stable.get(Counter::Ended(stable)) > 0
    };
    eventually(&format!("{path} is checked"), async || step_report(rig).await.checks.iter().any(matches))
        .await;
}

#[test]
fn checks_compare_the_versions_before_the_first_step_and_are_no_client_traffic() {
    run(async {
        let stable = Service::named("v1").await;
        let canary = misbehaving().await;
        let rig = TestGateway::start(nodes(&stable, &canary)).await;
        let checks = [
            ("/complete/200", Outcome::Success),
            ("/complete/302", Outcome::Redirect),
            ("/complete/500", Outcome::ServerError),
            ("/close/200", Outcome::BrokenBody),
            ("/hang", Outcome::NoResponse),
        ];
        let began = Instant::now();
        roll_out(&rig, 0, json!({"options": {"checks": checks.map(|(path, _)| path)}})).await;

        for (path, outcome) in checks {
            wait_for_check(&rig, path, outcome, Outcome::Success).await;
            assert!(
                stable.requests() as f64
                    <= 1.0 + began.elapsed().as_secs_f64() * f64::from(CHECKS_PER_SECOND)
            );
        }
        assert!(stable.last_head().iter().any(|line| line.starts_with("user-agent: kenger-rollout-check/")));
        assert!(step_report(&rig).await.cohorts.is_empty());
        assert_eq!(rig.metric("version_requests_total", "").await, 0.0);
    });
}

#[test]
fn a_quick_error_does_not_cut_the_check_of_a_slow_version_short() {
    run(async {
        let stable = Service::answering(|_| async {
            tokio::time::sleep(Duration::from_millis(2_300)).await;
            response(200, "v1")
        })
        .await;
        let canary = misbehaving().await;
        let rig = TestGateway::start(nodes(&stable, &canary)).await;
        roll_out(&rig, 50, json!({"with": ["orders"], "options": {"checks": ["/complete/500"]}})).await;

        wait_for_check(&rig, "/complete/500", Outcome::ServerError, Outcome::Success).await;
        assert!(stable.last_head().iter().any(|line| line.starts_with("baggage") && line.ends_with("=old")));
    });
}

#[test]
fn checks_find_a_host_that_the_service_accepts() {
    run(async {
        for host in ["shop.example", "localhost"] {
            let strict = move |request: Request<Incoming>| async move {
                response(if request.headers()["host"] == host { 200 } else { 400 }, "")
            };
            let stable = Service::answering(strict).await;
            let canary = Service::answering(strict).await;
            let rig = TestGateway::start(nodes(&stable, &canary)).await;
            roll_out(&rig, 0, json!({"options": {"checks": ["/"]}})).await;

            let mut client = RawClient::connect(rig.address).await;
            client.send("GET / HTTP/1.1\r\nHost: shop.example\r\n\r\n").await;
            client.answer().await;
            wait_for_check(&rig, "/", Outcome::Success, Outcome::Success).await;
        }
    });
}

#[test]
fn retries_on_the_stable_version_can_be_turned_off() {
    run(async {
        let stable = Service::named("v1").await;
        let canary = misbehaving().await;
        let rig = TestGateway::start(nodes(&stable, &canary)).await;
        roll_out(&rig, 100, json!({"options": {"no_retry": true}})).await;

        assert_eq!(rig.get("/complete/500").await.status, 500);
        assert_eq!(stable.requests(), 0);
    });
}
