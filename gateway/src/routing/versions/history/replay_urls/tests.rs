//! Which requests are remembered once an operator allows replay.

use serde_json::{from_value, json};

use super::*;
use crate::routing::versions::history::visit::example;

fn is_stored(pattern: &str, request: &str, response: &str) -> bool {
    let rule = ReplayRule::new(&from_value(json!({"replay": [pattern]})).unwrap(), [].iter()).unwrap();
    let mut urls = ReplayUrls::default();
    example(request, response, 0, |visit| urls.learn(visit, rule.allows(visit.target)));

    let is_stored = serde_json::to_string(&urls).unwrap().contains(request.split([' ', '|']).nth(1).unwrap());
    assert_eq!(urls.iter(0).count(), usize::from(is_stored));
    is_stored
}

#[test]
fn no_pattern_admits_a_write_a_credential_or_a_private_response() {
    for request in [
        "POST /items",
        "GET /items|Authorization: Bearer a",
        "GET /items|Cookie: kenger-1=a; sid=1",
        "GET /items|X-API-Key: a",
        "GET /items|Remote-User: ann",
        "GET /items|X-MS-Client-Principal: a",
        "GET /items|X-Amzn-Oidc-Data: a",
        "GET /items|X-SSL-Client-DN: CN=ann",
        "GET /confirm/0b9f2c1e-77aa",
        "GET /share/qwhxkzjvplmdtrsb",
        "GET /invite/x7Kp2q",
        "GET /s/xKqTw",
        "GET /confirm/482913",
        "GET /login?otp=1234",
        "GET /unsubscribe?to=bob%40example.com",
        "GET /feed?a=1&apiKey=hunter",
        "GET /cart;jsessionid=a",
    ] {
        assert!(!is_stored("all", request, "200"), "{request}");
    }
    for response in [
        "302",
        "204",
        "200|Content-Type: text/event-stream",
        "200|Content-Type: text/javascript",
        "200|Cache-Control: max-age=60, private",
        "200|Cache-Control: no-store",
        "200|Set-Cookie: a=1",
    ] {
        assert!(!is_stored("all", "GET /items", response), "{response}");
    }
}

#[test]
fn one_anonymous_read_is_enough() {
    for request in [
        "GET /api/v2/items/17?page=2",
        "GET /doku.php?id=start",
        "GET /%E6%96%87%E6%A1%A3",
        "GET /keys|Cookie: kenger-1=a|User-Agent: Firefox|Sec-Fetch-User: ?1",
        "GET /search?keyword=tea&author=bob",
        "GET /?uri=%2Ftravel",
        "GET /rpc/getUsers",
    ] {
        assert!(is_stored("all", request, "200|Cache-Control: no-cache"), "{request}");
    }
    assert!(is_stored("/posts/*", "GET /posts/0b9f2c1e-77aa", "200"));
    assert!(!is_stored("/posts/**", "GET /posts/0b9f2c1e-77aa", "200"));
}

#[test]
fn a_crawler_leaves_room_for_other_sections_and_old_urls_give_way() {
    let mut urls = ReplayUrls::default();
    let mut send = |request: &str, at| example(request, "200", at, |visit| urls.learn(visit, true));
    let mut random = fastrand::Rng::with_seed(1);
    for number in 0..600 {
        let word: String = (0..6).map(|_| random.lowercase()).collect();
        send(&format!("GET /blog/{word}"), 0);
        send(&format!("GET /items/{number}"), 0);
    }
    send("GET /cart", 0);
    send("GET /items/999", EXPIRY_SECONDS);

    assert_eq!(urls.urls.len(), SAME_DIRECTORY_MAX + SAME_PATTERN_MAX + 1);
    let later = urls.iter(EXPIRY_SECONDS + STALE_SECONDS);
    assert_eq!(Vec::from_iter(later.map(|url| url.target.as_str())), ["/items/999"]);
}

#[test]
fn of_what_release_0_6_has_stored_only_the_origin_remains() {
    let origin = json!({"host": "a.test", "is_https": true});
    let url = json!({
        "origin": origin, "target": "/vote/3", "accept": "*/*", "caller": null, "is_file": false, "seen_at": 0,
    });
    let stored = json!({"origin": origin, "votes": 3, "urls": [url], "candidates": []});

    let urls: ReplayUrls = from_value(stored).unwrap();
    assert_eq!(json!(urls), json!({"origin": origin, "votes": 3, "allowed": []}));
}
