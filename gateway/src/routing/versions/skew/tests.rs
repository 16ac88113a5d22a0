//! Clients of a site with hashed assets, without connections or clocks.

use std::sync::Arc;

use kenger_judge::Client;
use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::{ClusterId, Share, Shares, reason};

use super::cookie::{CookieFormat, LIFETIME_SECONDS};
use super::protection::{
    END_GRACE_SECONDS, END_RETRY_SECONDS, PAGE_LOAD_SECONDS, READ_PIN_SECONDS, START_GRACE_SECONDS,
};
use super::request::{ClientRequest, Purpose};
use super::{Blame, OtherVersion, Scope, SkewProtection};
use crate::head::RequestHead;
use crate::routing::versions::assignment::Assignment;
use crate::routing::versions::release::Side::{self, New, Old};
use crate::tests::rollout;

const NAVIGATION: &str = "Sec-Fetch-Dest: document|Sec-Fetch-Mode: navigate";
const SCRIPT: &str = "Sec-Fetch-Dest: script|Sec-Fetch-Site: same-origin";
const FETCH: &str = "Sec-Fetch-Dest: empty|Sec-Fetch-Site: same-origin";
const PLAIN_HTTP: &str = "User-Agent: Mozilla/5.0|Referer: http://shop/";
const HTML: &str = "Content-Type: text/html";

fn protect(state: RolloutState, share: Share, previous: Option<&SkewProtection>, now: u32) -> SkewProtection {
    let rollout = Rollout { state, ..rollout("v1", "v2") };
    let shares = Shares::between(rollout.to.clone(), share, rollout.from.clone());
    let scope = Scope {
        cluster_id: ClusterId(1),
        namespace: &"web".parse().unwrap(),
        home: &Arc::default(),
        retries_calls: true,
        is_on_hold: false,
    };
    SkewProtection::new(&scope, &rollout, Some(&shares), previous, now)
}

fn format(namespace: &str, with: &[&str]) -> CookieFormat {
    let with = with.iter().map(|name| name.parse().unwrap()).collect();
    CookieFormat::new(ClusterId(1), &namespace.parse().unwrap(), &Rollout { with, ..rollout("v1", "v2") })
}

/// Converts lines that are separated by `|`.
fn lines(text: &str) -> Vec<u8> {
    text.split('|').filter(|line| !line.is_empty()).flat_map(|line| [line, "\r\n"]).collect::<String>().into()
}

fn head(request: &str, headers: &str) -> RequestHead {
    let mut head = RequestHead::default();
    head.push(&lines(&format!("{request} HTTP/1.1|Host: shop|{headers}")));
    head
}

fn site(path: &str, side: Side) -> (u16, &'static str) {
    match (path.trim_start_matches("POST ").split('?').next().unwrap(), side) {
        ("/" | "/cart", _) => (200, HTML),
        ("/api", _) | ("/rpc/a1" | "/lost" | "/lost/a1", Old) | ("/rpc/b2", New) => {
            (200, "Content-Type: application/json")
        }
        ("/app.js" | "/vendor.3f9a.js", _) | ("/main.v1.js" | "/logo.png", Old) | ("/main.v2.js", New) => {
            (200, "")
        }
        _ => (404, HTML),
    }
}

fn script_of(side: Side) -> &'static str {
    if side == New { "/main.v2.js" } else { "/main.v1.js" }
}

#[derive(Default)]
struct User {
    cookie: String,
    /// The rank by a sticky key.
    key: Option<u16>,
}

struct Response {
    side: Side,
    client: Option<Client>,
    status: u16,
    /// Of the first version, if it has responded with a miss.
    blame: Option<Blame>,
    headers: Vec<String>,
}

struct Gateway {
    protection: SkewProtection,
    share: Share,
    now: u32,
    random: fastrand::Rng,
}

impl Gateway {
    fn at(percent: u16) -> Self {
        let share = Share::percent(percent);
        let protection = protect(RolloutState::Running, share, None, 0);
        Self { protection, share, now: 0, random: fastrand::Rng::with_seed(1) }
    }

    fn step(&mut self, state: RolloutState, percent: u16) {
        self.share = Share::percent(percent);
        self.protection = protect(state, self.share, Some(&self.protection), self.now);
    }

    fn get(&mut self, user: &mut User, path: &str, headers: &str) -> Response {
        self.exchange(user, path, headers, |side| site(path, side))
    }

