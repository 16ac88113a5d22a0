//! Following the feed of the registry, and routing without it.

use kenger_gateway::Gateway;
use kenger_gateway::config::ListenerKind;
use kenger_types::feed::{Change, NodeCause};
use kenger_types::{ClusterId, Revision};

use crate::support::registry::CLUSTER;
use crate::support::{Registry, Service, TestGateway, cache_file, config, eventually, get, node, run};

#[test]
fn an_interrupted_feed_is_resumed() {
    run(async {
        let (v1, v2) = (Service::named("v1").await, Service::named("v2").await);
        let rig = TestGateway::start(vec![node(v1.address, 1)]).await;
        rig.registry.put(node(v2.address, 100));
        rig.caught_up().await;
        rig.registry.disconnect();
        rig.registry.put(node(v1.address, 0));
        rig.caught_up().await;
        eventually("the gateway has connected again", async || rig.registry.watches() >= 2).await;
        assert_eq!(rig.registry.last_event_ids()[..2], [None, Some("11".to_owned())]);
        assert_eq!(rig.metric("feed_snapshots_total", "").await, 1.0, "no second snapshot was sent");
        assert_eq!(rig.metric("feed_from_leader", "").await, 1.0);
        assert_eq!(rig.get("/").await.text(), "v2");
    });
}

#[test]
fn events_of_another_cluster_change_nothing() {
    run(async {
        let v1 = Service::named("v1").await;
        let rig = TestGateway::start(vec![node(v1.address, 1)]).await;
        rig.registry.become_other_cluster();
        eventually("it was refused", async || rig.metric("feed_foreign_total", "").await > 0.0).await;
        assert_eq!(rig.get("/").await.text(), "v1");
        let config = rig.admin_json("/config").await;
        assert_eq!((config["stale"].as_bool(), config["connected"].as_bool()), (Some(true), Some(false)));
        let what_to_do = format!("kengerctl cluster replaces {CLUSTER}");
        let ready = get(rig.admin, "/readyz").await;
        assert!(ready.status == 200 && ready.text().contains(&what_to_do), "{}", ready.text());
        let health = rig.admin_json("/health?ns=demo").await;
        assert!(health["registry_error"].as_str().unwrap().contains(&what_to_do), "{health}");
        let v2 = Service::named("v2").await;
        rig.registry.become_own_cluster(vec![node(v2.address, 1)], Revision(20));
        eventually("events of its own cluster are applied again", async || rig.get("/").await.text() == "v2")
            .await;
    });
}

#[test]
fn malformed_and_incomplete_events_change_nothing() {
    run(async {
        let v1 = Service::named("v1").await;
        let rig = TestGateway::start(vec![node(v1.address, 1)]).await;
        let texts = [
            "event: snapshot\nid: 50\ndata: {\"cluster_id\":\n\n",
            "event: snapshot\nid: 50\ndata: {}\n\n",
            "event: change\nid: 11\ndata: not json\n\n",
            "\0\0\0 nonsense \n\n\n",
            "event: unheard-of\nid: 99\ndata: {}\n\n",
        ];
        for text in texts {
            rig.registry.send_raw(text);
            assert_eq!(rig.get("/").await.text(), "v1");
        }
        // Interrupt the stream in the middle of an event that would remove the node.
        let empty = rig.registry.snapshot_at(CLUSTER, Revision(60), Vec::new());
        rig.registry.send_raw(&empty[..empty.len() - 2]);
        rig.registry.disconnect();
        let v2 = Service::named("v2").await;
        rig.registry.put(node(v2.address, 10_000));
        rig.caught_up().await;
        assert_eq!(rig.admin_json("/nodes?ns=demo").await.as_array().unwrap().len(), 2);
    });
}

#[test]
fn a_lost_change_is_noticed_and_its_effect_is_restored() {
    run(async {
        let [v1, v2, v3] =
            [Service::named("v1").await, Service::named("v2").await, Service::named("v3").await];
        let rig = TestGateway::start(vec![node(v1.address, 1)]).await;
        rig.registry.put_silently(node(v2.address, 10_000));
        // The gateway cannot see a gap before this change, because it may concern another namespace.
        rig.registry.put(node(v3.address, 0));
        rig.registry.report().await;
        eventually("the gateway has all nodes", async || {
            rig.admin_json("/nodes?ns=demo").await.as_array().unwrap().len() == 3
        })
        .await;
        assert_eq!(rig.metric("feed_refused_total", "").await, 1.0);
        assert_eq!(rig.metric("feed_snapshots_total", "").await, 2.0);
    });
}

