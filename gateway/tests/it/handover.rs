//! A new gateway takes over the sockets of the running one. In these tests, both run in the same process.

use std::time::Duration;

use kenger_gateway::{Config, Gateway, Outcome, RunError};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::support::{
    Load, RawClient, Registry, Service, cache_file, config, dead_address, eventually, get, node, run,
};

/// Starts a gateway that runs until it is replaced. Returns its task and the settings for its successor.
async fn start(mut config: Config) -> (JoinHandle<Result<Outcome, RunError>>, Config) {
    let gateway = Gateway::start(config.clone()).await.unwrap();
    let admin = gateway.admin();
    config.listeners[0].address = gateway.listeners()[0];
    config.admin = admin;
    let running = tokio::spawn(gateway.run(std::future::pending(), CancellationToken::new()));
    eventually("it is ready", async || get(admin, "/readyz").await.status == 200).await;
    (running, config)
}

/// Starts a successor while a request for `/slow` is in flight, and waits until the old gateway begins to stop. Returns the
/// successor and the client of that request.
async fn replace_during_a_request(config: Config, service: &Service) -> (Gateway, RawClient) {
    let address = config.listeners[0].address;
    let mut idle = RawClient::connect(address).await;
    idle.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
    idle.answer().await;
    let mut busy = RawClient::connect(address).await;
    busy.send("GET /slow HTTP/1.1\r\nHost: a\r\n\r\n").await;
    eventually("the node has the request", async || service.requests() == 2).await;

    let next = Gateway::start(config).await.unwrap();
    assert!(idle.is_closed().await);
    (next, busy)
}

#[test]
fn no_request_fails_when_a_gateway_is_replaced_under_load() {
    run(async {
        let service = Service::named("ok").await;
        let registry = Registry::start(vec![node(service.address, 1)]).await;
        let (mut running, mut config) = start(config(registry.address())).await;
        let address = config.listeners[0].address;
        let load = Load::start(address, 8);
        let fresh = tokio::spawn(async move {
            let mut answered = 0;
            while answered < 2_000 {
                assert_eq!(get(address, "/").await.status, 200);
                answered += 1;
            }
        });
        for workers in [3, 1, 2, 2, 4] {
            load.more(300).await;
            config.workers = workers;
            let next = Gateway::start(config.clone()).await.unwrap();
            let next = tokio::spawn(next.run(std::future::pending(), CancellationToken::new()));
            assert_eq!(running.await.unwrap().unwrap(), Outcome::Replaced);
            running = next;
        }
        load.more(300).await;
        let answers = load.end().await;
        assert!(answers.failed().is_empty(), "{answers:?}");
        fresh.await.unwrap();
        running.abort();
    });
}

#[test]
fn the_old_gateway_finishes_its_requests() {
    run(async {
        let (service, release) = Service::gated("done").await;
        let registry = Registry::start(vec![node(service.address, 1)]).await;
        let mut config = config(registry.address());
        // This limit does not apply to a gateway that another one replaces.
        config.proxy.shutdown_grace = Duration::ZERO;
        let (running, config) = start(config).await;
        let (next, mut busy) = replace_during_a_request(config, &service).await;
        release();
        assert_eq!(busy.answer().await.text(), "done");
        assert_eq!(running.await.unwrap().unwrap(), Outcome::Replaced);
        assert_eq!(get(next.admin(), "/readyz").await.status, 200, "the new gateway serves the admin API");
        next.shutdown().await;
    });
}

#[test]
fn the_old_gateway_reports_its_end_after_an_outage_of_the_registry() {
    run(async {
        let service = Service::named("ok").await;
        let nodes = vec![node(service.address, 1)];
        let (registry, of_next) =
            (Registry::start(nodes.clone()).await, Registry::start(nodes.clone()).await);
        let address = registry.address();
        let (running, settings) = start(config(address)).await;
        let process = registry.report().await.process;

        registry.kill().await;
        let next = Config { registry: config(of_next.address()).registry, ..settings };
        let next = Gateway::start(next).await.unwrap();
        // Longer than a gateway waits that was told to stop.
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert!(!running.is_finished());

        let registry = Registry::at(address, nodes).await;
        assert_eq!(registry.last_report().await.process, process);
        assert_eq!(running.await.unwrap().unwrap(), Outcome::Replaced);
        next.shutdown().await;
    });
}

