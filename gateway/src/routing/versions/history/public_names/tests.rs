//! Which segments of a path reports may name.

use super::*;
use crate::routing::versions::history::visit::example;

/// The address, the cookie and the second of each request.
type Clients = [(&'static str, &'static str, u32)];
const SEVERAL: &Clients = &[("127.0.0.1", "", 0), ("127.0.0.2", "", 4_000), ("127.0.0.3", "", 9_000)];

fn after(request: &str, clients: &Clients) -> PublicNames {
    let mut names = PublicNames { salt: 1, ..PublicNames::default() };
    for (address, cookie, at) in clients {
        example(&format!("{request}|x-real-ip: {address}|cookie: {cookie}"), "200", *at, |visit| {
            names.learn(visit);
        });
    }
    names
}

/// Returns the name with `?` for each placeholder.
fn shown(names: &PublicNames, pattern: &str) -> String {
    Vec::from_iter(names.conceal(pattern, &[].into()).split(['{', '}']).step_by(2)).join("?")
}

#[test]
fn one_visitor_reveals_only_common_words() {
    for (request, expected) in [
        ("GET /patients/some-name/some-test", "GET /patients/?/?"),
        ("POST /reset/qwhxkzjv/", "POST /reset/?/"),
        ("PUT /qwhxkzjv", "PUT /?"),
        ("GET /files/ann-lee.pdf", "GET /files/?.pdf"),
        ("GET /users/ann.lee/orders", "GET /users/?/orders"),
        ("GET /users/mark/orders", "GET /users/?/orders"),
        ("GET /users/*.lee", "GET /users/?"),
        ("POST /checkout", "POST /checkout"),
        ("POST /api/v2/Orders/*/**", "POST /api/v2/Orders/*/**"),
        ("GET /", "GET /"),
    ] {
        assert_eq!(shown(&after(request, &[SEVERAL[0]; 9]), request), expected);
    }
}

#[test]
fn a_path_is_named_once_three_different_visitors_know_it() {
    for (clients, is_named) in [
        (SEVERAL, true),
        (&[("127.0.0.1", "s=1", 0), ("127.0.0.2", "s=2", 9), ("127.0.0.3", "s=3", 99)], true),
        (&SEVERAL[..2], false),
        (&[("127.0.0.1", "s=1", 0), ("127.0.0.1", "s=2", 0), ("127.0.0.1", "s=3", 0)], false),
        (&[("127.0.0.1", "s=1", 0), ("127.0.0.2", "s=1", 0), ("127.0.0.3", "s=1", 0)], false),
        (&[("127.0.0.1", "s=1", 0), ("127.0.0.2", "s=2", 4_000), ("127.0.0.3", "s=3", 4_000)], false),
        (&[("2001:db8::1", "", 0), ("2001:db8::2", "", 0), ("2001:db8::3", "", 0)], false),
    ] {
        let names = after("GET /kasse/zahlen", clients);
        let expected =
            if is_named { ["POST /kasse/zahlen", "GET /kasse/?"] } else { ["POST /?/?", "GET /?/?"] };
        assert_eq!(
            ["POST /kasse/zahlen", "GET /kasse/ann"].map(|path| shown(&names, path)),
            expected,
            "{clients:?}"
        );
    }
}

#[test]
fn a_link_that_mail_scanners_open_stays_hidden() {
    let request = "GET /password-reset/qwhxkzjv";
    assert_eq!(shown(&after(request, SEVERAL), request), "GET /password-reset/?");
}

#[test]
fn a_grpc_method_is_named_for_one_caller() {
    let request = "POST /acme.Greeter/SayHello";
    let names = after(&format!("{request}|content-type: application/grpc+proto"), &SEVERAL[..1]);
    assert_eq!(shown(&names, request), request);
}

#[test]
fn hidden_paths_stay_apart_and_an_accepted_one_keeps_its_name() {
    let mut names = after("GET /", &[]);
    let [tea, sun] = ["GET /lexikon/tea", "GET /lexikon/sun"].map(|path| names.conceal(path, &[].into()));
    assert_ne!(tea, sun);

    let accepted = [tea.clone(), "GET /lexikon/sun".to_owned()].into();
    assert_eq!(names.conceal("GET /lexikon/sun", &accepted), "GET /lexikon/sun");
    names.publish("/lexikon/tea");
    assert_eq!(names.conceal("GET /lexikon/tea", &accepted), tea);
    assert_eq!(names.conceal("PUT /lexikon/tea", &accepted), "PUT /lexikon/tea");
}
