//! Examples of precedence, unsafe paths, stripping and redirects.

use kenger_types::route::{MatchError, RouteTable};

use crate::table;

/// Returns the key of the route, or the status of the error.
fn outcome(table: &RouteTable<()>, host: &str, target: &str) -> String {
    match table.find(host.as_bytes(), target.as_bytes()) {
        Ok(found) => found.key.to_string(),
        Err(MatchError::NoRoute) => "404".to_owned(),
        Err(MatchError::UnsafePath(_)) => "400".to_owned(),
    }
}

#[test]
fn the_most_specific_host_wins_and_only_its_routes_count() {
    let table =
        table(["*", "*.example", "*.shop.example", "shop.example", "api.shop.example/v1", "[fd00::7]"]);
    for (host, expected) in [
        ("SHOP.example.:8443", "shop.example"),
        ("a.b.shop.example", "*.shop.example"),
        ("myshop.example", "*.example"),
        ("example", "*"),
        ("shop.example.org", "*"),
        ("", "*"),
        ("[FD00::7]:80", "[fd00::7]"),
        ("api.shop.example", "404"),
        (&format!("{}shop.example", "a".repeat(300)), "*.example"),
    ] {
        assert_eq!(outcome(&table, host, "/"), expected, "{host}");
    }
}

#[test]
fn an_exact_path_wins_and_then_the_longest_prefix_of_whole_segments() {
    let table = table(["*", "*=/", "*/api", "*=/api/", "*/api/v2/cart", "*/café"]);
    for (target, expected) in [
        ("/?a=/api", "*=/"),
        ("/api", "*/api"),
        ("/api/", "*=/api/"),
        ("/api/v2", "*/api"),
        ("/api/v2/cart/7", "*/api/v2/cart"),
        ("/apis", "*"),
        ("/API", "*"),
        ("/caf%c3%a9/menu", "*/caf%C3%A9"),
        ("*", "*"),
    ] {
        assert_eq!(outcome(&table, "shop.example", target), expected, "{target}");
    }
}

/// traefik#12395, traefik#11746: GitLab and npm need encoded slashes, but no spelling may reach a path of another route.
#[test]
fn an_encoded_slash_passes_and_an_encoded_dot_segment_fails() {
    let table = table(["*", "*/api", "*/api/admin"]);
    for target in
        ["/api/a%2Fb", "/api//a", "/api/a;v=1", "/api/.well", "/api/...", "/api/%", "/api?to=/../%00"]
    {
        assert_eq!(outcome(&table, "shop.example", target), "*/api", "{target}");
    }

    let dot_segments =
        ["/api/%2e%2e/x", "/api/./x", "/api/.%2E", "/api/..;/x", "/api/a%2F..%2Fx", "/api/..\\x"];
    let ambiguous = ["//api", "/%61pi", "/api%2Fadmin", "/api;v=1/admin", "/api/;%2Fx/admin", "/api\\admin"];
    for target in dot_segments.into_iter().chain(ambiguous).chain(["/api/%00", "api"]) {
        assert_eq!(outcome(&table, "shop.example", target), "400", "{target}");
    }
}

/// traefik#374: an empty path, or one without a slash, is not a request target.
#[test]
fn stripping_leaves_a_leading_slash() {
    let table = table(["*", "*/api", "*=/health/", "*/é"]);
    for (target, expected) in [
        ("/api", "/"),
        ("/api/", "/"),
        ("/api?a=1", "/?a=1"),
        ("/api/api/a%2Fb?c", "/api/a%2Fb?c"),
        ("/health/", "/"),
        ("/%c3%A9/a", "/a"),
        ("/apis", "/apis"),
    ] {
        let found = table.find(b"shop.example", target.as_bytes()).unwrap();
        assert_eq!(found.forwarded_target(true).concat(), expected.as_bytes(), "{target}");
        assert_eq!(found.forwarded_target(false).concat(), target.as_bytes());
    }
}

#[test]
fn a_redirect_appends_path_and_query_and_stays_on_its_host() {
    let table = table(["*/old"]);
    for (url, strip_prefix, target, expected) in [
        ("https://New.example/", false, "/old/a?b=1", "https://new.example/old/a?b=1"),
        ("https://new.example", true, "/old", "https://new.example"),
        ("/new/", true, "/old", "/new/"),
        ("/new/?from=old#top", true, "/old/a?b=1", "/new/a?from=old&b=1#top"),
        ("/", true, "/old//other.example", "/other.example"),
        ("/", true, "/old/\\other.example", "/%5Cother.example"),
        ("/", true, "/old/\t/other.example", "/%09/other.example"),
    ] {
        let found = table.find(b"shop.example", target.as_bytes()).unwrap();
        assert_eq!(found.redirect_location(&url.parse().unwrap(), strip_prefix), expected);
    }

    let found = table.find(b"shop.example", b"/old?a").unwrap();
    assert_eq!(found.https_location(b"Shop.example:80", 443).unwrap(), "https://shop.example/old?a");
    assert_eq!(found.https_location(b"[::1]:8080", 8443).unwrap(), "https://[::1]:8443/old?a");
    assert_eq!(found.https_location(b"shop.example@other.example", 443), None);
}
