//! Synthetic checks of configured paths: redirects, assets, texts and rate limits.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use http::{Request, Response};
use hyper::body::Incoming;
use kenger_types::outcome::{Counter, Outcome};
use kenger_types::step_report::{PageState, StepReport};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::rollouts::{nodes, roll_out, step_report};
use crate::support::service::full;
use crate::support::{RawClient, Service, TestGateway, eventually, run};

/// Serves lines of the form `PATH STATUS [HEADER=VALUE] [BODY]`. The first match wins, and `*` matches all paths. A body that
/// begins with `<` is HTML, and one that begins with `{` has no type. `TOKEN` differs in each response.
pub(crate) async fn site(lines: &str) -> Service {
    static TOKENS: AtomicU32 = AtomicU32::new(0);
    let lines: Arc<str> = format!("{lines}\n* 404").into();
    Service::answering(move |request: Request<Incoming>| {
        let lines = lines.replace("TOKEN", &TOKENS.fetch_add(1, Ordering::Relaxed).to_string());
        let mut lines = lines.lines().filter_map(|line| line.trim().split_once(' '));
        let target = request.uri().to_string();
        let (_, line) = lines.find(|(path, _)| ["*", request.uri().path(), &target].contains(path)).unwrap();
        let (head, body) = line.split_at(line.find(['<', '{']).unwrap_or(line.len()));

        let mut response = Response::builder().status(&head[..3]);
        for (name, value) in head.split(' ').filter_map(|header| header.split_once('=')) {
            response = response.header(name, value);
        }
        if body.starts_with('<') {
            response = response.header("content-type", "text/html; charset=utf-8");
        }
        std::future::ready(response.body(full(body.to_owned())).unwrap())
    })
    .await
}

/// Returns the report once `/` has been compared, and all other pages are settled. The stable version has no share.
pub(crate) async fn browse(rig: &TestGateway, texts: Value) -> StepReport {
    roll_out(rig, 100, json!({"options": {"checks": ["/"], "texts": texts}})).await;
    eventually("all pages are visited", async || {
        let report = step_report(rig).await;
        let is_faulty = report.checks.iter().any(|check| check.details.iter().any(|it| it.fault.is_some()));
        let is_repeated = report.checks.iter().any(|check| check.canary.get(Counter::Requests) > 6);
        !report.checks.is_empty() && report.unvisited <= u32::from(is_faulty || is_repeated)
    })
    .await;
    step_report(rig).await
}

async fn compare(stable: &str, canary: &str, texts: Value) -> StepReport {
    let stable = site(stable).await;
    let canary = site(canary).await;
    browse(&TestGateway::start(nodes(&stable, &canary)).await, texts).await
}

pub(crate) fn served(report: &StepReport) -> Vec<&str> {
    let pages = report.pages.iter().filter(|page| page.state == PageState::Served);
    pages.map(|page| page.pattern.as_str()).collect()
}

/// Returns those of the canary.
fn faults(report: &StepReport) -> Vec<String> {
    let faults = report.checks.iter().filter_map(|check| {
        let fault = check.details.iter().find_map(|detail| detail.fault.as_ref())?;
        Some(format!("{}: {fault}", check.pattern))
    });
    faults.collect()
}

#[test]
fn redirects_are_followed_but_links_are_not() {
    run(async {
        let other_site = Service::named("other").await;
        let both = format!(
            "/ 302 location=/login?state=TOKEN
             /login 200 <a href=/complete/1><a href=/about><script src=//{}/a.js></script>",
            other_site.address
        );
        let report = compare(&both, &both, json!([])).await;

        assert_eq!(served(&report), ["GET /login"]);
        assert_eq!(report.pages.len(), 2);
        assert_eq!(other_site.connections(), 0);
    });
}

