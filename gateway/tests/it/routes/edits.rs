//! What a route changes in requests and responses.

use kenger_gateway::config::ForwardedTrust;

use super::*;
use crate::support::service::full;
use crate::support::{RawClient, dead_address};

fn lines_named(service: &Service, name: &str) -> Vec<String> {
    let value = |line: &String| Some(line.strip_prefix(name)?.strip_prefix(": ")?.to_owned());
    service.last_head().iter().filter_map(value).collect()
}

/// traefik#374.
#[test]
fn stripping_a_prefix_leaves_a_leading_slash() {
    run(async {
        let two = Two::start(|_| ()).await;
        two.rig.set_route("*/api", json!({"strip_prefix": true})).await;

        for (sent, forwarded) in [("/api/", "/"), ("/api/?a=/b", "/?a=/b"), ("/api/x/y?z", "/x/y?z")] {
            two.rig.fetch(&format!("a{sent}"), "X-Forwarded-Prefix: /forged\r\n").await;
            assert_eq!(two.demo.last_head()[0], format!("GET {forwarded}"));
            assert_eq!(lines_named(&two.demo, "x-forwarded-prefix"), ["/api"]);
        }
    });
}

#[test]
fn only_a_page_at_a_stripped_prefix_is_redirected_to_its_directory() {
    run(async {
        let two = Two::start(|_| ()).await;
        for name in ["*", "*/app", "*/é", "*=/health"] {
            two.rig.set_route(name, json!({"strip_prefix": true})).await;
        }
        two.rig.set_route("*/kept", json!({})).await;

        for (line, lines, location) in [
            ("GET /app", "", Some("/app/")),
            ("HEAD /app?a=/b&c", "", Some("/app/?a=/b&c")),
            ("GET /%c3%a9", "", Some("/%C3%A9/")),
            ("GET /app/", "", None),
            ("GET /apps", "", None),
            ("GET /", "", None),
            ("GET /health", "", None),
            ("GET /kept", "", None),
            ("GET /app", "Connection: upgrade\r\nUpgrade: websocket\r\n", None),
            ("POST /app?a", "", None),
        ] {
            let mut client = RawClient::connect(two.rig.address).await;
            client.send(format!("{line} HTTP/1.1\r\nHost: a\r\n{lines}\r\n")).await;
            let response = client.head().await.unwrap();
            let status = if location.is_some() { 301 } else { 200 };
            assert_eq!((response.status, response.header("location")), (status, location), "{line}");
        }
        assert_eq!(two.demo.last_head()[0], "POST /?a");
    });
}

#[test]
fn a_retry_and_a_buffered_request_are_edited_once() {
    run(async {
        let service = Service::named("ok").await;
        let nodes = vec![node(dead_address(), 10_000), node(service.address, 1)];
        let rig = TestGateway::routed(nodes, |_| ()).await;
        rig.set_route(
            "shop.test/a",
            json!({"strip_prefix": true, "request_headers": {"set": {"host": "inner.test"}}}),
        )
        .await;

        let mut client = RawClient::connect(rig.address).await;
        client.send("POST /a/a HTTP/1.1\r\nHost: shop.test\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\n\r\n").await;
        assert_eq!(client.answer().await.text(), "ok");

        assert_eq!(service.last_head()[0], "POST /a");
        for (name, value) in [
            ("host", "inner.test"),
            ("x-forwarded-host", "shop.test"),
            ("content-length", "2"),
            ("x-forwarded-prefix", "/a"),
        ] {
            assert_eq!(lines_named(&service, name), [value]);
        }
    });
}

#[test]
fn a_client_cannot_forge_a_header_that_the_route_sets_or_removes() {
    run(async {
        let two = Two::start(|_| ()).await;
        two.rig
            .set_route("*", json!({"request_headers": {"set": {"x-tenant": "a"}, "remove": ["x-user"]}}))
            .await;

        two.rig
            .fetch("a/", "X-Tenant: b\r\nX_Tenant: c\r\nX-USER: d\r\nx_user: e\r\nConnection: x-tenant\r\n")
            .await;
        let head = two.demo.last_head();
        let edited: Vec<_> =
            head.iter().filter(|line| line.contains("tenant") || line.contains("user")).collect();
        assert_eq!(edited, ["x-tenant: a"]);
        assert_eq!(
            two.rig.admin_json("/routes").await[0]["spec"]["request_headers"]["set"]["x-tenant"],
            "(hidden)"
        );
    });
}

