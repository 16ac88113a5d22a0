//! Which route a request gets, and what precedes it.

use kenger_gateway::config::{ListenerConfig, ListenerKind};

use super::*;
use crate::support::tls::TestCa;
use crate::support::{RawClient, eventually};

fn with_https(config: &mut kenger_gateway::Config) {
    config.listeners.push(ListenerConfig::new(config.admin, ListenerKind::Https));
}

async fn add_certificate(rig: &TestGateway, hosts: &[&str], is_default: bool) {
    rig.registry.put_certificate(hosts[0], &TestCa::new().issue(hosts), |it| it.default = is_default);
    eventually("the gateway has the key", async || {
        rig.registry.report_with_diagnostics().await.diagnostics.ingress.unwrap().keys_missing == 0
    })
    .await;
}

#[test]
fn the_best_host_and_then_the_longest_path_select_the_namespace() {
    run(async {
        let two = Two::start(|_| ()).await;
        let rig = &two.rig;
        assert_eq!(rig.fetch("shop.test/", "").await.error_code(), Some("no_route"));

        rig.set_route("shop.test/", json!({})).await;
        rig.set_route("shop.test/api", json!({"namespace": "other"})).await;
        rig.set_route("*.test/", json!({"namespace": "other"})).await;
        rig.set_route("api.test/v1", json!({})).await;
        rig.set_route("gone.test/", json!({"namespace": "missing"})).await;

        for (url, expected) in [
            ("shop.test/", "demo"),
            ("SHOP.test.:8080/apix", "demo"),
            ("shop.test/api", "other"),
            ("shop.test/api/cart?to=/", "other"),
            ("shop.test/API", "demo"),
            ("a.b.test/", "other"),
            ("api.test/", "no_route"),
            ("shop.example/", "no_route"),
            ("gone.test/", "no_such_namespace"),
        ] {
            let response = rig.fetch(url, "").await;
            assert_eq!(response.error_code().unwrap_or(&response.text()), expected, "{url}");
        }
        assert_eq!(rig.metric("routes", "").await, 5.0);
        assert_eq!(rig.admin_json("/routes?ns=other").await[0]["routable_nodes"], 1);
    });
}

#[test]
fn a_gateway_serves_only_its_group_and_checks_only_routed_namespaces() {
    run(async {
        let two = Two::start(|config| {
            config.group = "internal".parse().unwrap();
            config.health.is_on = true;
        })
        .await;
        let key = kenger_types::route::RouteKey::parse_with("*", Some(&"internal".parse().unwrap()), false)
            .unwrap();
        two.rig.set_route("shop.test/", json!({"namespace": "other"})).await;
        two.rig.set_route(&key.to_string(), json!({})).await;

        assert_eq!(two.rig.fetch("shop.test/", "").await.text(), "demo");
        crate::support::eventually("the routed node is checked", async || two.demo.checks() > 0).await;
        assert_eq!(two.other.checks(), 0);
    });
}

/// traefik#12395, #11746, GHSA-fvhj-4qfh-q2hm.
#[test]
fn a_path_is_forwarded_as_it_was_matched_or_rejected() {
    run(async {
        let two = Two::start(|_| ()).await;
        two.rig.set_route("*/api", json!({})).await;
        two.rig.set_route("*/", json!({"namespace": "other"})).await;

        for (sent, forwarded) in [
            ("/api/a%2Fb", "/api/a%2Fb"),
            ("/api/a//b;c?/../", "/api/a//b;c?/../"),
            ("/api/#/../x", "/api/"),
            ("/api/./report.txt", "/api/./report.txt"),
        ] {
            assert_eq!(two.rig.fetch(&format!("a{sent}"), "").await.text(), "demo", "{sent}");
            assert_eq!(two.demo.last_head()[0], format!("GET {forwarded}"));
        }
        for sent in ["/api/%2e%2e/x", "/x/../api", "//api", "/%61pi", "/api%2Fx", "/api;x/y"] {
            assert_eq!(two.rig.fetch(&format!("a{sent}"), "").await.status, 400, "{sent}");
        }
        assert_eq!(two.other.requests(), 0);
    });
}

#[test]
fn a_path_may_be_read_as_another_route_of_the_same_namespace_and_protection() {
    run(async {
        let two = Two::start(|_| ()).await;
        two.rig.set_route("*/", json!({})).await;

        for (options, status) in [(json!({"compress": true}), 200), (json!({"body_max": "1k"}), 400)] {
            two.rig.set_route("*/login", options).await;
            for sent in ["/login;jsessionid=AB12", "//login/x", "/a/../login"] {
                assert_eq!(two.rig.fetch(&format!("a{sent}"), "").await.status, status, "{sent}");
            }
            assert_eq!((two.demo.requests(), &*two.demo.last_head()[0]), (3, "GET /a/../login"));
        }
    });
}

