//! NTLM, Negotiate and similar logins, which authenticate a connection instead of a request.

use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use http::{HeaderMap, Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use kenger_gateway::Config;
use kenger_testkit::with;
use serde_json::json;

use crate::rollouts::{nodes, roll_out};
use crate::support::service::full;
use crate::support::{Answer, RawClient, Service, TestGateway, eventually, node, run, with_both_relays};

/// The state of one connection of a node. `SCHEME hello` begins a login, and `SCHEME USER` must be the next request.
#[derive(Default)]
pub(crate) enum Login {
    #[default]
    Anonymous,
    Challenged,
    User(String),
}

impl Login {
    /// Responds with 401, or names the user in `x-user`.
    pub(crate) fn respond(&mut self, headers: &HeaderMap) -> Response<()> {
        let credentials = headers.get("authorization").or(headers.get("proxy-authorization"));
        let token = credentials.and_then(|value| value.to_str().unwrap().split_whitespace().nth(1));
        *self = match (std::mem::take(self), token) {
            (_, Some("hello")) => Login::Challenged,
            (Login::Challenged, Some(user)) => Login::User(user.to_owned()),
            (user @ Login::User(_), None) => user,
            _ => Login::Anonymous,
        };

        let response = match self {
            Login::User(user) => Response::builder().header("x-user", &**user),
            _ => Response::builder().status(401),
        };
        response.body(()).unwrap()
    }
}

/// Returns an HTTP/1 node, and the number of its open connections. It responds to `PUT` before it has read the body.
pub(crate) async fn login_service() -> (Service, Arc<AtomicUsize>) {
    let open = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&open);
    let service = Service::raw(move |tcp| {
        let open = Arc::clone(&counted);
        async move {
            open.fetch_add(1, Ordering::SeqCst);
            let login = Mutex::new(Login::default());
            let service = hyper::service::service_fn(|request: Request<Incoming>| {
                let response = login.lock().unwrap().respond(request.headers());
                async move {
                    if request.method() == "PUT" {
                        tokio::spawn(request.into_body().collect());
                    } else {
                        request.into_body().collect().await.unwrap();
                    }
                    Ok::<_, Infallible>(response.map(|()| full("page")))
                }
            });
            let _ =
                hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(tcp), service).await;
            open.fetch_sub(1, Ordering::SeqCst);
        }
    });
    (service.await, open)
}

/// With one worker, all clients share one pool.
pub(crate) async fn gateway(services: &[&Service], change: impl FnOnce(&mut Config)) -> TestGateway {
    let nodes = services.iter().map(|service| node(service.address, 1)).collect();
    TestGateway::with(nodes, |config| {
        config.workers = 1;
        change(config);
    })
    .await
}

async fn get(client: &mut RawClient, lines: &str) -> Answer {
    client.send(format!("GET / HTTP/1.1\r\nHost: a\r\n{lines}\r\n")).await;
    client.answer().await
}

async fn log_in(client: &mut RawClient, prefix: &str, user: &str) {
    assert_eq!(get(client, &format!("{prefix} hello\r\n")).await.status, 401);
    assert_eq!(get(client, &format!("{prefix} {user}\r\n")).await.header("x-user"), Some(user), "{prefix}");
}

pub(crate) async fn assert_others_are_anonymous(rig: &TestGateway) {
    for _ in 0..10 {
        assert_eq!(rig.get("/").await.status, 401);
    }
}

#[test]
fn a_login_never_reaches_another_client() {
    with_both_relays(async || {
        let (service, open) = login_service().await;
        let rig = gateway(&[&service], |_| ()).await;
        for prefix in [
            "Authorization: NTLM",
            "authorization:\tnegotiate",
            "AUTHORIZATION: KERBEROS",
            "Authorization: CredSSP",
            "Authorization: Nego2",
        ] {
            let mut alice = RawClient::connect(rig.address).await;
            log_in(&mut alice, prefix, "alice").await;
            assert_others_are_anonymous(&rig).await;
            assert_eq!(get(&mut alice, "").await.header("x-user"), Some("alice"));

            drop(alice);
            eventually("only the shared connection is open", async || open.load(Ordering::SeqCst) == 1).await;
            assert_others_are_anonymous(&rig).await;
        }
    });
}

#[test]
fn interleaved_logins_stay_on_their_node_and_connection() {
    with_both_relays(async || {
        let services = [login_service().await.0, login_service().await.0, login_service().await.0];
        let rig = gateway(&services.each_ref(), |config| config.proxy.upstream.idle_per_node_max = 0).await;
        let mut clients = Vec::new();
        for _ in 0..10 {
            let mut client = RawClient::connect(rig.address).await;
            assert_eq!(get(&mut client, "Authorization: NTLM hello\r\n").await.status, 401);
            clients.push(client);
        }

        for step in 0..5 {
            for (user, client) in clients.iter_mut().enumerate() {
                let lines = if step == 0 { format!("Authorization: NTLM {user}\r\n") } else { String::new() };
                assert_eq!(get(client, &lines).await.header("x-user"), Some(&*user.to_string()));
            }
        }
    });
}

