//! Services are restarted, killed and scaled at random over a small pool of addresses, while clients check who responds.
//!
//! A takeover stays just outside the documented bounds. For a name, a lookup has aged. For an IP address, the gateway has tried
//! it once, and has learned of the next owner's claim, or that the node is offline.

use std::cell::Cell;
use std::net::SocketAddr;
use std::time::Duration;

use serde_json::json;

use super::site::{SERVICES, Site, Task, serve};
use crate::support::{Cluster, eventually, free_address};

/// A new connection uses a lookup of at most 100 ms ago. The rest is for one that was under way.
pub(super) const LOOKUP_AGE_MAX: Duration = Duration::from_millis(150);
const SEED: u64 = 80;
const STEPS: usize = 40;
const ADDRESSES: usize = 6;
/// Each of its servers registers its IP address. The other services have one host name for all of theirs.
const BY_ADDRESS: &str = "shop";

struct Program {
    name: &'static str,
    server: Task,
    heartbeats: Option<Task>,
}

struct Pool<'a> {
    site: &'a Site,
    slots: [(SocketAddr, Option<Program>); ADDRESSES],
    /// The address of a name without a server. Nothing listens there.
    parking: SocketAddr,
}

impl Pool<'_> {
    fn publish_names(&self, starting: Option<(&'static str, SocketAddr)>) {
        let running =
            self.slots.iter().filter_map(|(address, program)| Some((program.as_ref()?.name, *address)));
        let mut names: Vec<_> = running.chain(starting).collect();
        for service in SERVICES {
            if names.iter().all(|(name, _)| *name != service) {
                names.push((service, self.parking));
            }
        }
        self.site.set_names(&names);
    }

    async fn kill(&mut self, slot: usize) {
        let Some(program) = self.slots[slot].1.take() else { return };
        if let Some(heartbeats) = program.heartbeats {
            heartbeats.kill().await;
        }
        program.server.kill().await;
        self.publish_names(None);

        if program.name == BY_ADDRESS {
            self.site.until_missed(program.name, self.slots[slot].0).await;
        }
        tokio::time::sleep(LOOKUP_AGE_MAX).await;
    }

    async fn start(&mut self, slot: usize, name: &'static str) {
        let address = self.slots[slot].0;
        self.publish_names(Some((name, address)));
        if name != BY_ADDRESS {
            self.site.until_excluded(BY_ADDRESS, address).await;
        }

        let mut program = Program { name, server: serve(name, address).await, heartbeats: None };
        if name == BY_ADDRESS {
            let node = json!({"ttl_seconds": 3});
            program.heartbeats = Some(self.site.register(name, &address.ip().to_string(), node).await);
            eventually("the gateway has checked it", async || {
                let health = self.site.health(name, address).await;
                health.is_some_and(|entry| entry["healthy"] == true && entry["check_status"] == 200)
            })
            .await;
        }
        self.slots[slot].1 = Some(program);

        if SERVICES.contains(&name) {
            self.site.until_served_by(name, name).await;
        }
    }
}

#[tokio::test]
async fn no_response_comes_from_another_service() {
    let Some(site) = Site::start(Cluster::start(1).await).await else { return };
    let slots = [(); ADDRESSES].map(|()| (free_address(), None));
    let mut pool = Pool { site: &site, slots, parking: free_address() };
    pool.publish_names(None);
    for name in SERVICES.into_iter().filter(|name| *name != BY_ADDRESS) {
        site.register(name, &format!("{name}.test"), json!({})).await;
    }

    let step = Cell::new(0);
    let operator = async {
        let mut random = fastrand::Rng::with_seed(SEED);
        while step.get() < STEPS {
            let slot = random.usize(..ADDRESSES);
            pool.kill(slot).await;
            pool.start(slot, random.choice(["blog", "admin", "shop", "shop", "stranger"]).unwrap()).await;
            step.update(|step| step + 1);
        }
    };
    let client = async |service| {
        let mut served = 0;
        while step.get() < STEPS {
            if let Some(server) = site.get(service).await {
                assert_eq!(server, service, "in step {}", step.get());
                served += 1;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        assert!(served > STEPS, "{service} has served only {served} requests");
    };
    tokio::join!(operator, client("blog"), client("admin"), client("shop"));
}