    fn exchange<'a>(
        &mut self,
        user: &mut User,
        path: &str,
        headers: &str,
        respond: impl Fn(Side) -> (u16, &'a str),
    ) -> Response {
        let request = if path.starts_with('/') { format!("GET {path}") } else { path.to_owned() };
        let cookie =
            if user.cookie.is_empty() { String::new() } else { format!("Cookie: a=1; {}; b=2", user.cookie) };
        let mut head = head(&request, &format!("{headers}|{cookie}"));
        let drawn = match user.key {
            Some(rank) => Assignment::sticky(rank, self.share),
            None => Assignment::random(&mut self.random, self.share),
        };
        let (Assignment { mut side, client, .. }, pin) = self.protection.assign(&head, drawn, self.now);

        let mut pin = pin.unwrap();
        pin.prepare(side, || self.now, &mut head);
        let send = |side| {
            let (status, headers) = respond(side);
            let out = lines(&format!("HTTP/1.1 {status} X|{headers}"));
            (status, pin.inspect(side, status, &out), out)
        };
        let blame = send(side).1.map(|mut miss| {
            if miss.may_retry && send(side.other()).1.is_none() {
                miss.other = OtherVersion::Served;
                side = side.other();
            } else if miss.may_retry {
                miss.other = OtherVersion::Lacks;
            }
            miss.blame()
        });

        let (status, _, mut out) = send(side);
        if let Some(mut scanner) = pin.scanner(side, &out) {
            scanner.scan(format!("'{}' '/app.js?v={side:?}' '/vendor.3f9a.js'", script_of(side)).as_bytes());
        }
        out.extend_from_slice(b"\r\n");
        pin.respond(side, status, || self.now, &mut out);

        let text = str::from_utf8(&out).unwrap().strip_suffix("\r\n\r\n").unwrap();
        if let Some(cookie) = text.lines().find_map(|line| line.strip_prefix("set-cookie: ")) {
            user.cookie = cookie.split(';').next().unwrap().to_owned();
        }
        Response { side, client, status, blame, headers: text.lines().skip(1).map(str::to_owned).collect() }
    }
}

/// Returns a user with a page of the stable version, and a gateway whose share has grown to 100% since.
fn after_a_step() -> (Gateway, User) {
    let mut gateway = Gateway::at(0);
    let mut user = User::default();
    gateway.get(&mut user, "/", NAVIGATION);
    gateway.get(&mut user, "/main.v1.js", SCRIPT);
    gateway.step(RolloutState::Running, 100);
    (gateway, user)
}

#[test]
fn requests_are_classified_with_and_without_fetch_metadata() {
    let frame = "Sec-Fetch-Dest: iframe|Sec-Fetch-Mode: navigate|Sec-Fetch-Site";
    for (request, headers, purpose) in [
        ("GET /blob/a.js", NAVIGATION, Purpose::Navigation),
        ("POST /cart", &format!("{PLAIN_HTTP}|Accept: text/html,*/*"), Purpose::Navigation),
        ("GET /", "Sec-Fetch-Dest: empty|Sec-Fetch-Mode: navigate", Purpose::Navigation),
        ("GET /", &format!("{frame}: same-site"), Purpose::Navigation),
        ("GET /", &format!("{frame}: same-origin"), Purpose::Embedded),
        ("GET /", &format!("{PLAIN_HTTP}|Accept: text/html|Sec-Purpose: prefetch"), Purpose::Embedded),
        ("GET /cart", &format!("{FETCH}|Accept: text/html"), Purpose::Embedded),
        ("GET /bundle", SCRIPT, Purpose::Asset),
        ("GET /a.wasm", FETCH, Purpose::Asset),
        ("GET /a.js", "Accept: text/html, image/gif", Purpose::Asset),
        ("GET /avatar", &format!("{PLAIN_HTTP}|Accept: image/avif,*/*"), Purpose::Asset),
        ("GET /", FETCH, Purpose::Call),
        ("GET /orders/", PLAIN_HTTP, Purpose::Call),
        ("PUT /a.png", "", Purpose::Call),
        ("GET /orders", "Accept: application/json", Purpose::Call),
        ("GET /cart", "Accept: */*|Sec-Fetch-Mode: cors", Purpose::Unknown),
        ("GET /a.html", "User-Agent: Wget|Referer: http://shop/", Purpose::Unknown),
    ] {
        let head = head(request, headers);
        assert_eq!(
            ClientRequest::read(&head, &format("web", &[])).class.purpose,
            purpose,
            "{request} {headers}"
        );
    }
}