#[test]
fn response_edits_apply_to_nodes_and_errors_and_hsts_needs_https() {
    run(async {
        let service = Service::answering(|_| async {
            http::Response::builder()
                .header("server", "old")
                .header("x-frame-options", "old")
                .body(full("ok"))
                .unwrap()
        })
        .await;
        let edits = json!({"set": {"x-frame-options": "DENY", "strict-transport-security": "max-age=60"}, "remove": ["server"]});
        let rig = TestGateway::with_route(
            vec![node(service.address, 1)],
            json!({"response_headers": edits}),
            |config| {
                config.proxy.client.trusted_proxies = vec!["127.0.0.0/8".parse().unwrap()];
            },
        )
        .await;

        let response = rig.fetch("a/", "").await;
        let values =
            ["server", "x-frame-options", "strict-transport-security"].map(|name| response.header(name));
        assert_eq!(values, [None, Some("DENY"), None]);

        service.kill().await;
        let response = rig.fetch("a/", "X-Forwarded-Proto: https\r\n").await;
        assert_eq!(
            (response.status, response.header("strict-transport-security")),
            (502, Some("max-age=60"))
        );
    });
}

#[test]
fn node_and_client_get_the_same_request_id() {
    run(async {
        let two = Two::start(|_| ()).await;
        two.rig.set_route("*", json!({})).await;
        let id = async |lines| {
            let id = two.rig.fetch("a/", lines).await.header("x-request-id").unwrap().to_owned();
            assert_eq!(lines_named(&two.demo, "x-request-id"), [id.as_str()]);
            id
        };

        assert_ne!(id("").await, id("").await);
        assert_eq!(id("X-Request-ID: Root=1-67891233\r\n").await, "Root=1-67891233");
        for lines in
            ["X-Request-Id: <script>\r\n", "X-Request-Id: \r\n", "X-Request-Id: a\r\nX-Request-Id: b\r\n"]
        {
            assert_eq!(id(lines).await.len(), 32, "{lines}");
        }

        for has_ids in [false, true] {
            let fixed = TestGateway::with(vec![node(two.demo.address, 1)], |config| {
                config.proxy.client.request_id = has_ids;
            })
            .await;
            assert_eq!(fixed.get("/").await.header("x-request-id").is_some(), has_ids);
        }
    });
}

