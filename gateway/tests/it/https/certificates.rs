//! Which certificate is served, and how the gateway gets and keeps its key.

use std::cell::Cell;
use std::fs;
use std::os::unix::fs::PermissionsExt;

use kenger_gateway::{Gateway, Outcome};
use kenger_types::Timestamp;
use kenger_types::certificate::{Fingerprint, Source};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::support::{cache_file, config, dead_address, get, run};

fn https_config(registry: SocketAddr) -> Config {
    let mut config = config(registry);
    config.listeners[0].kind = ListenerKind::Https;
    config
}

#[test]
fn the_server_name_selects_an_exact_a_wildcard_or_the_default_certificate() {
    run(async {
        let site = Site::start().await;
        let registry = &site.rig.registry;
        let wildcard = site.ca.issue(&["*.shop.test"]);
        let exact = site.ca.issue(&["exact.shop.test"]);
        registry.put_certificate("wildcard", &wildcard, |_| ());
        registry.put_certificate("exact", &exact, |_| ());
        registry.put_certificate("ordered", &site.ca.issue(&["ordered.shop.test"]), |it| {
            it.source = Source::Acme;
        });
        registry.put_certificate("expired", &site.ca.issue(&["expired.shop.test"]), |it| {
            it.not_after = Timestamp::from_unix_ms(7_000);
        });
        site.wait().await;

        assert!(site.serves(HOST, &site.issued).await);
        assert!(site.serves("Exact.SHOP.test", &exact).await);
        for host in ["any.shop.test", "ordered.shop.test", "expired.shop.test"] {
            assert!(site.serves(host, &wildcard).await, "{host}");
        }
        assert_eq!(site.rig.metric("certificate_expiry_timestamp_seconds", "\"expired\"").await, 7.0);

        // A client that connects to an address sends no name.
        let unknown = ["two.labels.shop.test", "127.0.0.1"];
        for host in unknown {
            assert!(site.ca.connect(site.rig.address, host, &[]).await.is_err());
        }
        site.expect_failures("no_certificate", 2).await;

        let fallback = site.ca.issue(&unknown);
        registry.put_certificate("fallback", &fallback, |it| {
            it.names = vec!["other.test".to_owned()];
            it.default = true;
        });
        registry.delete_resource("certificate", "exact");
        site.wait().await;
        for host in unknown {
            assert!(site.serves(host, &fallback).await, "{host}");
        }
        assert!(site.serves("exact.shop.test", &wildcard).await);
    });
}

#[test]
fn without_the_new_key_the_old_certificate_is_served_and_reports_continue() {
    run(async {
        let site = Site::start().await;
        let renewed = site.ca.issue(&[HOST]);
        site.rig.registry.deny_keys(true);
        site.rig.registry.put_certificate("shop", &renewed, |_| ());

        assert_eq!(site.ingress().await.missing.len(), 1);
        eventually("the cause is reported", async || {
            site.ingress().await.key_error.is_some_and(|it| it.contains("grant"))
        })
        .await;
        assert_eq!(site.rig.metric("certificate_keys_missing", "").await, 1.0);
        assert!(site.serves(HOST, &site.issued).await);

        site.rig.registry.deny_keys(false);
        site.wait().await;
        assert!(site.serves(HOST, &renewed).await);
        assert_eq!(site.ingress().await.key_error, None);
    });
}

#[test]
fn no_request_fails_while_certificates_are_replaced() {
    run(async {
        let site = Site::start().await;
        let is_done = Cell::new(false);
        let load = async || {
            let mut kept = site.connect().await;
            while !is_done.get() {
                for client in [&mut kept, &mut site.connect().await] {
                    client.send(REQUEST).await;
                    assert_eq!(client.answer().await.status, 200);
                }
            }
        };
        let renewals = async {
            for _ in 0..10 {
                let renewed = site.ca.issue(&[HOST]);
                site.rig.registry.put_certificate("shop", &renewed, |_| ());
                site.wait().await;
                assert!(site.serves(HOST, &renewed).await);
            }
            is_done.set(true);
        };

        tokio::join!(Box::pin(load()), Box::pin(load()), Box::pin(load()), Box::pin(renewals));
    });
}

