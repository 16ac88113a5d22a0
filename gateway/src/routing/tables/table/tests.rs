//! Tests the selection of nodes, and the choice among them.

use super::Presence::{Lost, Online, Silent};
use super::*;
use crate::routing::nodes::endpoint::Endpoints;
use crate::routing::tables::selection::Health;
use crate::routing::tables::selection::Health::{Healthy, Starting, Unhealthy, Unreachable};
use crate::routing::versions::version_traffic::VersionSlot;
use crate::tests::node;

fn table(nodes: &[(u16, u16, Presence, Health)]) -> Table {
    table_with_draining(nodes, &[])
}

/// `draining` has the ports of the draining nodes.
fn table_with_draining(nodes: &[(u16, u16, Presence, Health)], draining: &[u16]) -> Table {
    let mut endpoints = Endpoints::new(1);
    let endpoints: Vec<_> = nodes
        .iter()
        .map(|(port, weight, ..)| {
            let node = node("demo", *port, *weight);
            endpoints.acquire(kenger_types::NamespaceId(1), &(node.host, node.port).into(), &Arc::default())
        })
        .collect();
    let candidates =
        nodes.iter().zip(&endpoints).map(|((_, weight, presence, health), endpoint)| Candidate {
            endpoint,
            weight: *weight,
            addresses: 1,
            is_replica: false,
            presence: *presence,
            lifetime: (0, 0),
            health: *health,
            is_draining: draining.contains(&endpoint.port.get()),
            is_ejected: false,
            reports_failure: false,
            returns_errors: false,
            share_percent: 100,
            version: "",
            position: Some(0),
            version_slot: VersionSlot::default(),
            side: None,
            role: Role::Other,
            is_awaited: false,
            is_withheld: false,
            is_outgoing: false,
            accepts_connections: *health != Unreachable,
        });
    let candidates: Vec<_> = candidates.collect();
    Table::build(Revision(1), 50, None, &Balancing::default(), &candidates)
}

fn ports(table: &Table) -> Vec<u16> {
    table.endpoints().map(|endpoint| endpoint.port.get()).collect()
}

fn serving(nodes: &[(u16, u16, Presence, Health)]) -> (Serving, Vec<u16>) {
    let table = table(nodes);
    (table.serving, ports(&table))
}

#[test]
fn only_healthy_nodes_serve_while_they_have_half_of_the_weight() {
    let nodes = [
        (1, 100, Online, Healthy),
        (2, 0, Online, Healthy),
        (3, 100, Online, Unhealthy),
        (4, 1_000, Online, Starting),
        (5, 1_000, Online, Unreachable),
        (6, 10, Silent, Healthy),
    ];
    assert_eq!(serving(&nodes), (Serving::Normal, vec![1]));
}

#[test]
fn a_canary_does_not_get_all_traffic_when_the_other_nodes_fail_their_checks() {
    let both = [(1, 200, Online, Unhealthy), (2, 1, Online, Healthy), (3, 100, Online, Starting)];
    assert_eq!(serving(&both), (Serving::Panic, vec![1, 2]));
    let dead = [(1, 200, Online, Unreachable), (2, 1, Online, Healthy)];
    assert_eq!(serving(&dead), (Serving::Normal, vec![2]), "a dead node does not serve");
}

#[test]
fn if_no_node_passes_its_checks_all_reachable_nodes_serve() {
    let nodes = [
        (1, 1, Online, Unhealthy),
        (2, 1, Online, Starting),
        (3, 1, Online, Unreachable),
        (4, 0, Online, Healthy),
    ];
    assert_eq!(serving(&nodes), (Serving::Panic, vec![1, 2]));
    assert_eq!(serving(&nodes[1..]), (Serving::Normal, vec![2]));
    assert_eq!(serving(&nodes[2..]), (Serving::Panic, vec![3]));
}