#[test]
fn only_the_new_gateway_writes_the_cache() {
    run(async {
        let (service, release) = Service::gated("done").await;
        let registry = Registry::start(vec![node(service.address, 1)]).await;
        let (_directory, path) = cache_file();
        let (running, mut config) =
            start(Config { cache_file: Some(path.clone()), ..config(registry.address()) }).await;
        eventually("there is a cache", async || path.exists()).await;
        // The new gateway has no cache here, so that only the old one could write the file.
        config.cache_file = None;
        let (next, mut busy) = replace_during_a_request(config, &service).await;
        std::fs::remove_file(&path).unwrap();
        registry.put(node(dead_address(), 0));
        // Longer than the pause between a change and its write. A gateway also writes the cache when it ends.
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        release();
        assert_eq!(busy.answer().await.text(), "done");
        assert_eq!(running.await.unwrap().unwrap(), Outcome::Replaced);
        assert!(!path.exists());
        next.shutdown().await;
    });
}

#[test]
fn a_gateway_without_nodes_does_not_replace_the_running_one() {
    run(async {
        let service = Service::named("ok").await;
        let registry = Registry::start(vec![node(service.address, 1)]).await;
        let (running, config) = start(config(registry.address())).await;
        let without = crate::support::config(dead_address());
        let next = Config { registry: without.registry, ..config.clone() };
        let error = Gateway::start(next).await.unwrap_err();
        assert!(matches!(error, RunError::NotReplaced(_)), "{error}");
        assert_eq!(get(config.listeners[0].address, "/").await.text(), "ok");
        assert!(!running.is_finished());
        running.abort();
    });
}

#[test]
fn a_new_gateway_knows_which_nodes_fail_before_it_replaces_the_running_one() {
    run(async {
        let (service, broken) = (Service::named("ok").await, Service::named("broken").await);
        broken.set_health_status(500);
        let registry = Registry::start(vec![node(service.address, 1), node(broken.address, 1)]).await;
        let mut config = config(registry.address());
        (config.health.is_on, config.health.interval) = (true, Duration::from_millis(200));
        let (running, config) = start(config).await;
        let next = Gateway::start(config).await.unwrap();
        assert_eq!(running.await.unwrap().unwrap(), Outcome::Replaced);
        for _ in 0..50 {
            assert_eq!(get(next.listeners()[0], "/").await.text(), "ok");
        }
        next.shutdown().await;
    });
}

#[test]
fn a_gateway_with_other_listeners_does_not_replace_the_running_one() {
    run(async {
        let service = Service::named("ok").await;
        let registry = Registry::start(vec![node(service.address, 1)]).await;
        let (running, config) = start(config(registry.address())).await;
        let address = config.listeners[0].address;
        // The second gateway has the same admin address by mistake.
        let mut other = config.clone();
        other.listeners[0].address.set_port(0);
        let error = Gateway::start(other.clone()).await.unwrap_err();
        assert!(matches!(error, RunError::Bind { .. }), "{error}");
        assert_eq!(get(address, "/").await.text(), "ok");
        assert!(!running.is_finished());
        // A successor that the running gateway has started may have other listeners.
        other.is_successor = true;
        let next = Gateway::start(other).await.unwrap();
        assert_eq!(running.await.unwrap().unwrap(), Outcome::Replaced);
        assert_eq!(get(next.listeners()[0], "/").await.text(), "ok");
        assert!(tokio::net::TcpStream::connect(address).await.is_err());
        next.shutdown().await;
    });
}
