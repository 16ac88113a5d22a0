//! Checks spare the stable version, which serves the visitors.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use kenger_testkit::Poller;
use kenger_types::step_report::PageState::{self, Changed, Failed, Pending, Served, Untested};
use serde_json::json;

use crate::replay::visit;
use crate::rollouts::{nodes, response, roll_out, step_report};
use crate::support::{Service, TestGateway, eventually, run};

const SLOW_MS: u64 = 700;

/// Responds to checks of `/report` with these statuses, the last one for good. Also returns the number of those checks.
async fn reports(statuses: &'static [u16], delay_ms: u64) -> (Service, impl Fn() -> usize) {
    let count = Arc::<AtomicUsize>::default();
    let shared = Arc::clone(&count);
    let service = Service::answering(move |request| {
        let is_report = request.uri() == "/report";
        let is_check = is_report && request.headers().contains_key("user-agent");
        let index = shared.fetch_add(is_check.into(), Ordering::Relaxed).min(statuses.len() - 1);
        async move {
            tokio::time::sleep(Duration::from_millis(if is_report { delay_ms } else { 0 })).await;
            response(if is_check { statuses[index] } else { 200 }, "data")
        }
    });
    (service.await, move || count.load(Ordering::Relaxed))
}

#[test]
fn the_stable_version_is_asked_once_to_compare_and_once_to_confirm() {
    type Case = (bool, u64, &'static [u16], &'static [u16], PageState, usize);
    let cases: [Case; 7] = [
        (false, 0, &[200], &[500], Failed, 2),
        (false, 0, &[200, 500], &[500], Untested, 2),
        (false, SLOW_MS, &[200], &[200], Served, 0),
        (false, SLOW_MS, &[200], &[500], Failed, 1),
        (true, SLOW_MS, &[200], &[200], Served, 1),
        (true, SLOW_MS, &[200], &[500], Failed, 2),
        // The search for a host that the stable version serves takes four more.
        (true, SLOW_MS, &[401], &[200], Changed, 6),
    ];
    let test = async |case @ (is_configured, delay_ms, old, new, expected, requests_max): Case| {
        let (stable, stable_count) = reports(old, delay_ms).await;
        let (canary, _) = reports(new, delay_ms).await;
        let rig = TestGateway::start(nodes(&stable, &canary)).await;
        visit(&rig, 1, if is_configured { &["/"] } else { &["/report"] }).await;
        let checks = if is_configured { json!(["/", "/report"]) } else { json!(["/"]) };
        roll_out(&rig, 0, json!({"options": {"checks": checks}})).await;

        let state = async || {
            let pages = step_report(&rig).await.pages;
            pages.iter().find(|page| page.pattern == "GET /report").map_or(Pending, |page| page.state)
        };
        let poller = Poller::new(Duration::from_mins(2)).every_ms(500);
        poller.until("the page is compared", async || state().await != Pending).await;
        let before = canary.requests();
        eventually("further rounds have passed", async || canary.requests() > before + 4).await;

        assert_eq!(state().await, expected, "{case:?}");
        assert!(stable_count() <= requests_max, "{} in {case:?}", stable_count());
    };
    run(async {
        join_all(cases.map(test)).await;
    });
}

#[test]
fn a_slow_page_that_is_the_only_check_still_gives_evidence() {
    run(async {
        let (stable, stable_count) = reports(&[200], SLOW_MS).await;
        let (canary, canary_count) = reports(&[200], SLOW_MS).await;
        let rig = TestGateway::start(nodes(&stable, &canary)).await;
        roll_out(&rig, 0, json!({"options": {"checks": ["/report"]}})).await;

        eventually("the canary is checked again", async || canary_count() >= 3).await;
        assert_eq!(stable_count(), 1);
    });
}