#[test]
fn silent_nodes_serve_while_most_of_the_weight_is_silent() {
    let cut = [(1, 100, Silent, Healthy), (2, 100, Silent, Healthy), (3, 1, Online, Healthy)];
    assert_eq!(serving(&cut), (Serving::Normal, vec![1, 2, 3]));
    let one = [(1, 100, Silent, Healthy), (2, 100, Online, Healthy)];
    assert_eq!(serving(&one), (Serving::Normal, vec![2]));
    let and_the_other_is_dead = [(1, 100, Silent, Healthy), (2, 100, Online, Unreachable)];
    assert_eq!(serving(&and_the_other_is_dead), (Serving::Normal, vec![1]));
    let lost = [(1, 100, Lost, Healthy), (2, 100, Silent, Healthy), (3, 10, Online, Healthy)];
    assert_eq!(serving(&lost), (Serving::Normal, vec![2, 3]));
}

#[test]
fn draining_nodes_serve_only_while_no_other_node_is_healthy() {
    let nodes = [(1, 100, Online, Healthy), (2, 1, Online, Healthy), (3, 100, Online, Starting)];
    let without_first = table_with_draining(&nodes, &[1]);
    assert_eq!((without_first.serving, ports(&without_first)), (Serving::Normal, vec![2]));
    let mut random = fastrand::Rng::with_seed(3);
    let retried = without_first.pick(&mut random, &Choice::Random, None, |endpoint| endpoint.port.get() != 1);
    assert!(retried.is_some(), "it may still serve if no other node can");
    assert_eq!(ports(&table_with_draining(&nodes, &[1, 2])), [1, 2], "the new node is not ready");
    assert_eq!(ports(&table_with_draining(&nodes[..1], &[1])), [1]);
}

#[test]
fn a_table_without_endpoints_has_the_reason() {
    assert_eq!(table(&[]).serving, Serving::Unavailable(NoNodeReason::NoNodes));
    assert_eq!(table(&[(1, 100, Lost, Healthy)]).serving, Serving::Unavailable(NoNodeReason::AllOffline));
    let weightless = table(&[(1, 0, Online, Healthy), (2, 100, Lost, Healthy)]);
    assert_eq!(weightless.serving, Serving::Unavailable(NoNodeReason::AllWeightsZero));
    assert!(weightless.pick(&mut fastrand::Rng::with_seed(0), &Choice::Random, None, |_| false).is_none());
}

#[test]
fn an_endpoint_that_was_tried_is_not_picked_again() {
    let table = table(&[(1, 10_000, Online, Healthy), (2, 1, Online, Healthy)]);
    let mut random = fastrand::Rng::with_seed(3);
    for _ in 0..1_000 {
        let picked = table.pick(&mut random, &Choice::Random, None, |endpoint| endpoint.port.get() == 1);
        assert_eq!(picked.unwrap().endpoint.port.get(), 2);
    }
    assert!(table.pick(&mut random, &Choice::Random, None, |_| true).is_none());
}

#[test]
fn a_request_that_failed_on_all_healthy_nodes_is_sent_to_another_one() {
    let table = table(&[
        (1, 100, Online, Healthy),
        (2, 100, Online, Unreachable),
        (3, 0, Online, Healthy),
        (4, 100, Lost, Healthy),
    ]);
    let mut random = fastrand::Rng::with_seed(3);
    assert_eq!(table.pick(&mut random, &Choice::Random, None, |_| false).unwrap().endpoint.port.get(), 1);
    assert_eq!(
        table
            .pick(&mut random, &Choice::Random, None, |endpoint| endpoint.port.get() == 1)
            .unwrap()
            .endpoint
            .port
            .get(),
        2
    );
    assert!(table.pick(&mut random, &Choice::Random, None, |endpoint| endpoint.port.get() < 3).is_none());
}

#[test]
fn an_unreachable_endpoint_is_picked_only_if_there_is_no_other() {
    let table = table(&[(1, 10_000, Online, Healthy), (2, 1, Online, Healthy)]);
    table.endpoints().next().unwrap().record_connect_error(std::io::ErrorKind::ConnectionRefused);
    let mut random = fastrand::Rng::with_seed(3);
    for _ in 0..1_000 {
        assert_eq!(table.pick(&mut random, &Choice::Random, None, |_| false).unwrap().endpoint.port.get(), 2);
        let last = table.pick(&mut random, &Choice::Random, None, |endpoint| endpoint.port.get() == 2);
        assert_eq!(last.unwrap().endpoint.port.get(), 1);
    }
}
