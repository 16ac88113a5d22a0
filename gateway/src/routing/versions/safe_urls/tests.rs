//! Which requests make a URL safe to replay.

use super::*;

/// 2001-09-09 01:46:40 UTC.
const NOW: u32 = 1_000_000_000;
const OLD: &str = "Last-Modified: Sat, 01 Sep 2001 00:00:00 GMT";
/// The address, the user agent and the second of each request.
type Clients = [(u8, &'static str, u32)];
const VISITORS: &Clients = &[(1, "Firefox", 0), (2, "Safari", 4_000), (3, "curl", 9_000)];

fn send(urls: &mut SafeUrls, request: &str, status: u16, headers: &str, clients: &Clients) {
    for (address, agent, second) in clients {
        let lines = format!(
            "{request} HTTP/1.1\r\nhost: a.test\r\nx-real-ip: 127.0.0.{address}\r\nuser-agent: {agent}\r\n"
        );
        let mut head = RequestHead::default();
        head.push(lines.as_bytes());
        let response = format!("HTTP/1.1 {status} X|{headers}||").replace('|', "\r\n");
        urls.learn(&head, status, response.as_bytes(), NOW + second);
    }
}

fn is_safe(request: &str, status: u16, headers: &str, clients: &Clients) -> bool {
    let mut urls = SafeUrls::default();
    send(&mut urls, request, status, headers, clients);

    let is_safe = urls.iter(NOW).count() == 1;
    let target = request.split_once(' ').unwrap().1;
    assert_eq!(serde_json::to_string(&urls).unwrap().contains(target), is_safe, "only safe URLs are stored");
    is_safe
}

#[test]
fn several_clients_are_evidence_but_a_scheduled_job_is_one_client() {
    for (clients, expected) in [
        (VISITORS, true),
        (&[(1, "okhttp", 0), (2, "okhttp", 1), (3, "okhttp", 2)], true),
        (&VISITORS[..2], false),
        (&[(1, "curl", 0), (1, "wget", 1), (1, "Firefox", 2)], false),
        (&[(1, "curl", 0), (2, "curl", 60), (3, "curl", 120), (4, "Firefox", 170), (5, "curl", 240)], false),
    ] {
        assert_eq!(is_safe("GET /run/backup", 200, "", clients), expected, "{clients:?}");
    }
}

#[test]
fn a_document_needs_one_client_but_the_default_headers_of_frameworks_make_none() {
    for (headers, expected) in [
        (OLD, true),
        ("ETag: \"a\"|Cache-Control: s-maxage=60", true),
        ("ETag: W/\"a\"", false),
        ("ETag: \"a\"|Cache-Control: max-age=60, private", false),
        ("Cache-Control: max-age=60", false),
        ("Last-Modified: Sun, 09 Sep 2001 01:46:39 GMT", false),
        (&format!("{OLD}|Cache-Control: no-store"), false),
        (&format!("{OLD}|Cache-Control: public, max-age=0"), false),
        (&format!("{OLD}|Cache-Control: no-cache"), false),
        (&format!("{OLD}|Cache-Control: max-age=60"), true),
        (&format!("{OLD}|Set-Cookie: a=1"), false),
    ] {
        assert_eq!(is_safe("GET /page", 200, headers, &VISITORS[..1]), expected, "{headers}");
    }
}

#[test]
fn no_evidence_admits_a_write_a_redirect_a_stream_or_a_secret() {
    for (request, status, headers) in [
        ("POST /items", 200, OLD),
        ("GET /complete/1", 302, OLD),
        ("GET /ping", 204, OLD),
        ("GET /events", 200, "Content-Type: text/event-stream"),
        ("GET /app.js", 200, "Content-Type: text/javascript"),
        ("GET /confirm/0b9f2c1e-77aa", 200, OLD),
        ("GET /share/qwhxkzjvplmdtrsb", 200, OLD),
        ("GET /invite/x7Kp2q", 200, OLD),
        ("GET /s/xKqTw", 200, OLD),
        ("GET /confirm/482913", 200, OLD),
        ("GET /login?otp=1234", 200, OLD),
        ("GET /unsubscribe?to=bob%40example.com", 200, OLD),
        ("GET /feed?a=1&apiKey=hunter", 200, OLD),
        ("GET /cart;jsessionid=a", 200, OLD),
    ] {
        assert!(!is_safe(request, status, headers, VISITORS), "{request}");
    }
    for request in [
        "GET /api/v2/items/17?page=2",
        "GET /doku.php?id=start",
        "GET /%E6%96%87%E6%A1%A3",
        "GET /keys",
        "GET /search?keyword=tea&author=bob",
        "GET /?uri=%2Ftravel",
        "GET /rpc/getUsers",
    ] {
        assert!(is_safe(request, 200, "", VISITORS), "{request}");
    }
}

#[test]
fn a_crawler_leaves_room_for_other_sections_and_old_urls_give_way() {
    let mut urls = SafeUrls::default();
    let mut random = fastrand::Rng::with_seed(1);
    for number in 0..600 {
        let word: String = (0..6).map(|_| random.lowercase()).collect();
        send(&mut urls, &format!("GET /blog/{word}"), 200, OLD, &VISITORS[..1]);
        send(&mut urls, &format!("GET /items/{number}"), 200, "", VISITORS);
    }
    send(&mut urls, "GET /cart", 200, "", VISITORS);
    send(&mut urls, "GET /items/999", 200, OLD, &[(1, "curl", EXPIRY_SECONDS)]);

    assert_eq!(urls.urls.len(), SAME_DIRECTORY_MAX + SAME_PATTERN_MAX + 1);
    assert_eq!(urls.candidates.len(), CANDIDATES_MAX);
    let later = urls.iter(NOW + EXPIRY_SECONDS + STALE_SECONDS);
    assert_eq!(Vec::from_iter(later.map(|url| url.target.as_str())), ["/items/999"]);
}
