//! Nodes that fail or restart under load, without deregistering.

use std::net::SocketAddr;
use std::time::Duration;

use kenger_gateway::{Config, Gateway};

use crate::support::{Load, Service, TestGateway, cache_file, config, eventually, get, node, run};

const CLIENTS: usize = 8;

#[test]
fn no_request_fails_when_one_of_two_nodes_dies() {
    run(async {
        let (one, two) = (Service::named("one").await, Service::named("two").await);
        let rig = TestGateway::start(vec![node(one.address, 100), node(two.address, 100)]).await;
        let load = Load::start(rig.address, CLIENTS);
        load.more(500).await;
        one.kill().await;
        load.more(3_000).await;
        let answers = load.end().await;
        assert!(answers.failed().is_empty(), "{answers:?}");
        assert!(answers.of("one") > 100 && answers.of("two") > 3_000, "{answers:?}");
        let retries = rig.metric("retries_total", "").await;
        assert!(retries <= 4.0 * CLIENTS as f64, "{retries} retries: the dead node still gets requests");
    });
}

#[test]
fn no_request_fails_when_services_restart_without_deregistering() {
    run(async {
        let mut services = vec![Service::named("one").await, Service::named("two").await];
        let rig =
            TestGateway::start(services.iter().map(|service| node(service.address, 100)).collect()).await;
        let load = Load::start(rig.address, CLIENTS);
        for _ in 0..6 {
            load.more(100).await;
            let address = services.remove(0).kill().await;
            load.more(100).await;
            let restarted = Service::named_at("again", address).await;
            eventually("it serves again", async || restarted.requests() > 0).await;
            services.push(restarted);
        }
        let answers = load.end().await;
        assert!(answers.failed().is_empty(), "{answers:?}");
    });
}

/// Returns an address that ignores attempts to connect, like a machine without power. The accept queue is
/// full until the sockets are dropped.
pub(crate) fn unresponsive_address() -> (SocketAddr, Vec<socket2::Socket>) {
    let socket = || socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    let listener = socket();
    listener.bind(&"127.0.0.1:0".parse::<SocketAddr>().unwrap().into()).unwrap();
    listener.listen(0).unwrap();
    let address = listener.local_addr().unwrap().as_socket().unwrap();
    let mut kept = vec![listener];
    for _ in 0..4 {
        let waiting = socket();
        waiting.set_nonblocking(true).unwrap();
        let _ = waiting.connect(&address.into());
        kept.push(waiting);
    }
    (address, kept)
}

#[test]
fn a_machine_that_fails_delays_only_the_first_requests() {
    run(async {
        let (gone, _kept) = unresponsive_address();
        let service = Service::named("service").await;
        let rig = TestGateway::start(vec![node(gone, 100), node(service.address, 100)]).await;
        let load = Load::start(rig.address, CLIENTS);
        load.more(3_000).await;
        let answers = load.end().await;
        assert!(answers.failed().is_empty(), "{answers:?}");
        assert!(answers.slowest < Duration::from_secs(4), "{answers:?}");
        let retries = rig.metric("retries_total", "reason=\"connect\"").await;
        assert!(retries <= 3.0 * CLIENTS as f64, "{retries} requests had to wait");
    });
}

#[test]
fn a_single_node_serves_again_once_it_has_restarted_and_registered() {
    run(async {
        let service = Service::named("one").await;
        let rig = TestGateway::start(vec![node(service.address, 100)]).await;
        assert_eq!(rig.get("/").await.text(), "one");
        let address = service.kill().await;
        for _ in 0..50 {
            assert_eq!(rig.get("/").await.error_code(), Some("connect_failed"));
        }
        let _back = Service::named_at("back", address).await;
        eventually("it serves", async || rig.get("/").await.text() == "back").await;
    });
}

#[test]
fn a_restarted_gateway_remembers_that_another_service_has_a_nodes_address() {
    run(async {
        let service = Service::named("one").await;
        let (_directory, path) = cache_file();
        let nodes = vec![node(service.address, 100)];
        let mut rig = TestGateway::with(nodes, |config| config.cache_file = Some(path.clone())).await;
        assert_eq!(rig.get("/").await.text(), "one");

        rig.registry.hear_rivals();
        let address = service.kill().await;
        eventually("the end is seen", async || rig.get("/").await.text().contains("has ended")).await;
        let stranger = Service::named_at("stranger", address).await;

        rig.gateway.shutdown().await;
        let config = Config { cache_file: Some(path), ..config(rig.registry.address()) };
        rig.registry.kill().await;
        rig.gateway = Gateway::start(config).await.unwrap();
        let listener = rig.gateway.listeners()[0];
        assert_eq!((get(listener, "/").await.error_code(), stranger.requests()), (Some("connect_failed"), 0));
    });
}