#[test]
fn clients_move_forward_at_pages_and_get_their_assets_from_any_gateway() {
    for (page, script) in [(NAVIGATION, SCRIPT), ("Accept: text/html", PLAIN_HTTP), ("Accept: */*", "")] {
        let mut users: Vec<_> = (0..400).map(|_| (User::default(), Old)).collect();
        for (percent, next_percent) in [(5, 25), (25, 50), (50, 100), (100, 100)] {
            let mut gateway = Gateway::at(percent);
            let mut ahead = Gateway::at(next_percent);
            for (user, side) in &mut users {
                let response = gateway.get(user, "/", page);
                assert_eq!(response.client == Some(Client::Independent), percent == 5);
                assert_ne!((*side, response.side), (New, Old));
                *side = response.side;

                ahead.get(user, "/api", script);
                for path in [script_of(*side), "/app.js"] {
                    let asset = ahead.get(user, path, script);
                    let is_private = (path, *side) == ("/app.js", New);
                    assert_eq!((asset.side, asset.headers.len()), (*side, usize::from(is_private)));
                    assert!(matches!(asset.client, Some(Client::Sticky(_))));
                }
            }
            let moved = users.iter().filter(|(_, side)| *side == New).count();
            assert!(moved.abs_diff(usize::from(percent) * 4) < 30, "{moved} at {percent}%");
        }
    }
}

#[test]
fn only_valid_cookies_of_this_release_are_read() {
    let (_, user) = after_a_step();
    let (name, _) = user.cookie.split_once('=').unwrap();
    let is_valid = |value: &str| format("web", &[]).find(format!("{name}={value}").as_bytes()).is_some();

    assert!(
        is_valid("7.270f.new") && is_valid("7.0.old.1.2.moved") && is_valid(&format!("x; {name}=7.0.old"))
    );
    for value in
        ["", "7.", "8.0.new", "77.0.new", "7.2710.new", "7.0.v2", "7.0.new.1", "7.0.new.1.2.3", "7.é.new"]
    {
        assert!(!is_valid(value), "{value}");
    }
    assert_eq!(format("orders", &[]).find(user.cookie.as_bytes()), None);
    assert_eq!(format("orders", &["web"]), format("web", &["orders"]));
}

#[test]
fn a_cookie_does_not_reach_a_stopped_canary() {
    let (mut gateway, mut user) = after_a_step();
    assert_eq!(gateway.get(&mut user, "/", NAVIGATION).side, New);

    gateway.step(RolloutState::Running, 0);
    for (path, headers) in [("/main.v2.js", SCRIPT), ("/api", FETCH), ("/", NAVIGATION)] {
        assert_eq!(gateway.get(&mut user, path, headers).side, Old);
    }
    for state in [RolloutState::RolledBack, RolloutState::Aborted, RolloutState::Done] {
        assert!(protect(state, Share::NONE, None, 0).has_ended());
    }
}

#[test]
fn only_a_new_page_moves_a_client() {
    let (mut gateway, mut user) = after_a_step();
    for response in [(302, HTML), (204, ""), (200, "Content-Disposition: attachment|Content-Type: text/html")]
    {
        gateway.exchange(&mut user, "/link", NAVIGATION, |_| response);
        assert_eq!(gateway.get(&mut user, "/app.js", SCRIPT).side, Old, "{response:?}");
    }
    gateway.exchange(&mut user, "/", NAVIGATION, |_| (304, ""));
    assert_eq!(gateway.get(&mut user, "/app.js", SCRIPT).side, New);
}

#[test]
fn clients_that_never_navigate_reach_the_canary() {
    let (mut gateway, mut user) = after_a_step();
    for (now, side) in [(0, Old), (READ_PIN_SECONDS, New)] {
        gateway.now = now;
        assert_eq!(gateway.get(&mut user, "/api", FETCH).side, side);
    }

    let mut program = User::default();
    Gateway::at(0).get(&mut program, "/api", "Accept: application/json");
    let response = gateway.get(&mut program, "/api", "Accept: application/json");
    assert!(matches!((response.side, response.client), (New, Some(Client::Sticky(_)))));
}

