//! Which restrictions apply to a spelling of a path, and which do not.

use kenger_types::route::{Route, RouteResolver};

/// Routes to one namespace. A key that ends in `!` is restricted, and one that ends in `-` strips its prefix.
fn resolver(keys: &str) -> RouteResolver<Route> {
    let route = |key: &str| {
        let mut route = Route::to_namespace("web".parse().unwrap());
        route.maintenance = key.ends_with('!');
        route.strip_prefix = key.ends_with('-');
        (key.trim_end_matches(['!', '-']).parse().unwrap(), route)
    };
    RouteResolver::new(keys.split(' ').map(route).collect(), |route| route)
}

#[track_caller]
fn check(keys: &str, restricted: &str, open: &str) {
    let resolver = resolver(keys);
    for (targets, expected) in [(restricted, true), (open, false)] {
        for target in targets.split_ascii_whitespace() {
            let resolved = resolver.resolve(b"a", target.as_bytes()).expect(target);
            assert_eq!(resolved.values().any(Route::is_restricted), expected, "{target} in {keys}");
        }
    }
}

#[test]
fn a_restriction_applies_to_every_common_reading() {
    for keys in ["* */metrics!", "* *=/metrics!", "* *=/Metrics/!"] {
        check(
            keys,
            "/Metrics /metrics/ /METRICS// /metrics%0A /metrics%20 /%09metrics /metrics%85 /metrics\u{a0} /metric%C5%BF
             //x/metrics /\\x\\metrics ///x/a/../metrics //x%2Fy/Metrics /%256detrics /metrics%3F/x /metrics%23 /met%C3rics /%FF/metrics
             /metrics;a=b /a/../metrics /metrics.json /metrics.json/ /metrics. /index.php/metrics /%20/metrics",
            "/ /metric /metrics2 /metrics-guide /a/metrics /a//metrics //x/a/metrics /a%2Fmetrics /?/metrics /a;metrics
             /metrics%20guide /metrics.d/a /a/metrics.js /index/metrics /a/index.php/metrics /100%25 /%B9%DC",
        );
    }
    check("* */api/é!", "/API/%C3%89/7 //x/api/é/7", "/api /API/e /é");
    check("* */%B9%DC!", "/%b9%dc;a", "/%B9%DD /a");
    check("* *=/a!", "/A", "/A/b /a/b/");
    check("* *=/!", "// //x /index.html", "/x /x/");
}

#[test]
fn a_restricted_page_is_also_restricted_under_its_short_names() {
    check(
        "* */plan.html! */team/index.html!",
        "/plan /plan.html.gz /team /team/ /team/index",
        "/plan/a /team/a /",
    );
    check("* *=/team/!", "/team/index.html /team/index", "/team/a.html");
}

#[test]
fn a_more_specific_route_stays_open_unless_a_reading_leaves_it() {
    check(
        "*! */public */public/drafts!",
        "/Public /public/../a /public/%252e%252e/a /public/.%09./a /public/..%3F /public/Drafts",
        "/public /public/ /public/A.css /public//a /public/a/../b /public/a%20b;c /public/index.html",
    );
    check("* */admin! *=/admin.css", "/admin.js", "/admin.css /admin.css?v=1");
    check("* */API */api/admin! */Docs/a */docs!", "/API/admin /Docs/b", "/API/a /Docs/a");
}

#[test]
fn a_stripped_prefix_is_no_way_around_a_restriction() {
    check("* */admin! */v1-", "/v1/admin /v1/Admin/a /v1//x/admin", "/v1/ /v1/a/admin");
    check("*/app- */app/admin!", "/app//x/admin", "/app/x/admin");
    check("*! */public-", "/a", "/public/a");
}

#[test]
fn a_guard_leaves_the_requests_for_another_namespace_alone() {
    let routes =
        [("*", "site", false), ("*/app", "app", true), ("*/v1", "app", false)].map(|(key, ns, is_closed)| {
            let mut route = Route::to_namespace(ns.parse().unwrap());
            route.maintenance = is_closed;
            route.strip_prefix = key == "*/v1";
            (key.parse().unwrap(), route)
        });
    let resolver = RouteResolver::new(routes.into_iter().collect(), |route| route);

    for target in ["/app.js", "/app.json", "/App", "/App/a", "/index.php/app"] {
        let resolved = resolver.resolve(b"a", target.as_bytes()).unwrap();
        assert!(resolved.guards.is_empty() && !resolved.has_guarded_neighbor, "{target}");
    }
    assert_eq!(resolver.resolve(b"a", b"/v1/app.js").unwrap().guards.len(), 1);
}

#[test]
fn a_guard_replaces_the_lists_above_it_unless_the_path_may_lead_elsewhere() {
    let resolver = resolver("*! */admin! */admin/keys! */team/index.html! */é! */b! */B!");
    let name = |route: &Route| {
        resolver.table().iter().find(|(_, other)| std::ptr::eq(*other, route)).unwrap().0.path.as_str()
    };

    for (targets, expected) in [
        ("/ /administration /admin.d/a /team/a", "/"),
        ("/admin /admin.css /admin.json /Admin/a /admin;a=b /admin.json/ /%61dmin", "/admin"),
        ("/admin/keys.json /Admin/Keys/7", "/admin/keys"),
        ("/team /team/ /team/index", "/team/index.html"),
        ("/%C3%A9.css", "/%C3%A9"),
        ("/b.css", "/b /B"),
        (
            "//x/admin /a/../admin /Admin/../a /Admin/%252e%252e/a /Admin/.%09./a /Admin/..%3F /index.php/admin",
            "/ /admin",
        ),
        ("//admin/a /\\admin/a", "/ /admin"),
        ("/admin/../a", "/admin /"),
    ] {
        for target in targets.split(' ') {
            let resolved = resolver.resolve(b"a", target.as_bytes()).unwrap();
            assert_eq!(
                Vec::from_iter(resolved.admitting(Route::is_restricted).map(name)).join(" "),
                expected,
                "{target}"
            );
        }
    }
}

#[test]
fn only_loading_an_asset_of_the_same_name_is_exempt_from_a_rate_limit() {
    let resolver = resolver("* */login! */a/join.php! */big.png! */v1-");
    for (method, targets, counts) in [
        ("GET", "/login.css /login.js?v=2 /Login.PNG /v1/login.svg /a/join.css", false),
        ("HEAD", "/login.css", false),
        ("POST", "/login.css /login.js", true),
        (
            "GET",
            "/login.json /Login /Login?.css /Login/a.css /Login/login.css /login;.css /login%3F/login.css /Big.png",
            true,
        ),
    ] {
        for target in targets.split(' ') {
            let resolved = resolver.resolve(b"a", target.as_bytes()).unwrap();
            assert_eq!(
                resolved.counts_against(&resolved.guards[0].0, method.as_bytes()),
                counts,
                "{method} {target}"
            );
        }
    }
}
