//! Handshakes that are fragmented, resumed, slow or wrong.

use std::sync::Arc;
use std::time::Duration;

use rustls::HandshakeKind;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::TlsConnector;

use super::*;
use crate::support::run;

/// Announces a record of 16,000 bytes.
const RECORD_HEADER: [u8; 5] = [0x16, 3, 1, 0x3e, 0x80];

/// ingress-nginx#11843: a post-quantum ClientHello does not fit into one segment. Here it also spans records.
#[test]
fn a_fragmented_client_hello_succeeds() {
    run(async {
        let site = Site::start().await;
        let mut tcp = TcpStream::connect(site.rig.address).await.unwrap();
        tcp.set_nodelay(true).unwrap();
        let (near, far) = tokio::io::duplex(1 << 16);
        tokio::spawn(async move {
            let (mut from_client, mut to_client) = tokio::io::split(far);
            let (mut from_gateway, mut to_gateway) = tcp.split();
            let trickle = async {
                let mut segment = [0; 37];
                while let Ok(count @ 1..) = from_client.read(&mut segment).await {
                    to_gateway.write_all(&segment[..count]).await.unwrap();
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            };
            tokio::join!(trickle, tokio::io::copy(&mut from_gateway, &mut to_client))
        });

        let mut config = site.ca.client_config(&[]);
        config.max_fragment_size = Some(32);
        let stream =
            TlsConnector::from(Arc::new(config)).connect(HOST.try_into().unwrap(), near).await.unwrap();
        let group = stream.get_ref().1.negotiated_key_exchange_group().unwrap();
        assert_eq!(group.name(), rustls::NamedGroup::X25519MLKEM768);

        let mut client = RawClient::over(stream);
        client.send(REQUEST).await;
        assert_eq!(client.answer().await.text(), "ok");
    });
}

#[test]
fn every_worker_resumes_sessions() {
    run(async {
        let site = Site::start().await;
        let connector = TlsConnector::from(Arc::new(site.ca.client_config(&[])));

        for kind in [HandshakeKind::Full].into_iter().chain([HandshakeKind::Resumed; 12]) {
            let tcp = TcpStream::connect(site.rig.address).await.unwrap();
            let mut client = RawClient::over(connector.connect(HOST.try_into().unwrap(), tcp).await.unwrap());
            client.send(REQUEST).await;
            assert_eq!(client.answer().await.status, 200);
            assert_eq!(client.stream.get_ref().1.handshake_kind(), Some(kind));
        }
        assert_eq!(site.rig.metric("tls_handshakes_total", r#"version="1.3",kind="resumed""#).await, 12.0);
    });
}

#[test]
fn failures_are_explained_and_counted_by_reason() {
    run(async {
        let site = Site::start().await;
        let address = site.rig.address;

        let response = site.rig.get("/").await;
        assert_eq!(response.status, 400);
        assert!(response.text().contains("https://"), "{}", response.text());
        site.expect_failures("plain_http", 1).await;

        drop(RawClient::connect(address).await);
        site.expect_failures("closed", 1).await;

        assert!(TestCa::new().connect(address, HOST, &[]).await.is_err());
        site.expect_failures("rejected_by_client", 1).await;

        let error = site.ca.connect(address, HOST, &["smtp"]).await.unwrap_err();
        assert!(error.to_string().contains("NoApplicationProtocol"), "{error}");
        site.expect_failures("incompatible", 1).await;

        let mut client = RawClient::connect(address).await;
        client.send([0x16, 3, 1, 0, 4, 1, 0, 0, 0]).await;
        assert_eq!(client.take(1).await, [0x15], "an alert");
        site.expect_failures("malformed", 1).await;

        // A ClientHello of 65,535 bytes, one byte per record.
        let mut client = RawClient::connect(address).await;
        client.send([0x16, 3, 1, 0, 4, 1, 0, 0xff, 0xff]).await;
        let _ = client.stream.write_all(&[0x16, 3, 1, 0, 1, 0].repeat(12_000)).await;
        site.expect_failures("too_large", 1).await;
        assert_eq!(site.service.requests(), 0);
    });
}

#[test]
fn trickling_bytes_does_not_extend_the_deadline() {
    run(async {
        let site = Site::with(Service::named("ok").await, |config| {
            config.proxy.client.header_timeout = Duration::from_millis(200);
        })
        .await;
        let mut silent = RawClient::connect(site.rig.address).await;
        let mut slow = RawClient::connect(site.rig.address).await;

        slow.send(RECORD_HEADER).await;
        while slow.stream.write_all(&[0]).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert!(silent.is_closed().await);
        site.expect_failures("timeout", 2).await;
    });
}

#[test]
fn stalled_handshakes_lock_nobody_out() {
    run(async {
        let site = Site::with(Service::named("ok").await, |config| {
            config.workers = 1;
            config.connections_max = 32;
        })
        .await;
        let mut stalled = Vec::new();
        for _ in 0..32 {
            let mut client = RawClient::connect(site.rig.address).await;
            client.send(RECORD_HEADER).await;
            stalled.push(client);
        }

        assert!(site.serves(HOST, &site.issued).await);
        assert!(site.rig.metric("evicted_connections_total", "").await >= 1.0);
    });
}

#[test]
fn a_proxy_header_and_the_client_hello_may_share_a_segment() {
    run(async {
        let site = Site::with(Service::named("ok").await, |config| {
            config.listeners[0].proxy_protocol = true;
            config.proxy.client.trusted_proxies = vec!["127.0.0.0/8".parse().unwrap()];
        })
        .await;
        let mut tcp = tokio::io::BufWriter::new(TcpStream::connect(site.rig.address).await.unwrap());
        tcp.write_all(b"PROXY TCP4 192.0.2.7 192.0.2.1 50000 443\r\n").await.unwrap();

        let connector = TlsConnector::from(Arc::new(site.ca.client_config(&[])));
        let mut client = RawClient::over(connector.connect(HOST.try_into().unwrap(), tcp).await.unwrap());
        client.send(REQUEST).await;
        assert_eq!(client.answer().await.status, 200);
        let head = site.service.last_head();
        for line in ["x-real-ip: 192.0.2.7", "x-forwarded-proto: https", "x-forwarded-port: 443"] {
            assert!(head.contains(&line.to_owned()), "{head:?}");
        }

        assert!(!site.serves(HOST, &site.issued).await, "the header is mandatory");
        assert_eq!(site.rig.metric("proxy_protocol_errors_total", "").await, 1.0);
    });
}