#[test]
fn pages_from_before_the_start_and_the_end_get_their_assets() {
    for (path, headers) in [("/app.js", PLAIN_HTTP), ("/api", FETCH)] {
        let response = Gateway::at(100).get(&mut User::default(), path, headers);
        assert_eq!((response.side, response.client), (Old, None), "{path}");
    }

    let (mut gateway, mut user) = after_a_step();
    gateway.step(RolloutState::Done, 100);
    assert_eq!(gateway.get(&mut user, "/app.js", SCRIPT).side, Old);
    for (path, headers) in [("/api", FETCH), ("/", NAVIGATION), ("/app.js", SCRIPT)] {
        assert_eq!(gateway.get(&mut user, path, headers).side, New);
    }
    assert_eq!(gateway.get(&mut User::default(), "/", NAVIGATION).headers, [HTML]);
    assert_eq!(gateway.get(&mut User::default(), "/main.v2.js", SCRIPT).status, 200);

    gateway.now = END_GRACE_SECONDS;
    assert_eq!(["/main.v1.js", "/lost"].map(|path| gateway.get(&mut user, path, FETCH).status), [200, 404]);

    let has_ended = |now, has_old_nodes| Some(gateway.protection.at(now, has_old_nodes)?.0.has_ended());
    assert_eq!(
        [0, END_RETRY_SECONDS, LIFETIME_SECONDS].map(|now| has_ended(now, true)),
        [Some(false), Some(true), None]
    );
    assert_eq!(has_ended(0, false), Some(true));
}

#[test]
fn an_older_tab_gets_its_assets() {
    let (mut gateway, mut user) = after_a_step();
    gateway.get(&mut user, "/", NAVIGATION);
    assert_eq!(gateway.get(&mut user, "/main.v1.js", PLAIN_HTTP).status, 200, "just moved");

    gateway.get(&mut user, "/cart", NAVIGATION);
    assert_eq!(gateway.get(&mut user, "/main.v1.js", PLAIN_HTTP).status, 200, "another referrer");

    gateway.now += PAGE_LOAD_SECONDS;
    assert_eq!(gateway.get(&mut user, "/main.v1.js", SCRIPT).status, 200, "long after the page");
}

#[test]
fn a_tab_from_long_ago_or_before_the_rollout_calls_its_own_build() {
    let (mut gateway, user) = after_a_step();
    gateway.now = 10_000;
    for mut user in [user, User::default()] {
        for (request, blame) in [("POST /rpc/a1", None), ("/rpc/a1", Some(Blame::Excused)), ("/app.js", None)]
        {
            let response = gateway.get(&mut user, request, FETCH);
            assert_eq!((response.side, response.status, response.blame), (Old, 200, blame), "{request}");
        }
    }
}

#[test]
fn the_ids_of_an_older_sibling_are_excused_but_a_lost_path_is_not() {
    let (mut gateway, mut user) = after_a_step();
    gateway.get(&mut user, "/", NAVIGATION);
    let mut call = |request| gateway.get(&mut user, request, FETCH);
    call("/rpc/b2");

    assert_eq!(call("/rpc/a1").blame, Some(Blame::Excused));
    for (path, status) in [("/lost", 200), ("/lost/a1", 200), ("/logo.png", 200), ("/rpc/c3", 404)] {
        let response = call(path);
        assert_eq!((response.status, response.blame), (status, Some(Blame::Status(404))), "{path}");
    }
    assert_eq!(["POST /rpc/a1"; 2].map(|request| call(request).status), [404, 200]);
    assert_eq!(["POST /lost/a1"; 2].map(|request| call(request).side), [New; 2]);
}

#[test]
fn the_404s_of_clients_of_the_stable_version_do_not_reach_the_canary() {
    let (mut gateway, mut user) = after_a_step();
    gateway.step(RolloutState::Running, 1);
    for request in ["/main.v2.js", "/rpc/b2", "POST /rpc/b2", "POST /rpc/b2"] {
        assert_eq!(gateway.get(&mut user, request, FETCH).side, Old, "{request}");
    }
}

#[test]
fn a_missing_script_of_its_own_page_is_a_fault_of_the_canary() {
    for (missing, fault) in
        [((404, ""), reason::own_asset_missing()), ((200, HTML), reason::html_for_asset())]
    {
        let mut gateway = Gateway::at(100);
        let mut user = User::default();
        gateway.get(&mut user, "/", NAVIGATION);

        let lost = |side| if side == New { missing } else { (200, "") };
        for response in [
            gateway.exchange(&mut user, "/lazy.7b.js", SCRIPT, |_| missing),
            gateway.exchange(&mut user, "/app.js", SCRIPT, lost),
            gateway.exchange(&mut User::default(), script_of(New), SCRIPT, |_| missing),
            gateway.exchange(&mut User::default(), "/vendor.3f9a.js", SCRIPT, lost),
        ] {
            assert_eq!(response.blame, Some(Blame::Fault(fault.clone())));
            assert!(response.client.is_some());
        }
    }
}