#[test]
fn after_a_rejected_change_the_gateway_requests_a_snapshot() {
    run(async {
        let v1 = Service::named("v1").await;
        let rig = TestGateway::start(vec![node(v1.address, 1)]).await;
        let mut stray = node(v1.address, 1);
        stray.ns = "unknown-namespace".parse().unwrap();
        let change = Change::NodePut { cause: NodeCause::Registered, node: stray };
        rig.registry.send_raw(Registry::change_at(Revision(12), vec![change]));
        eventually("it was refused", async || rig.metric("feed_refused_total", "").await == 1.0).await;
        eventually("a snapshot came", async || rig.metric("feed_snapshots_total", "").await == 2.0).await;
        assert_eq!(rig.get("/").await.text(), "v1");
    });
}

#[test]
fn the_gateway_follows_a_redirect_to_the_leader() {
    run(async {
        let (v1, v2) = (Service::named("v1").await, Service::named("v2").await);
        let rig = TestGateway::start(vec![node(v1.address, 1)]).await;
        let leader = Registry::start(vec![node(v2.address, 1)]).await;
        leader.put(node(v2.address, 2));
        rig.registry.redirect_to(leader.address());
        eventually("the new leader is followed", async || rig.get("/").await.text() == "v2").await;
        let config = rig.admin_json("/config").await;
        assert_eq!(config["connected_to"], format!("http://{}", leader.address()));
        assert_eq!(config["from_leader"], true);
    });
}

#[test]
fn a_gateway_serves_while_the_registry_is_down() {
    run(async {
        let v1 = Service::named("v1").await;
        let TestGateway { registry, gateway, address, admin } =
            TestGateway::start(vec![node(v1.address, 1)]).await;
        registry.kill().await;
        eventually("the gateway has noticed the outage", async || {
            get(admin, "/nodes").await.header("x-kenger-stale") == Some("true")
        })
        .await;
        assert_eq!(get(address, "/").await.text(), "v1");
        assert_eq!(get(admin, "/readyz").await.status, 200);
        gateway.shutdown().await;
    });
}

#[test]
fn a_gateway_that_starts_without_the_registry_uses_the_cache() {
    run(async {
        let (directory, path) = cache_file();
        let v1 = Service::named("v1").await;
        let registry = Registry::start(vec![node(v1.address, 1)]).await;
        let registry_address = registry.address();
        let mut config = config(registry_address);
        config.cache_file = Some(path.clone());

        let first = Gateway::start(config.clone()).await.unwrap();
        let admin = first.admin();
        eventually("it is ready", async || get(admin, "/readyz").await.status == 200).await;
        first.shutdown().await;
        registry.kill().await;

        let second = Gateway::start(config.clone()).await.unwrap();
        let (address, admin) = (second.listeners()[0], second.admin());
        assert_eq!(get(admin, "/readyz").await.status, 200);
        assert_eq!(get(address, "/").await.text(), "v1");
        let health = get(admin, "/health?ns=demo").await;
        assert_eq!(health.header("x-kenger-stale"), Some("true"));
        let health: serde_json::Value = serde_json::from_slice(&health.body).unwrap();
        assert_eq!((health["stale"].as_bool(), health["total"].as_u64()), (Some(true), Some(1)));
        assert!(health["age_ms"].as_u64().is_some());
        let metrics = get(admin, "/metrics").await.text();
        assert!(
            metrics.contains("kenger_gateway_from_cache 1") && metrics.contains("kenger_gateway_stale 1")
        );

        // The registry returns as the same cluster, but with another node.
        let v2 = Service::named("v2").await;
        let registry = Registry::at(registry_address, vec![node(v2.address, 1)]).await;
        registry.put(node(v2.address, 2));
        eventually("the gateway follows the registry again", async || get(address, "/").await.text() == "v2")
            .await;
        assert_eq!(
            registry.last_event_ids()[0],
            Some("10".to_owned()),
            "the feed is resumed at the revision of the cache"
        );
        second.shutdown().await;
        drop(directory);
    });
}