#[test]
fn an_asset_is_a_fault_only_if_the_stable_version_serves_similar_ones() {
    run(async {
        let page = |build| {
            format!(
                "/ 200 <script src=/s/dead.{build}.js></script><script src=/s/app.{build}.js?TOKEN></script>"
            )
        };
        for (stable, canary, cause) in [
            ("/s/app.1.js 200", "/s/app.2.js 200", None),
            ("/s/app.1.js 200", "/s/app.2.js 200 content-type=text/html", None),
            ("/s/app.1.js 200", "/s/app.2.js 302 location=http://cdn.test/app.js", None),
            ("", "", None),
            ("* 500", "", None),
            ("/s/app.1.js 200", "", Some("returned 404")),
            ("/s/app.1.js 200", "* 200 <html>", Some("returned HTML instead of a script or stylesheet")),
            ("/s/app.1.js 200", "/in 401\n* 302 location=/in", Some("returned 401")),
        ] {
            let report =
                compare(&format!("{stable}\n{}", page(1)), &format!("{}\n{canary}", page(2)), json!([]))
                    .await;
            let expected = cause.map(|cause| format!("assets of /: could not load /s/app.2.js ({cause})"));
            assert_eq!(faults(&report), expected.as_slice(), "{stable}; {canary}");
        }
    });
}

#[test]
fn urls_are_resolved_by_the_routes() {
    run(async {
        let common = "/a.js 200\n/ 200 <script src=https://shop.test/app/a.js></script>";
        let stable = site(common).await;
        let canary =
            site(&format!("{common}<script src=/blog/b.js></script><script src=/a.js></script>")).await;
        let rig = TestGateway::routed(nodes(&stable, &canary), |_| {}).await;
        rig.set_route("shop.test/app", json!({"strip_prefix": true})).await;
        rig.set_route("shop.test/blog", json!({"namespace": "blog"})).await;

        let report = browse(&rig, json!([])).await;
        assert_eq!(faults(&report), ["assets of /: could not load /a.js (no route matches)"]);
        assert!(canary.last_head().contains(&"x-forwarded-prefix: /app".to_owned()));
    });
}

#[test]
fn a_check_has_the_headers_that_a_visitor_gets() {
    run(async {
        let edits = json!({"set": {"host": "inner.test", "x-tenant": "7"}, "remove": ["x-forwarded-port"]});
        for route in [json!({}), json!({"strip_prefix": true, "request_headers": edits})] {
            let stable = Service::named("v1").await;
            let canary = Service::named("v2").await;
            let rig = TestGateway::routed(nodes(&stable, &canary), |_| {}).await;
            let path = if route["strip_prefix"].is_null() { "/" } else { "/app/" };
            rig.set_route(&format!("shop.test{}", path.trim_end_matches('/')), route).await;
            roll_out(&rig, 0, json!({"id": 1, "state": "aborted"})).await;

            let mut visitor = RawClient::connect(rig.address).await;
            visitor.send(format!("GET {path} HTTP/1.1\r\nHost: shop.test\r\n\r\n")).await;
            assert_eq!(visitor.answer().await.status, 200);
            let forwarded = stable.last_head();
            browse(&rig, json!([])).await;

            let [check, forwarded] = [canary.last_head(), forwarded].map(|mut lines| {
                lines.retain(|line| {
                    !["user-agent", "accept", "connection"].iter().any(|own| line.starts_with(own))
                });
                let id = lines.iter().position(|line| line.starts_with("x-request-id: ")).unwrap();
                lines.remove(id);
                lines.sort();
                lines
            });
            assert_eq!(check, forwarded);
            assert!(check.contains(&"x-forwarded-for: 127.0.0.1".to_owned()), "{check:?}");
        }
    });
}

#[test]
fn failures_behind_a_good_status_are_faults() {
    run(async {
        let digest = "/ 200 <template data-dgst=17></template>";
        let required = json!([{"path": "/", "text": "Cart", "is_forbidden": false}]);
        let forbidden = json!([{"text": "Oops", "is_forbidden": true}]);
        let none = json!([]);
        for (canary, texts, fault) in [
            ("/ 200 kenger-outcome=failure", &none, Some("were marked as failed by the application")),
            (digest, &none, Some("contained the digest of a React server error")),
            ("/ 302 location=/?TOKEN", &none, Some("redirected in a loop")),
            ("/ 302 location=/ set-cookie=seen=1", &none, None),
            ("/ 200 <p>Cart", &required, None),
            ("/ 200 <p>Cart", &forbidden, None),
            ("/ 200 <p>Oops", &required, Some("lacked the text \"Cart\"")),
            ("/ 302", &required, Some("lacked the text \"Cart\"")),
            ("/ 200 <p>Oops", &forbidden, Some("contained the text \"Oops\"")),
        ] {
            let report = compare("/ 200 <p>Cart", canary, texts.clone()).await;
            assert_eq!(faults(&report), fault.map(|fault| format!("GET /: {fault}")).as_slice(), "{canary}");
        }
        assert!(faults(&compare(digest, digest, none).await).is_empty());
    });
}