#[test]
fn a_reference_that_is_dead_in_the_stable_version_too_is_no_fault() {
    let mut gateway = Gateway::at(0);
    let mut load = |percent, path| {
        let mut user = User::default();
        gateway.step(RolloutState::Running, percent);
        gateway.get(&mut user, "/", NAVIGATION);
        gateway.get(&mut user, path, SCRIPT).blame.unwrap()
    };

    assert_eq!(load(0, "/print.v1.css"), Blame::Status(404));
    assert_eq!(load(100, "/print.v2.css"), Blame::Status(404));
    assert_eq!(load(100, "/cart.v2.js"), Blame::Fault(reason::own_asset_missing()));
}

#[test]
fn a_chunk_that_an_older_tab_with_the_same_url_may_want_is_no_fault() {
    let mut gateway = Gateway::at(100);
    let mut user = User::default();
    gateway.get(&mut user, "/", NAVIGATION);

    let only_old = |side| (200, if side == New { HTML } else { "" });
    assert_eq!(gateway.exchange(&mut user, "/lazy.7b.js", SCRIPT, only_old).blame, Some(Blame::Excused));
    assert_eq!(
        gateway.get(&mut user, "/lost.8c.js", SCRIPT).blame,
        Some(Blame::Fault(reason::own_asset_missing()))
    );
}

#[test]
fn html_for_an_old_tab_a_dead_link_or_a_page_about_a_script_is_no_fault() {
    let (mut gateway, mut user) = after_a_step();
    gateway.get(&mut user, "/", NAVIGATION);
    for (path, headers, of_old, blame) in [
        ("/lazy.7b.js", SCRIPT, "", Some(Blame::Excused)),
        ("/ancient.0a.js", SCRIPT, HTML, Some(Blame::Excused)),
        ("/vendor.3f9a.js", SCRIPT, HTML, Some(Blame::Status(404))),
        ("/blob/app.js", "Accept: text/html", HTML, None),
    ] {
        let response =
            gateway.exchange(&mut user, path, headers, |side| (200, if side == Old { of_old } else { HTML }));
        assert_eq!(response.blame, blame, "{path}");
    }
}

#[test]
fn the_old_hashes_of_a_cached_page_do_not_count() {
    let mut gateway = Gateway::at(100);
    gateway.get(&mut User::default(), "/", NAVIGATION);
    for headers in ["", SCRIPT] {
        for (path, status) in [(script_of(Old), 200), ("/main.v0.js", 404)] {
            let response = gateway.get(&mut User::default(), path, headers);
            assert_eq!((response.status, response.blame), (status, Some(Blame::Excused)), "{path}");
        }
    }
}

#[test]
fn clients_without_cookies_get_the_assets_of_their_page() {
    for headers in ["", SCRIPT] {
        let mut gateway = Gateway::at(25);
        for _ in 0..100 {
            let side = gateway.get(&mut User::default(), "/", "").side;
            for path in [script_of(side), &format!("/app.js?v={side:?}")] {
                let asset = gateway.get(&mut User::default(), path, headers);
                assert_eq!((asset.side, asset.blame, asset.headers.len()), (side, None, 0), "{path}");
            }
        }
    }
}

#[test]
fn a_query_from_another_gateways_page_is_guessed_but_not_cached() {
    let (mut gateway, _) = after_a_step();
    gateway.step(RolloutState::Running, 1);

    let asset = gateway.get(&mut User::default(), "/app.js?v=New", SCRIPT);

    assert_eq!(asset.side, New);
    assert_eq!(asset.headers, ["cache-control: private, no-cache"]);
}

#[test]
fn varnish_may_keep_only_the_pages_that_the_application_shares() {
    for (request, caching, is_shared, has_cookie) in [
        ("", "max-age=60", true, false),
        ("", "max-age=60, private", false, false),
        ("", "max-age=60, no-cache", false, false),
        ("", "max-age=60, s-maxage=0", false, false),
        ("", "must-revalidate", false, false),
        ("", "max-age=60|Set-Cookie: a=1", false, true),
        ("Cookie: a=1", "max-age=60", false, true),
        ("Authorization: a", "max-age=60", false, true),
    ] {
        let mut user = User::default();
        let request = format!("{NAVIGATION}|X-Varnish: 1|{request}");
        let page = format!("{HTML}|Cache-Control: {caching}");
        let headers = Gateway::at(50).exchange(&mut user, "/", &request, |_| (200, &page)).headers;

        let expected = if is_shared { "max-age=0, s-maxage=1" } else { "private, no-cache" };
        assert!(headers.contains(&format!("cache-control: {expected}")), "{request} {caching}");
        assert_eq!(!user.cookie.is_empty(), has_cookie, "{request} {caching}");
    }
}

