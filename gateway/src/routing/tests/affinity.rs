//! How sessions and requests are distributed with affinity and with least requests.

use serde_json::json;

use super::split::{shares, versioned};
use super::*;
use crate::head::{RequestHead, X_REAL_IP, fields};
use crate::tests::rollout;

const CLIENTS: u32 = 1_000;

/// Clients with an address and a cookie jar each.
struct Clients {
    cookies: Vec<Vec<u8>>,
    random: fastrand::Rng,
}

impl Clients {
    fn new() -> Self {
        Self { cookies: vec![Vec::new(); CLIENTS as usize], random: fastrand::Rng::with_seed(1) }
    }

    /// Sends one request each, and returns the ports of their nodes.
    fn visit(&mut self, sim: &Sim) -> Vec<u16> {
        let table = sim.table("demo");
        let visit = |(address, cookie): (u32, &mut Vec<u8>)| {
            let mut head = RequestHead::default();
            head.push(b"POST / HTTP/1.1\r\n");
            head.push_address(X_REAL_IP, std::net::Ipv4Addr::from(address).into());
            head.push_line(b"cookie", cookie);

            let mut session = table.session(&head, &mut self.random).unwrap();
            let (choice, _) = table.choose(&head, Some(&mut session), &mut self.random);
            let backend = table.pick(&mut self.random, &choice, Some(&session), |_| false).unwrap();
            let mut response = b"HTTP/1.1 200 OK\r\n\r\n".to_vec();
            session.respond(backend.key, 200, &mut response);
            if let Some((_, value)) = fields(&response).find(|(name, _)| name == b"set-cookie") {
                *cookie = value.to_vec();
            }
            backend.endpoint.port.get()
        };
        (0..).zip(&mut self.cookies).map(visit).collect()
    }
}

fn sim(affinity: &str, nodes: Vec<Node>) -> Sim {
    let mut sim = Sim::new(nodes);
    sim.set_policy(&json!({"balance": {"affinity": affinity}}));
    sim
}

/// Allows for four standard deviations.
fn assert_share(ports: &[u16], is_counted: impl Fn(u16) -> bool, percent: usize) {
    let count = ports.iter().filter(|port| is_counted(**port)).count();
    assert!(count.abs_diff(percent * ports.len() / 100) < 64, "{count} instead of {percent}%");
}

#[tokio::test(start_paused = true)]
async fn only_the_sessions_of_an_unhealthy_node_move_and_only_addresses_return() {
    for affinity in ["cookie", "address"] {
        let mut sim = sim(affinity, vec![node("demo", 1, 100), node("demo", 2, 100), node("demo", 3, 200)]);
        let mut clients = Clients::new();
        sim.pass(20 * SECOND).await;
        let first = clients.visit(&sim);
        assert_share(&first, |port| port == 3, 50);

        sim.results.insert(1, BROKEN);
        sim.pass(20 * SECOND).await;
        let second = clients.visit(&sim);
        assert!(first.iter().zip(&second).all(|(first, second)| (*first == 1) == (first != second)));
        assert_share(&second, |port| port == 3, 67);

        sim.results.clear();
        sim.pass(20 * SECOND).await;
        assert!(clients.visit(&sim) == if affinity == "cookie" { second } else { first }, "{affinity}");
    }
}

#[tokio::test(start_paused = true)]
async fn sessions_follow_the_shares_and_otherwise_keep_their_nodes() {
    for affinity in ["cookie", "address"] {
        for rollout in [None, Some(Arc::new(rollout("v1", "v2")))] {
            let mut sim = sim(affinity, [1, 2, 10, 11].map(versioned).into());
            let mut clients = Clients::new();
            sim.pass(20 * SECOND).await;

            let mut before = Vec::new();
            for percent in [20, 60] {
                let mut change = shares(&format!(r#""v1": {}, "v2": {percent}"#, 100 - percent));
                if let Change::NamespacePut { namespace } = &mut change {
                    namespace.rollout.clone_from(&rollout);
                }
                sim.apply(vec![change]);

                let ports = clients.visit(&sim);
                assert_share(&ports, |port| port >= 10, percent);
                assert!(clients.visit(&sim) == ports, "{affinity}");
                assert!(before.iter().zip(&ports).all(|(old, new)| old == new || (*old < 10 && *new >= 10)));
                before = ports;
            }
        }
    }
}

#[test]
fn least_requests_follows_the_weights_whether_nodes_are_idle_or_busy() {
    let mut sim = Sim::new(vec![node("demo", 1, 100), node("demo", 2, 100), node("demo", 3, 200)]);
    sim.set_policy(&json!({"balance": {"method": "least_requests"}}));
    let table = sim.table("demo");
    let mut random = fastrand::Rng::with_seed(1);
    let mut pick =
        || Arc::clone(&table.pick(&mut random, &Choice::Random, None, |_| false).unwrap().endpoint);

    let idle: Vec<_> = (0..CLIENTS).map(|_| pick().port.get()).collect();
    assert_share(&idle, |port| port == 3, 50);

    let _busy: Vec<_> = (0..CLIENTS).map(|_| InFlight::new(pick(), 0)).collect();
    let in_flight = [1, 2, 3].map(|port| sim.endpoint(port).in_flight());
    assert!(
        in_flight.iter().zip([250, 250, 500]).all(|(count, even)| count.abs_diff(even) < 8),
        "{in_flight:?}"
    );
}
