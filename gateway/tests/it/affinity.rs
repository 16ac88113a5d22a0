//! Session affinity on the wire. `routing::tests::affinity` tests how sessions are distributed.

use http::Response;
use kenger_gateway::config::ListenerKind;
use kenger_testkit::with;
use kenger_types::{Node, Weight};
use serde_json::json;
use tokio::net::TcpSocket;

use crate::rollouts::{begin, nodes, response, roll_out};
use crate::support::program::{Python, finish, printed_address};
use crate::support::service::full;
use crate::support::{Answer, RawClient, Service, TestGateway, node, run};

const SOCKET_IO_APP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/socket_io_app.py");
/// The headers of a static page of Next.js.
const PRERENDERED: &str =
    "Echo-Content-Type: text/html; charset=utf-8\r\nEcho-Cache-Control: s-maxage=31536000\r\n";

async fn set_affinity(rig: &TestGateway, affinity: &str) {
    rig.registry.put_policy(json!({"balance": {"affinity": affinity}}));
    rig.caught_up().await;
}

async fn gateway(nodes: Vec<Node>, affinity: &str) -> TestGateway {
    let rig = TestGateway::start(nodes).await;
    set_affinity(&rig, affinity).await;
    rig
}

async fn services() -> [Service; 3] {
    [Service::named("0").await, Service::named("1").await, Service::named("2").await]
}

fn equal(services: &[Service]) -> Vec<Node> {
    services.iter().map(|service| node(service.address, 1)).collect()
}

async fn send(rig: &TestGateway, path: &str, headers: &str) -> Answer {
    begin(rig, &format!("GET {path}"), headers).await.answer().await
}

/// Returns the header line with which a client would return the affinity cookie.
fn cookie(response: &Answer) -> Option<String> {
    let (_, value) = response.headers.iter().find(|(_, value)| value.starts_with("kenger-node-"))?;
    Some(format!("Cookie: a=b; {}\r\n", value.split(';').next()?))
}

#[test]
fn socket_io_sessions_work_only_with_affinity() {
    run(async {
        let Some(python) = Python::find("socketio, requests", SOCKET_IO_APP).await else { return };
        let mut servers = [(); 2].map(|()| python.start(&["serve"]));
        let mut nodes = Vec::new();
        for server in &mut servers {
            nodes.push(node(printed_address(server).await, 1));
        }
        let working = async |rig: TestGateway, seconds: &str| {
            let output = finish(python.start(&["chat", &rig.address.to_string(), seconds])).await;
            String::from_utf8(output).unwrap().trim().parse::<u32>().unwrap()
        };

        let without = working(TestGateway::start(nodes.clone()).await, "1");
        let with = working(gateway(nodes, "cookie").await, "20");
        let (without, with) = tokio::join!(without, with);
        assert!(with == 20 && without < 20, "{with} with affinity, {without} without");
    });
}

#[test]
fn a_cookie_keeps_its_node_on_all_gateways_while_other_nodes_come_and_go() {
    run(async {
        let services = services().await;
        let all = equal(&services);
        let first = gateway(all[..1].to_vec(), "cookie").await;
        let second = gateway(vec![node(services[1].address, 10_000), all[0].clone()], "cookie").await;
        let cookie = cookie(&first.get("/").await).unwrap();

        first.registry.put(node(services[2].address, 10_000));
        first.caught_up().await;
        for rig in [&first, &second] {
            for _ in 0..5 {
                let response = send(rig, "/", &cookie).await;
                assert_eq!((&*response.text(), response.header("set-cookie")), ("0", None));
            }
        }
    });
}

#[test]
fn a_session_moves_once_when_its_node_drains_or_dies() {
    run(async {
        let [draining, dying, last] = services().await;
        let online = node(draining.address, 1);
        let rig = gateway(vec![online.clone()], "cookie").await;
        let first = cookie(&rig.get("/").await).unwrap();

        rig.registry.put(node(dying.address, 1));
        rig.registry.put(with!(online.clone(), weight = Weight::ZERO, draining_weight = Some(online.weight)));
        rig.caught_up().await;
        let moved = send(&rig, "/", &first).await;
        assert_eq!(moved.text(), "1");

        rig.registry.put(node(last.address, 1));
        rig.caught_up().await;
        dying.kill().await;
        let retried = send(&rig, "/", &cookie(&moved).unwrap()).await;
        assert_eq!(retried.text(), "2");

        rig.registry.put(node(draining.address, 10_000));
        rig.caught_up().await;
        assert_eq!(send(&rig, "/", &cookie(&retried).unwrap()).await.text(), "2");
    });
}

