//! A request reaches only the service and version that it is meant for, whoever has had an address before.

mod churn;
mod site;

use std::collections::BTreeSet;

use reqwest::Method;
use serde_json::json;

use self::site::{Site, serve};
use crate::support::{Cluster, eventually, free_address};

#[tokio::test]
async fn names_that_swap_their_addresses_never_get_the_requests_of_each_other() {
    let Some(site) = Site::start(Cluster::start(1).await).await else { return };
    let mut names = [("blog", free_address()), ("admin", free_address())];
    site.set_names(&names);
    for (name, _) in names {
        site.register(name, &format!("{name}.test"), json!({})).await;
    }

    for _ in 0..10 {
        let servers = [serve("blog", names[0].1).await, serve("admin", names[1].1).await];
        for (name, _) in names {
            eventually("it serves", async || {
                site.get(name).await.inspect(|server| assert_eq!(server, name)).is_some()
            })
            .await;
        }

        for server in servers {
            server.kill().await;
        }
        names = [("blog", names[1].1), ("admin", names[0].1)];
        site.set_names(&names);
        tokio::time::sleep(churn::LOOKUP_AGE_MAX).await;
    }
}

#[tokio::test]
async fn each_address_of_a_name_has_its_own_share_health_and_connections() {
    let Some(site) = Site::start(Cluster::start(1).await).await else { return };
    let names = [(); 3].map(|()| ("shop", free_address()));
    site.set_names(&names);
    let first = serve("first", names[0].1).await;
    serve("second", names[1].1).await;
    serve("broken", names[2].1).await;
    site.register("shop", "shop.test", json!({})).await;

    let servers = async || {
        let mut servers = BTreeSet::new();
        for _ in 0..50 {
            servers.insert(site.get("shop").await.expect("no request fails at the gateway"));
        }
        Vec::from_iter(servers)
    };
    site.until_served_by("shop", "broken").await;
    eventually("the broken one is ejected", async || servers().await == ["first", "second"]).await;
    let problem = format!("shop.test:8080 ({}): ejected", names[2].1.ip());
    eventually("it is listed", async || {
        site.api("/api/cluster/problems").await.to_string().contains(&problem)
    })
    .await;

    site.set_names(&names[..1]);
    eventually("open connections are retired", async || servers().await == ["first"]).await;

    site.set_names(&names[..2]);
    site.until_served_by("shop", "second").await;
    first.kill().await;
    assert_eq!(servers().await, ["second"]);
}

#[tokio::test]
async fn the_address_of_a_killed_node_gets_nothing_once_it_is_claimed_or_the_node_is_offline() {
    // The gateway asks a follower.
    let cluster = Cluster::start(3).await;
    cluster.json("cluster transfer-leader 2").await;
    let Some(site) = Site::start(cluster).await else { return };
    let address = free_address();
    let host = address.ip().to_string();

    // This gateway follows neither `unserved`, nor the second registration of `blog`, which changes nothing.
    for (ttl_seconds, rival) in [(600, Some("blog")), (600, Some("blog")), (600, Some("unserved")), (2, None)]
    {
        let server = serve("shop", address).await;
        let heartbeats = site.register("shop", &host, json!({"ttl_seconds": ttl_seconds})).await;
        site.until_served_by("shop", "shop").await;
        heartbeats.kill().await;
        server.kill().await;
        site.until_missed("shop", address).await;

        if let Some(rival) = rival {
            site.register(rival, &host, json!({})).await.kill().await;
        }
        site.until_excluded("shop", address).await;

        let stranger = serve("stranger", address).await;
        eventually("it passes the check, or the node is offline", async || {
            assert_eq!(site.get("shop").await, None);
            site.health("shop", address).await.is_none_or(|entry| entry["check_status"] == 200)
        })
        .await;
        assert_eq!(site.get("shop").await, None);
        stranger.kill().await;
    }
}

#[tokio::test]
async fn a_program_without_the_health_path_gets_no_request_of_a_killed_node() {
    let Some(site) = Site::start(Cluster::start(1).await).await else { return };
    let address = free_address();
    let mut server = serve("shop", address).await;
    site.register("shop", &address.ip().to_string(), json!({"ttl_seconds": 600})).await.kill().await;

    for _ in 0..3 {
        eventually("it passes its check", async || {
            site.health("shop", address).await.is_some_and(|entry| entry["check_status"] == 200)
        })
        .await;
        site.until_served_by("shop", "shop").await;
        server.kill().await;
        site.until_missed("shop", address).await;

        let unrelated = serve("unrelated", address).await;
        for _ in 0..40 {
            assert_eq!(site.get("shop").await, None);
        }
        let health = site.health("shop", address).await.unwrap();
        assert_eq!(health["healthy"], false);
        assert!(health["reason"].to_string().contains("another program"), "{health}");

        unrelated.kill().await;
        server = serve("shop", address).await;
    }
}

#[tokio::test]
async fn services_that_share_an_address_serve_as_soon_as_its_port_is_open_again() {
    let Some(site) = Site::start(Cluster::start(1).await).await else { return };
    let address = free_address();
    let mut server = serve("both", address).await;
    for service in ["shop", "blog"] {
        site.register(service, &address.ip().to_string(), json!({})).await.kill().await;
        site.until_served_by(service, "both").await;
    }

    for _ in 0..3 {
        for service in ["shop", "blog"] {
            assert_eq!(site.get(service).await.as_deref(), Some("both"));
        }
        server.kill().await;
        site.until_missed("shop", address).await;
        site.until_missed("blog", address).await;
        server = serve("both", address).await;
    }
}

#[tokio::test]
async fn no_version_that_was_ever_rejected_takes_over_the_writes() {
    let Some(site) = Site::start(Cluster::start(1).await).await else { return };
    let addresses = [(); 3].map(|()| free_address());
    for (version, address) in ["v1", "v2", "v3"].into_iter().zip(addresses) {
        if version != "v1" {
            site.until_served_by("shop", "v1").await;
            site.cluster.json(&format!("rollout start shop --from v1 --to {version}")).await;
            site.cluster.json("rollout abort shop").await;
        }
        serve(version, address).await;
        site.register("shop", &address.ip().to_string(), json!({"metadata": {"version": version}})).await;
    }

    site.cluster.json(&format!("node delete shop {} --yes", addresses[0])).await;
    site.until_served_by("shop", "v2").await;
    for _ in 0..20 {
        assert_eq!(site.send(Method::POST, "shop").await, None);
    }
    let polled = site.api("/api/upstream/sync").await.to_string();
    assert_eq!(polled.matches(r#""weight":0"#).count(), 2, "{polled}");
    assert!(site.api("/api/cluster/problems").await.to_string().contains("`kengerctl split set shop v"));

    site.cluster.json("split set shop v2").await;
    eventually("v2 gets writes", async || site.send(Method::POST, "shop").await.as_deref() == Some("v2"))
        .await;
}