#[test]
fn a_request_without_a_route_keeps_its_connection() {
    run(async {
        let two = Two::start(|_| ()).await;
        two.rig.set_route("shop.test/", json!({})).await;

        let mut client = RawClient::connect(two.rig.address).await;
        client.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\n\r\nabcGET / HTTP/1.1\r\nHost: shop.test\r\n\r\n").await;
        assert_eq!(client.answer().await.status, 404);
        assert_eq!(client.answer().await.text(), "demo");
    });
}

#[test]
fn a_redirect_keeps_path_and_query() {
    run(async {
        let rig = TestGateway::routed(Vec::new(), |_| ()).await;
        rig.set_route("www.test/", json!({"redirect": "https://shop.test"})).await;
        rig.set_route("shop.test/old", json!({"redirect": "/new", "status": 302, "strip_prefix": true}))
            .await;

        for (url, status, location) in
            [("www.test/a?b=c", 308, "https://shop.test/a?b=c"), ("shop.test/old/a?b", 302, "/new/a?b")]
        {
            let response = rig.fetch(url, "").await;
            assert_eq!((response.status, response.header("location")), (status, Some(location)));
        }
    });
}

#[test]
fn plain_http_is_redirected_to_the_https_listener() {
    run(async {
        let two = Two::start(|config| {
            with_https(config);
            config.proxy.client.trusted_proxies = vec!["127.0.0.0/8".parse().unwrap()];
        })
        .await;
        let rig = &two.rig;
        rig.set_route("*/", json!({})).await;
        rig.set_route("*/plain", json!({"allow_http": true})).await;

        let own_port = format!("https://shop.test:{}/a?b", rig.gateway.listeners()[1].port());
        for (url, location) in [
            ("shop.test:8080/a?b", own_port.as_str()),
            ("shop.test/a?b", "https://shop.test/a?b"),
            ("shop.test:80/a?b", "https://shop.test/a?b"),
        ] {
            let response = rig.fetch(url, "").await;
            assert_eq!((response.status, response.header("location")), (308, Some(location)));
        }
        assert_eq!(rig.fetch("shop.test/plain", "").await.text(), "demo");
        assert_eq!(rig.fetch("shop.test/", "X-Forwarded-Proto: https\r\n").await.text(), "demo");
    });
}

#[test]
fn plain_http_is_neither_redirected_nor_forwarded_while_the_host_has_no_certificate() {
    run(async {
        let two = Two::start(with_https).await;
        let rig = &two.rig;
        rig.set_route("*/", json!({})).await;
        rig.set_route("*/plain", json!({"allow_http": true})).await;
        rig.set_route("www.test/", json!({"redirect": "https://shop.test"})).await;
        add_certificate(rig, &["shop.test", "*.shop.test"], false).await;

        for url in ["new.test/", "a.b.shop.test/", "127.0.0.1/", "[::1]:8080/"] {
            let response = rig.fetch(url, "").await;
            assert_eq!((response.status, response.error_code()), (503, Some("no_certificate")), "{url}");
        }
        for url in ["shop.test/", "Shop.Test.:8080/", "a.shop.test/"] {
            assert_eq!(rig.fetch(url, "").await.status, 308, "{url}");
        }
        assert_eq!(rig.fetch("new.test/plain", "").await.text(), "demo");
        assert_eq!(rig.fetch("new.test/.well-known/acme-challenge/own", "").await.text(), "demo");
        assert_eq!(rig.fetch("www.test/a", "").await.header("location"), Some("https://shop.test/a"));

        add_certificate(rig, &["fallback.test"], true).await;
        for url in ["new.test/", "127.0.0.1/"] {
            assert_eq!(rig.fetch(url, "").await.status, 308, "{url}");
        }
    });
}

/// traefik#7825, #10861.
#[test]
fn challenges_precede_redirects_and_those_of_nodes_pass() {
    run(async {
        let two = Two::start(with_https).await;
        let rig = &two.rig;
        rig.registry.put_resource(
            "acme-challenge",
            "www.test",
            json!({"host": "www.test", "token": "t", "response": "t.key"}),
        );
        rig.set_route("www.test/", json!({"redirect": "https://shop.test"})).await;
        rig.set_route("shop.test/", json!({})).await;
        add_certificate(rig, &["shop.test", "www.test"], false).await;

        assert_eq!(rig.fetch("www.test/.well-known/acme-challenge/t", "").await.text(), "t.key");
        assert_eq!(rig.fetch("shop.test/.well-known/acme-challenge/own", "").await.text(), "demo");
        for escape in ["../../x", "%2e%2e/%2e%2e/x"] {
            assert_eq!(
                rig.fetch(&format!("shop.test/.well-known/acme-challenge/{escape}"), "").await.status,
                308
            );
        }
        assert_eq!(
            rig.fetch("shop.test/", "X-Forwarded-Proto: https\r\n").await.status,
            308,
            "the peer is not trusted"
        );

        rig.registry.delete_resource("acme-challenge", "www.test");
        rig.registry.report().await;
        assert_eq!(rig.fetch("www.test/.well-known/acme-challenge/t", "").await.status, 308);
    });
}