#[test]
fn no_response_with_the_cookie_can_be_stored_by_a_shared_cache() {
    run(async {
        let service = Service::answering(|request| async move {
            let mut response = Response::builder().status(&request.uri().path()[1..]);
            for (name, value) in request.headers() {
                if let Some(name) = name.as_str().strip_prefix("echo-") {
                    response = response.header(name, value);
                }
            }
            response.body(full("")).unwrap()
        })
        .await;
        let rig = gateway(vec![node(service.address, 1)], "cookie").await;

        for (path, headers, has_cookie) in [
            ("/200", "", true),
            ("/302", "Echo-Expires: Fri, 01 Jan 2100 00:00:00 GMT\r\n", true),
            (
                "/200",
                "Echo-Cache-Control: private, max-age=60\r\nEcho-CDN-Cache-Control: max-age=60\r\n",
                true,
            ),
            ("/200", "Echo-Cache-Control: max-age=60\r\nEcho-Set-Cookie: id=1\r\n", true),
            ("/200", PRERENDERED, true),
            ("/200", "Echo-Content-Type: text/html\r\nEcho-CDN-Cache-Control: max-age=60\r\n", true),
            ("/200", "Echo-Cache-Control: max-age=60\r\n", false),
            ("/200", "Echo-Content-Type: image/png\r\n", false),
            ("/304", "", false),
            ("/304", "Accept: text/css,*/*;q=0.1\r\n", false),
            ("/304", "Accept: text/html,*/*;q=0.8\r\nEcho-Cache-Control: s-maxage=31536000\r\n", true),
        ] {
            let response = send(&rig, path, headers).await;
            assert_eq!(cookie(&response).is_some(), has_cookie, "{headers}");
            assert_eq!(
                response.header("cache-control") == Some("private, no-cache"),
                has_cookie,
                "{headers}"
            );
            assert_eq!(response.header("expires").or(response.header("cdn-cache-control")), None);
        }

        let session = cookie(&rig.get("/200").await).unwrap();
        let page = send(&rig, "/200", &format!("{session}{PRERENDERED}")).await;
        assert_eq!((cookie(&page), page.header("cache-control")), (None, Some("s-maxage=31536000")));
    });
}

#[test]
fn a_retry_on_the_stable_version_moves_no_session_but_a_rollback_does() {
    run(async {
        let stable = Service::named("v1").await;
        let canary = Service::answering(|request| async move {
            response(if request.uri().path() == "/broken" { 500 } else { 200 }, "v2")
        })
        .await;
        let rig = gateway(nodes(&stable, &canary), "cookie").await;
        roll_out(&rig, 100, json!({})).await;
        let on_canary = cookie(&rig.get("/").await).unwrap();

        let retried = send(&rig, "/broken", &on_canary).await;
        assert_eq!((&*retried.text(), cookie(&retried)), ("v1", None));

        roll_out(&rig, 0, json!({"state": "rolled_back"})).await;
        let moved = send(&rig, "/", &on_canary).await;
        assert_eq!((&*moved.text(), cookie(&moved).is_some()), ("v1", true));
    });
}

#[test]
fn an_address_gets_the_same_node_from_http_and_tcp_listeners_of_different_gateways() {
    run(async {
        let services = services().await;
        let http = gateway(equal(&services), "address").await;
        let tcp = TestGateway::with(equal(&services), |config| {
            config.listeners[0].kind = ListenerKind::Tcp("demo".parse().unwrap());
        })
        .await;
        set_affinity(&tcp, "address").await;

        for client in 1..=40 {
            let mut names = Vec::new();
            for rig in [&http, &tcp] {
                let socket = TcpSocket::new_v4().unwrap();
                socket.bind(([127, 0, 1, client], 0).into()).unwrap();
                let mut raw = RawClient::over(socket.connect(rig.address).await.unwrap());
                raw.send(format!("GET / HTTP/1.1\r\nHost: a\r\nX-Real-IP: 192.0.2.{}\r\n\r\n", names.len()))
                    .await;
                let response = raw.answer().await;
                assert_eq!(cookie(&response), None);
                names.push(response.text());
            }
            assert_eq!(names[0], names[1]);
        }
        assert!(services.iter().all(|service| service.requests() > 0));
    });
}
