//! The gateway ends each HTTP/2 connection with GOAWAY.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use h2::Reason;
use kenger_gateway::{Gateway, Outcome};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::frames::{ACK, DATA, END_STREAM, PING, RawPeer, frame, post};
use super::peers::{Client, h2c_chain, http1_echo, pattern, read, request};
use crate::support::{Service, TestGateway, config, eventually, node, run};

const ANY_STREAM: u32 = (1 << 31) - 1;

#[test]
fn a_request_that_crosses_goaway_is_served() {
    run(async {
        let service = Service::named("ok").await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let mut peer = RawPeer::connect(rig.address).await;
        assert!(peer.ping().await);

        tokio::join!(rig.gateway.shutdown(), async move {
            assert_eq!(peer.go_away().await, (ANY_STREAM, Reason::NO_ERROR));
            let ping = peer.until(&[PING]).await.unwrap();
            peer.send(&[post(1, END_STREAM, &[]), frame(PING, ACK, 0, &ping.payload)].concat()).await;
            assert_eq!(peer.go_away().await, (1, Reason::NO_ERROR));
            assert_eq!(peer.until(&[DATA]).await.unwrap().payload, b"ok");
            peer.closed().await;
        });
    });
}

#[test]
fn shutdown_waits_for_open_streams() {
    run(async {
        let (mut node, rig, client) =
            h2c_chain(|config| config.proxy.shutdown_grace = Duration::from_secs(30)).await;
        let data = pattern(1 << 20);
        let response = client.send(request("GET", "/"));
        node.accept().await.begin().send_data(data.clone(), true).unwrap();

        tokio::join!(rig.gateway.shutdown(), async {
            eventually("GOAWAY arrives", async || client.0.clone().ready().await.is_err()).await;
            assert!(read(response).await.unwrap().body == data);
        });
    });
}

#[test]
fn no_request_fails_when_a_gateway_is_replaced_under_load() {
    run(async {
        let service = Service::named("ok").await;
        let TestGateway { registry, gateway, address, admin } =
            TestGateway::start(vec![node(service.address, 1)]).await;
        let serve =
            |gateway: Gateway| tokio::spawn(gateway.run(std::future::pending(), CancellationToken::new()));
        let mut running = serve(gateway);

        let is_done = Arc::new(AtomicBool::new(false));
        let mut clients = JoinSet::new();
        for _ in 0..2 {
            let is_done = Arc::clone(&is_done);
            clients.spawn(async move {
                let mut client = Client::connect(address).await;
                while !is_done.load(Ordering::SeqCst) {
                    let send = |_| client.0.send_request(request("POST", "/").body(()).unwrap(), true).ok();
                    let sent: Vec<_> = (0..8).map_while(send).collect();
                    if sent.is_empty() {
                        client = Client::connect(address).await;
                    }
                    for (response, _) in sent {
                        match read(response).await {
                            Ok(response) => assert_eq!(response.text(), "ok"),
                            // h2 confirms GOAWAY ahead of its queued requests, which are then safe to retry.
                            Err(error) => assert!(error.is_go_away() && error.is_remote(), "{error}"),
                        }
                    }
                }
            });
        }

        let mut config = config(registry.address());
        config.listeners[0].address = address;
        config.admin = admin;
        for _ in 0..3 {
            let before = service.requests();
            eventually("there is load", async || service.requests() > before + 100).await;
            let next = serve(Gateway::start(config.clone()).await.unwrap());
            assert_eq!(std::mem::replace(&mut running, next).await.unwrap().unwrap(), Outcome::Replaced);
        }
        is_done.store(true, Ordering::SeqCst);
        clients.join_all().await;
        running.abort();
    });
}

#[test]
fn an_idle_connection_is_closed_although_it_pings() {
    run(async {
        let rig = TestGateway::with(Vec::new(), |config| {
            config.proxy.client.header_timeout = Duration::from_millis(500);
        })
        .await;
        let mut peer = RawPeer::connect(rig.address).await;

        while peer.ping().await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        assert_eq!(peer.go_away().await, (0, Reason::NO_ERROR));
        peer.closed().await;
    });
}

#[test]
fn only_an_idle_connection_is_evicted() {
    run(async {
        let service = http1_echo().await;
        let rig = TestGateway::with(vec![node(service.address, 1)], |config| {
            config.workers = 1;
            config.connections_max = 2;
        })
        .await;
        let (response, mut upload) = Client::connect(rig.address).await.open(request("POST", "/"));
        let mut idle = RawPeer::connect(rig.address).await;

        assert_eq!(rig.get("/").await.status, 200);
        assert_eq!(idle.go_away().await, (0, Reason::NO_ERROR));
        upload.send_data("busy".into(), true).unwrap();
        assert_eq!(read(response).await.unwrap().text(), "busy");
    });
}