#[test]
fn a_429_slows_the_checks_and_has_no_outcome() {
    run(async {
        let waiting = site("/ 429 retry-after=2").await;
        let closed = site("/ 429").await;
        let rig = TestGateway::start(nodes(&waiting, &closed)).await;
        let began = Instant::now();
        roll_out(&rig, 0, json!({"options": {"checks": ["/"]}})).await;

        eventually("it is requested again", async || waiting.requests() > 1).await;
        assert!(began.elapsed() >= Duration::from_secs(2));
        assert!(step_report(&rig).await.checks[0].details.is_empty());
    });
}

#[test]
fn a_text_that_is_required_of_a_named_path_never_passes_unseen() {
    run(async {
        let compressed = "/ 200 content-encoding=br <?";
        for (both, path, is_forbidden, fault) in [
            ("/ 404", Some("/"), false, Some("returned 404 without the text \"Cart\"")),
            (compressed, Some("/"), false, Some("lacked the text \"Cart\" in the part that checks can read")),
            ("/ 401 <p>Cart", Some("/"), false, None),
            ("/ 404", Some("/"), true, None),
            ("/ 404", None, false, None),
            (compressed, None, false, None),
        ] {
            let texts = json!([{"path": path, "text": "Cart", "is_forbidden": is_forbidden}]);
            let report = compare(both, both, texts).await;
            assert_eq!(faults(&report), fault.map(|fault| format!("GET /: {fault}")).as_slice(), "{both}");
        }
    });
}

#[test]
fn what_cloudflare_serves_is_not_expected_of_a_node() {
    run(async {
        let canary = "/ 200 <script src=/cdn-cgi/a.js></script><script src=/cdn-cgi.js>";
        let report = compare("/ 200 <p>", canary, json!([])).await;
        assert_eq!(faults(&report), ["assets of /: could not load /cdn-cgi.js (returned 404)"]);
    });
}

#[test]
fn a_redirect_to_another_site_changes_the_host_only_until_each_was_tried() {
    run(async {
        for (on_localhost, usual, other) in
            [(400, Outcome::Redirect, Outcome::ClientError), (200, Outcome::Success, Outcome::Redirect)]
        {
            let sign_on = move |request: Request<Incoming>| async move {
                let status = if request.headers()["host"] == "localhost" { on_localhost } else { 302 };
                let response = Response::builder().status(status).header("location", "https://sso.test/in");
                response.body(full("")).unwrap()
            };
            let stable = Service::answering(sign_on).await;
            let canary = Service::answering(sign_on).await;
            let rig = TestGateway::start(nodes(&stable, &canary)).await;
            browse(&rig, json!([])).await;

            let count = async |outcome| step_report(&rig).await.checks[0].canary.get(Counter::Ended(outcome));
            eventually("the host has settled", async || count(usual).await >= 7).await;
            assert!(count(other).await <= 2);
        }
    });
}

#[test]
fn assets_that_differ_only_in_the_query_are_told_apart() {
    run(async {
        let page = |build| {
            format!("/load 200\n/ 200 <script src=/load?app&{build}></script><script src=/load?cart&{build}>")
        };
        let canary = format!("/load?cart&2 404\n{}", page(2));
        for (dead, fault) in
            [("cart", None), ("app", Some("assets of /: could not load /load (returned 404)"))]
        {
            let report = compare(&format!("/load?{dead}&1 404\n{}", page(1)), &canary, json!([])).await;
            assert_eq!(faults(&report), fault.as_slice());
        }
    });
}