#[test]
fn a_cache_does_not_show_whether_other_namespaces_exist() {
    run(async {
        let (_directory, path) = cache_file();
        let v1 = Service::named("v1").await;
        let registry = Registry::start(vec![node(v1.address, 1)]).await;
        let registry_address = registry.address();
        let mut config = config(registry_address);
        config.cache_file = Some(path.clone());
        config.listeners[0].kind = ListenerKind::Namespace("other".parse().unwrap());
        let first = Gateway::start(config.clone()).await.unwrap();
        let admin = first.admin();
        eventually("it is ready", async || get(admin, "/readyz").await.status == 200).await;
        first.shutdown().await;
        registry.kill().await;

        // Earlier releases did not write this list.
        let written = std::fs::read_to_string(&path).unwrap();
        assert!(written.contains("\"followed_with_splits\":[\"other\"]"), "{written}");
        let mut both = config.clone();
        both.listeners.push(both.listeners[0].clone());
        both.listeners[1].kind = ListenerKind::Namespace("new".parse().unwrap());
        let second = Gateway::start(both).await.unwrap();
        let code = async |listener: usize| {
            get(second.listeners()[listener], "/").await.error_code().map(str::to_owned)
        };
        assert_eq!(code(0).await.as_deref(), Some("no_such_namespace"));
        assert_eq!(code(1).await.as_deref(), Some("nothing_known_yet"));

        let registry = Registry::at(registry_address, vec![node(v1.address, 1)]).await;
        eventually("the registry has sent a snapshot", async || {
            code(1).await.as_deref() == Some("no_such_namespace")
        })
        .await;
        assert_eq!(registry.last_event_ids()[0], None, "the gateway requests a snapshot");
        second.shutdown().await;
    });
}

#[test]
fn a_damaged_cache_is_ignored_and_replaced() {
    run(async {
        let (_directory, path) = cache_file();
        std::fs::write(&path, "kenger-gateway-cache 1 00000000\n{\"saved_at\":").unwrap();
        let v1 = Service::named("v1").await;
        let rig = TestGateway::with(vec![node(v1.address, 1)], |config| {
            config.cache_file = Some(path.clone());
        })
        .await;
        assert_eq!(rig.get("/").await.text(), "v1");
        eventually("a valid cache is written", async || rig.metric("cache_writes_total", "").await >= 1.0)
            .await;
        assert!(std::fs::read_to_string(&path).unwrap().contains(&CLUSTER.to_string()));
    });
}

#[test]
fn a_gateway_with_the_cache_of_another_cluster_does_not_follow_the_registry() {
    run(async {
        let (_directory, path) = cache_file();
        let v1 = Service::named("v1").await;
        let registry = Registry::start(vec![node(v1.address, 1)]).await;
        let mut config = config(registry.address());
        config.cache_file = Some(path.clone());
        let first = Gateway::start(config.clone()).await.unwrap();
        let admin = first.admin();
        eventually("it is ready", async || get(admin, "/readyz").await.status == 200).await;
        first.shutdown().await;
        registry.become_other_cluster();
        let second = Gateway::start(config).await.unwrap();
        let (address, admin) = (second.listeners()[0], second.admin());
        eventually("the other cluster was refused", async || {
            let metrics = get(admin, "/metrics").await.text();
            let count =
                metrics.lines().find_map(|line| line.strip_prefix("kenger_gateway_feed_foreign_total "));
            count.is_some_and(|count| count != "0")
        })
        .await;
        assert_eq!(get(address, "/").await.text(), "v1");
        assert_ne!(ClusterId(99), CLUSTER);
        second.shutdown().await;
    });
}

#[test]
fn without_registry_and_cache_the_gateway_is_not_ready() {
    run(async {
        let gateway = Gateway::start(config(crate::support::dead_address())).await.unwrap();
        assert_eq!(get(gateway.admin(), "/readyz").await.status, 503);
        assert_eq!(get(gateway.admin(), "/healthz").await.status, 200);
        let answer = get(gateway.listeners()[0], "/").await;
        assert_eq!((answer.status, answer.error_code()), (503, Some("nothing_known_yet")));
        gateway.shutdown().await;
    });
}