#[test]
fn requests_without_a_cookie_or_a_page_are_split_by_the_shares() {
    for (path, headers, now) in [
        ("/", "", 0),
        ("/api", "", 0),
        ("/app.js", "", 0),
        ("/api", "Sec-Fetch-Dest: empty|Sec-Fetch-Site: cross-site", 0),
        ("/api", FETCH, START_GRACE_SECONDS),
        ("POST /api", FETCH, START_GRACE_SECONDS),
        ("/vendor.3f9a.js", SCRIPT, START_GRACE_SECONDS),
    ] {
        let mut gateway = Gateway::at(25);
        gateway.now = now;
        let responses = (0..2_000).map(|_| gateway.get(&mut User::default(), path, headers));
        let counted: Vec<_> = responses.filter(|it| it.client == Some(Client::Independent)).collect();
        let on_canary = counted.iter().filter(|it| it.side == New).count();
        assert!(counted.len() == 2_000 && on_canary.abs_diff(500) < 60, "{path} {headers}: {on_canary}");
    }
}

#[test]
fn a_sticky_key_decides_except_for_the_assets_of_an_earlier_page() {
    let mut gateway = Gateway::at(25);
    let keyed = |rank| User { key: Some(rank), ..User::default() };
    let mut user = keyed(3_000);
    assert_eq!(gateway.get(&mut user, "/", NAVIGATION).side, Old);

    gateway.step(RolloutState::Running, 50);
    assert_eq!(gateway.get(&mut user, "/api", FETCH).side, New);
    assert_eq!(gateway.get(&mut user, "/app.js", SCRIPT).side, Old);
    assert_eq!(gateway.get(&mut keyed(3_000), "/main.v1.js", SCRIPT).status, 200);

    assert_eq!(gateway.get(&mut user, "/", NAVIGATION).side, New);
    assert_eq!(gateway.get(&mut keyed(3_000), "/main.v2.js", SCRIPT).status, 200);

    user.key = Some(9_000);
    assert_eq!(gateway.get(&mut user, "/main.v2.js", SCRIPT).status, 200);
    assert_eq!(gateway.get(&mut user, "/app.js", SCRIPT).side, Old);
    assert_eq!(gateway.get(&mut user, "/", NAVIGATION).client, Some(Client::Sticky(9_000)));
}

#[test]
fn shared_caches_store_neither_the_cookie_nor_a_missing_asset() {
    let mut gateway = Gateway::at(100);
    let mut headers = |path, response| {
        gateway.exchange(&mut User::default(), path, "X-Forwarded-Proto: https", |_| response).headers
    };
    let page = "Content-Type: text/html|Cache-Control: public, s-maxage=9|cache-control: no-transform|Set-Cookie: a=1|\
                CDN-Cache-Control: max-age=9|X-Accel-Expires: 9|Surrogate-Control: max-age=9|Last-Modified: x";
    let mut page = headers("/", (200, page));
    assert!(page.pop().unwrap().ends_with("; Path=/; Max-Age=86400; HttpOnly; SameSite=Lax; Secure"));
    assert_eq!(page, [HTML, "Set-Cookie: a=1", "cache-control: private, no-cache, no-transform"]);

    let public = "Cache-Control: max-age=9";
    assert_eq!(headers("/main.v1.js", (200, public)), [public]);
    assert_eq!(headers("/prices", (200, public)), [public]);
    assert_eq!(headers("/main.v2.js", (404, public)), ["cache-control: private, no-cache"]);
}

#[test]
fn a_form_is_submitted_to_the_version_that_has_rendered_it() {
    for key in [None, Some(9_000)] {
        let mut gateway = Gateway::at(0);
        let mut user = User { key, ..User::default() };
        gateway.get(&mut user, "/cart", NAVIGATION);

        gateway.step(RolloutState::Running, 100);
        let sides =
            ["POST /cart", "/cart", "POST /cart"].map(|path| gateway.get(&mut user, path, NAVIGATION).side);
        assert_eq!(sides, [Old, New, New], "{key:?}");
    }
}