/// After each of these, a shared connection would be closed as a precaution.
#[test]
fn a_login_survives_head_large_bodies_and_pauses() {
    with_both_relays(async || {
        let (service, _) = login_service().await;
        let rig = gateway(&[&service], |_| ()).await;
        for (method, bytes, pause_ms) in [("HEAD", 0, 0), ("POST", 100_000, 0), ("POST", 1, 1_100)] {
            let mut client = RawClient::connect(rig.address).await;
            for (token, status, pause_ms) in [("hello", 401, pause_ms), ("alice", 200, 0)] {
                let lines = format!("Host: a\r\nAuthorization: NTLM {token}\r\nContent-Length: {bytes}");
                client.send(format!("{method} / HTTP/1.1\r\n{lines}\r\n\r\n{}", "x".repeat(bytes))).await;
                let answer = if method == "HEAD" { client.head().await } else { client.try_answer().await };
                assert_eq!(answer.unwrap().status, status, "{method} with {bytes} bytes");
                tokio::time::sleep(std::time::Duration::from_millis(pause_ms)).await;
            }
        }
    });
}

#[test]
fn a_login_survives_a_response_before_the_end_of_the_body() {
    run(async {
        let (service, _) = login_service().await;
        let half = "x".repeat(500_000);
        for is_buffered in [false, true] {
            let rig = gateway(&[&service], |config| config.proxy.buffer.on_listen = is_buffered).await;
            let mut client = RawClient::connect(rig.address).await;
            for (token, status) in [("hello", 401), ("alice", 200)] {
                let lines = format!("Host: a\r\nAuthorization: NTLM {token}\r\nContent-Length: 1000000");
                client.send(format!("PUT / HTTP/1.1\r\n{lines}\r\n\r\n{half}")).await;
                if is_buffered {
                    client.send(&half).await;
                }
                assert_eq!(client.answer().await.status, status, "buffered: {is_buffered}");
                if !is_buffered {
                    client.send(&half).await;
                }
            }

            assert_eq!(get(&mut client, "").await.header("x-user"), Some("alice"));
            assert_others_are_anonymous(&rig).await;
        }
    });
}

#[test]
fn a_client_logs_in_again_when_its_node_drains_or_dies() {
    run(async {
        let (first, _) = login_service().await;
        let (second, _) = login_service().await;
        let (third, _) = login_service().await;
        let rig = gateway(&[&first], |_| ()).await;
        let mut alice = RawClient::connect(rig.address).await;
        log_in(&mut alice, "Authorization: NTLM", "alice").await;

        rig.registry.put(node(second.address, 1));
        rig.registry
            .put(with!(node(first.address, 0), draining_weight = Some(node(first.address, 1).weight)));
        rig.caught_up().await;
        assert_eq!(get(&mut alice, "").await.status, 401);
        log_in(&mut alice, "Authorization: NTLM", "alice").await;

        // The login is retried on another node.
        rig.registry.put(node(third.address, 1));
        rig.caught_up().await;
        second.kill().await;
        log_in(&mut alice, "Authorization: NTLM", "alice").await;
        assert_others_are_anonymous(&rig).await;
    });
}

#[test]
fn a_login_keeps_its_version_until_that_loses_its_share() {
    run(async {
        let (stable, _) = login_service().await;
        let (canary, _) = login_service().await;
        let rig = TestGateway::start(nodes(&stable, &canary)).await;
        roll_out(&rig, 50, json!({})).await;
        let mut client = loop {
            let mut client = RawClient::connect(rig.address).await;
            log_in(&mut client, "Authorization: NTLM", "alice").await;
            if canary.connections() > 0 {
                break client;
            }
        };
        for _ in 0..20 {
            assert_eq!(get(&mut client, "").await.header("x-user"), Some("alice"));
        }

        roll_out(&rig, 0, json!({})).await;
        assert_eq!(get(&mut client, "").await.status, 401);
    });
}

#[test]
fn a_login_that_a_route_adds_is_private_too() {
    run(async {
        let (service, _) = login_service().await;
        let rig =
            TestGateway::with_route(vec![node(service.address, 1)], json!({}), |config| config.workers = 1)
                .await;
        let mut client = RawClient::connect(rig.address).await;
        for (token, status) in [("hello", 401), ("robot", 200)] {
            let headers = json!({"set": {"authorization": format!("Negotiate {token}")}});
            rig.set_route("a", json!({"request_headers": headers})).await;
            assert_eq!(get(&mut client, "").await.status, status);
        }
        assert_others_are_anonymous(&rig).await;
    });
}

#[test]
fn clients_that_share_the_connection_of_a_trusted_proxy_share_no_login() {
    run(async {
        let (service, _) = login_service().await;
        let rig = gateway(&[&service], |config| {
            config.proxy.client.trusted_proxies = vec!["127.0.0.1/32".parse().unwrap()];
        })
        .await;
        let [alice, bob] = ["X-Forwarded-For: 127.0.0.11\r\n", "X-Forwarded-For: 127.0.0.12\r\n"];
        let mut proxy = RawClient::connect(rig.address).await;

        log_in(&mut proxy, &format!("{alice}Authorization: NTLM"), "alice").await;
        assert_eq!(get(&mut proxy, bob).await.status, 401);
        assert_eq!(get(&mut proxy, alice).await.header("x-user"), Some("alice"));

        log_in(&mut proxy, &format!("{bob}Authorization: NTLM"), "bob").await;
        assert_eq!(get(&mut proxy, alice).await.status, 401);
    });
}

#[test]
fn other_credentials_share_connections() {
    run(async {
        let (service, _) = login_service().await;
        let rig = gateway(&[&service], |_| ()).await;
        // Clients' `Proxy-Authorization` never reaches a node.
        for line in [
            "Authorization: Basic NTLM",
            "Authorization: Bearer negotiate",
            "X-Authorization: NTLM hello",
            "Proxy-Authorization: NTLM hello",
            "Proxy-Authorization: NTLM alice",
        ] {
            assert_eq!(rig.fetch("a/", &format!("{line}\r\n")).await.status, 401);
        }
        assert_eq!(service.connections(), 1);
    });
}