#[test]
fn an_empty_body_is_a_fault_only_if_the_stable_version_has_content_there() {
    run(async {
        let old = "/ 200 <script src=/app.1.js>\n* 200 {}";
        let new = "/ 200 <script src=/app.2.js>\n* 200";
        for (stable, canary, fault) in [
            (old, "/ 200", Some("GET /: returned an empty body")),
            (old, "/ 204", None),
            ("/ 200", "/ 200", None),
            ("/ 404 <p>", "/ 200", None),
            (old, new, Some("assets of /: could not load /app.2.js (returned an empty body)")),
            (new, new, None),
            (old, "/ 200 <script src=/extra.js>\n* 200", None),
            (
                old,
                "/ 200 <script src=/app.2.js></script><script src=/app.3.js>\n/app.2.js 200 {}\n* 200",
                None,
            ),
        ] {
            assert_eq!(faults(&compare(stable, canary, json!([])).await), fault.as_slice(), "{canary}");
        }
    });
}

#[test]
fn the_type_of_an_asset_is_a_fault_only_if_browsers_block_it() {
    run(async {
        let script = "<script src=/a>";
        let module = "<link rel=preload as=script href=/a><script type=module src=/a>";
        let quirks = "<link rel=stylesheet href=/a>";
        let style = "<!DOCTYPE html><link rel=stylesheet href=/a>";
        for (page, content_type, options, is_blocked) in [
            (script, "text/plain", "NoSniff,nosniff", true),
            (script, "", "nosniff", true),
            (script, "video/mp2t", "", true),
            (script, "text/plain", "", false),
            (script, "Application/X-JavaScript;charset=utf-8", "nosniff", false),
            (module, "text/plain", "", true),
            (module, "text/plain content-type=text/javascript", "", false),
            (style, "text/plain", "", true),
            (style, "text/css", "nosniff", false),
            (style, "", "", false),
            (quirks, "text/plain", "", false),
            (quirks, "text/plain", "nosniff", true),
        ] {
            let canary = format!(
                "/ 200 {page}\n/a 200 content-type={content_type} x-content-type-options={options} {{}}"
            );
            let fault = is_blocked
                .then_some("assets of /: could not load /a (had a Content-Type that browsers block)");
            assert_eq!(faults(&compare("/ 200 <p>", &canary, json!([])).await), fault.as_slice(), "{canary}");
        }

        let both = format!("/ 200 {module}\n/a 200 {{}}");
        assert!(faults(&compare(&both, &both, json!([])).await).is_empty());
    });
}

#[test]
fn a_configured_path_is_requested_as_most_of_its_visitors_do() {
    run(async {
        let stable = site("* 200 {}").await;
        let (sender, mut checks) = tokio::sync::mpsc::unbounded_channel();
        let canary = Service::answering(move |request| {
            let header = |name| request.headers().get(name).map_or("-", |value| value.to_str().unwrap());
            let _ = sender.send(["host", "accept", "origin", "x-forwarded-prefix"].map(header).join(" "));
            std::future::ready(Response::new(full("{}")))
        })
        .await;
        let rig = TestGateway::routed(nodes(&stable, &canary), |_| {}).await;
        rig.set_route("shop.test", json!({})).await;
        rig.set_route("api.test/v1", json!({"strip_prefix": true})).await;

        roll_out(&rig, 0, json!({"id": 1, "state": "aborted"})).await;
        for (count, url, headers) in [
            (9, "shop.test/products", "Accept: text/html\r\n"),
            (1, "shop.test/products", ""),
            (2, "api.test/v1/items/3", "Origin: https://app.test\r\n"),
        ] {
            for _ in 0..count {
                assert_eq!(rig.fetch(url, headers).await.status, 200);
            }
        }

        roll_out(&rig, 0, json!({"options": {"checks": ["/items/7", "/products", "/unread"]}})).await;
        for expected in
            ["api.test */* https://app.test /v1", "shop.test text/html,*/*;q=0.8 - -", "shop.test */* - -"]
        {
            assert_eq!(checks.recv().await.unwrap(), expected);
        }
    });
}