#[test]
fn a_private_cache_keeps_https_working_without_the_registry() {
    run(async {
        let (_directory, path) = cache_file();
        let keys = path.with_added_extension("keys");
        let cached_keys = || fs::read_to_string(&keys).unwrap_or_default().matches("BEGIN PRIVATE").count();
        fs::write(&keys, "corrupt, and readable by all").unwrap();
        let site =
            Site::with(Service::named("ok").await, |config| config.cache_file = Some(path.clone())).await;

        site.rig.registry.put_certificate("other", &site.ca.issue(&["other.test"]), |_| ());
        eventually("both keys are cached", async || cached_keys() == 2).await;
        site.rig.registry.delete_resource("certificate", "other");
        eventually("the deleted key is gone", async || cached_keys() == 1).await;
        site.rig.gateway.shutdown().await;
        assert_eq!(fs::metadata(&keys).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(!fs::read_to_string(&path).unwrap().contains("PRIVATE"));

        let config = Config { cache_file: Some(path), ..https_config(dead_address()) };
        let restarted = Gateway::start(config).await.unwrap();
        assert!(serves(&site.ca, restarted.listeners()[0], HOST, &site.issued).await);
    });
}

#[test]
fn a_successor_takes_the_sockets_only_when_it_has_the_keys() {
    run(async {
        let site = Site::start().await;
        let TestGateway { registry, gateway, address, admin } = site.rig;
        let running = tokio::spawn(gateway.run(std::future::pending(), CancellationToken::new()));
        let mut config = Config { admin, ..https_config(registry.address()) };
        config.listeners[0].address = address;

        registry.deny_keys(true);
        let error = Gateway::start(config.clone()).await.unwrap_err();
        assert!(error.to_string().contains("keys"), "{error}");
        assert!(serves(&site.ca, address, HOST, &site.issued).await);

        registry.deny_keys(false);
        let _successor = Gateway::start(config).await.unwrap();
        registry.deny_keys(true);
        assert_eq!(running.await.unwrap().unwrap(), Outcome::Replaced);
        assert!(serves(&site.ca, address, HOST, &site.issued).await);
    });
}

#[test]
fn a_new_gateway_is_not_ready_before_it_has_keys() {
    run(async {
        let site = Site::start().await;
        site.rig.registry.deny_keys(true);
        let second = Gateway::start(https_config(site.rig.registry.address())).await.unwrap();

        eventually("it names the cause", async || {
            let response = get(second.admin(), "/readyz").await;
            assert_eq!(response.status, 503);
            response.text().contains("keys")
        })
        .await;

        site.rig.registry.deny_keys(false);
        eventually("it is ready", async || get(second.admin(), "/readyz").await.status == 200).await;
    });
}

#[test]
fn a_key_that_nobody_has_blocks_no_reload() {
    run(async {
        let (_directory, path) = cache_file();
        let site =
            Site::with(Service::named("ok").await, |config| config.cache_file = Some(path.clone())).await;
        let lost = site.ca.issue(&["lost.test"]);
        site.rig.registry.put_certificate("lost", &lost, |it| it.fingerprint = Fingerprint::of(["lost"]));
        eventually("both are cached", async || {
            path.with_added_extension("keys").exists()
                && fs::read_to_string(&path).is_ok_and(|text| text.contains("lost.test"))
        })
        .await;

        let TestGateway { registry, gateway, address, admin } = site.rig;
        tokio::spawn(gateway.run(std::future::pending(), CancellationToken::new()));
        let mut config = Config { admin, cache_file: Some(path), ..https_config(registry.address()) };
        config.listeners[0].address = address;
        let _successor = Gateway::start(config).await.unwrap();
        assert!(serves(&site.ca, address, HOST, &site.issued).await);
    });
}