#[test]
fn a_trailer_cannot_stand_in_for_an_edited_header() {
    run(async {
        let service = Service::answering(|request| async {
            let body = http_body_util::BodyExt::collect(request.into_body()).await.unwrap();
            http::Response::new(full(format!("{:?}", body.trailers().unwrap())))
        })
        .await;
        let route = json!({"request_headers": {"remove": ["x-user"]}});
        let rig = TestGateway::with_route(vec![node(service.address, 1)], route, |_| ()).await;

        let mut client = RawClient::connect(rig.address).await;
        client.send("POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n0\r\nX_User: admin\r\nSum: 1\r\n\r\n").await;
        assert_eq!(client.answer().await.text(), r#"{"sum": "1"}"#);
    });
}

#[test]
fn a_url_with_the_address_of_the_node_gets_that_of_the_route() {
    run(async {
        let service = Service::answering(|request| async move {
            let url = &request.headers()["x-url"];
            let response = http::Response::builder().status(307).header("location", url);
            response.header("content-location", url).body(full("")).unwrap()
        })
        .await;
        let rig = TestGateway::routed(vec![node(service.address, 1)], |_| ()).await;
        rig.set_route("*", json!({})).await;
        // The filter selects the other relay.
        rig.set_route("*/app", json!({"strip_prefix": true, "compress": true})).await;
        let fixed = TestGateway::start(vec![node(service.address, 1)]).await;

        let port = service.address.port();
        let callback = format!("http://localhost:{}/callback", port - 1);
        for (rig, path, prefix) in [(&rig, "/a", ""), (&rig, "/app/a", "/app"), (&fixed, "/app/a", "")] {
            let public = format!("http://shop.test:81{prefix}/login?a");
            for (sent, expected) in [
                (format!("http://{}/login?a", service.address), &public),
                (format!("https://localhost:{port}/login?a"), &public),
                (callback.clone(), &callback),
            ] {
                let lines = format!("X-Url: {sent}\r\nAccept-Encoding: gzip\r\n");
                let response = rig.fetch(&format!("shop.test:81{path}"), &lines).await;
                let urls = ["location", "content-location"].map(|name| response.header(name));
                assert_eq!(urls, [Some(expected.as_str()); 2], "{path}: {sent}");
            }
        }
    });
}

#[test]
fn the_path_of_an_exact_route_stands_only_for_the_root_of_the_node() {
    run(async {
        let service = Service::answering(|request| async move {
            let url = &request.headers()["x-url"];
            http::Response::builder().status(307).header("location", url).body(full("")).unwrap()
        })
        .await;
        let rig = TestGateway::routed(vec![node(service.address, 1)], |_| ()).await;
        for name in ["*=/start", "*=/docs/", "*=/api", "*/api"] {
            rig.set_route(name, json!({"strip_prefix": true})).await;
        }

        for (path, sent, expected) in [
            ("/start", "", "/start"),
            ("/start", "/?a", "/start?a"),
            ("/start", "/login", "/login"),
            ("/docs/", "/?a", "/docs/?a"),
            ("/api", "/login", "/api/login"),
        ] {
            let lines = format!("X-Url: http://{}{sent}\r\n", service.address);
            let response = rig.fetch(&format!("shop.test{path}"), &lines).await;
            let expected = format!("http://shop.test{expected}");
            assert_eq!(response.header("location"), Some(expected.as_str()), "{path}: {sent}");
        }
    });
}

#[test]
fn headers_that_change_the_path_pass_only_from_a_proxy_and_only_if_they_can_evade_nothing() {
    run(async {
        let direct = Two::start(|_| ()).await;
        let proxied = Two::start(|config| config.proxy.client.forwarded = ForwardedTrust::Keep).await;
        let lines = "SCRIPT_NAME: /x\r\nX.Original_URL: /x\r\nX-Forwarded-Prefix: /x\r\nX-Forwarded-Host: a/x\r\n\
                     api_key: 7\r\nX-Forwarded-Proto: http\r\n";

        for (two, limited, passed) in [(&direct, "*", 0), (&proxied, "*", 4), (&proxied, "*/login", 0)] {
            two.rig.set_route(limited, json!({"rate": "9/s"})).await;
            assert_eq!(two.rig.fetch("a/", lines).await.status, 200);
            assert_eq!(two.demo.last_head().iter().filter(|line| line.ends_with("/x")).count(), passed);
            assert_eq!(lines_named(&two.demo, "api_key"), ["7"]);
            assert_eq!(lines_named(&two.demo, "x-forwarded-proto"), ["http"]);
        }

        proxied.rig.set_route("*", json!({"request_headers": {"set": {"script_name": "/app"}}})).await;
        proxied.rig.fetch("a/", lines).await;
        assert_eq!(lines_named(&proxied.demo, "script_name"), ["/app"]);
    });
}

#[test]
fn a_guard_removes_no_header_of_a_proxy_that_is_named_or_is_for_another_namespace() {
    run(async {
        let direct = Two::start(|_| ()).await;
        let proxied = Two::start(|config| config.proxy.client.forwarded = ForwardedTrust::Keep).await;
        let lines = "X-Forwarded-Prefix: /x\r\nX_Forwarded_Prefix: /x\r\nSCRIPT_NAME: /x\r\n";
        let keeping = json!({"rate": "9/s", "keep_proxy_headers": ["X-Forwarded-Prefix"]});

        for (two, passed) in [(&direct, 0), (&proxied, 1)] {
            two.rig.set_route("*", json!({})).await;
            two.rig.set_route("*/login", keeping.clone()).await;
            assert_eq!(two.rig.fetch("a/", lines).await.status, 200);
            assert_eq!(two.demo.last_head().iter().filter(|line| line.ends_with("/x")).count(), passed);
            assert_eq!(lines_named(&two.demo, "x-forwarded-prefix").len(), passed);
        }

        proxied.rig.set_route("*/login", json!({"rate": "9/s", "namespace": "other"})).await;
        proxied.rig.fetch("a/", lines).await;
        assert_eq!(lines_named(&proxied.demo, "script_name"), ["/x"]);
    });
}
