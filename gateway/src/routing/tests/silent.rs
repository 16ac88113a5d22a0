//! Nodes without heartbeats, and nodes that have not registered with a new registry yet.

use kenger_types::feed::NodeCause;
use kenger_types::{ClusterId, Timestamp};

use super::*;
use crate::tests::CLUSTER;

fn expired(port: u16) -> Change {
    let Change::NodeDeleted { id, ns, host, port, .. } = deleted(&node("demo", port, 100)) else { panic!() };
    Change::NodeDeleted { cause: NodeCause::Expired, id, ns, host, port }
}

#[tokio::test(start_paused = true)]
async fn nodes_that_cannot_reach_the_registry_serve_while_they_respond() {
    let mut sim = Sim::new(equal(&[1, 2, 3]));
    sim.pass(10 * SECOND).await;
    sim.apply([1, 2, 3].map(|port| put(offline(port))).into());
    sim.apply([1, 2, 3].map(expired).into());
    assert_eq!(sim.ports(), [1, 2, 3]);
    assert!(sim.reason(1).unwrap().starts_with("no heartbeats since 1970-01-01T00:00:02"));
    sim.results.insert(3, REFUSED);
    sim.pass(10 * SECOND).await;
    assert_eq!(sim.ports(), [1, 2], "a silent node that refuses connections is lost");
    sim.results.clear();
    let checked = sim.pass(300 * SECOND).await;
    assert_eq!(sim.ports(), [1, 2], "another process may listen there now");
    assert!(!checked.contains(&3) && checked.contains(&1));
    let back = |port| put(with!(node("demo", port, 100), id = kenger_types::NodeId(100 + u64::from(port))));
    sim.apply(vec![back(1)]);
    assert_eq!(sim.ports(), [1], "it has half of the weight that is alive");
    sim.apply(vec![back(2), back(3)]);
    sim.pass(SECOND).await;
    assert_eq!((sim.ports(), sim.reason(1)), (vec![1, 2, 3], None));
}

#[tokio::test(start_paused = true)]
async fn a_silent_node_is_reported_as_lost_if_it_refuses_connections_or_another_program_responds() {
    let mut sim = Sim::new(equal(&[1, 2, 3, 4]));
    sim.pass(10 * SECOND).await;
    sim.apply([1, 2, 3].map(|port| put(offline(port))).into());
    sim.pass(10 * SECOND).await;
    assert!(sim.router.lost_nodes(10).is_empty());

    sim.results.extend([(2, REFUSED), (3, MISSING), (4, REFUSED)]);
    sim.pass(20 * SECOND).await;
    assert_eq!(sim.router.lost_nodes(10), [2, 3].map(kenger_types::NodeId));
}

#[tokio::test(start_paused = true)]
async fn a_partition_lasts_and_the_first_node_that_returns_does_not_get_all_traffic() {
    let mut sim = Sim::new(equal(&[1, 2, 3]));
    sim.pass(10 * SECOND).await;
    sim.apply([1, 2, 3].map(|port| put(offline(port))).into());
    sim.apply([1, 2, 3].map(expired).into());
    sim.pass(3_600 * SECOND).await;
    sim.apply(vec![put(node("demo", 1, 100))]);
    sim.pass(3_600 * SECOND).await;
    assert_eq!(sim.ports(), [1, 2, 3]);

    sim.apply([2, 3].map(expired).into());
    sim.pass(610 * SECOND).await;
    assert_eq!(sim.ports(), [1], "the registry has dropped their records after a day");
}

#[tokio::test(start_paused = true)]
async fn dead_nodes_do_not_count_as_silent() {
    let mut sim = Sim::new(equal(&[1, 2, 3]));
    sim.pass(10 * SECOND).await;
    sim.results.insert(1, REFUSED);
    sim.apply([1, 2].map(|port| put(offline(port))).into());
    sim.pass(SECOND).await;
    assert_eq!(sim.ports(), [3]);
}

#[tokio::test(start_paused = true)]
async fn nodes_that_were_replaced_one_after_another_get_nothing_although_their_addresses_respond() {
    let mut sim = Sim::new(equal(&[9]));
    // Each goes offline 25 seconds after the next one has registered.
    let second = |seconds: u16| Timestamp::from_unix_ms(u64::from(seconds) * 1_000);
    for port in 1..=5 {
        sim.apply(vec![put(with!(
            offline(port),
            created_at = second(60 * port),
            updated_at = second(60 * port + 85)
        ))]);
        sim.pass(10 * SECOND).await;
        assert_eq!(sim.ports(), [9]);
    }

    sim.pass(600 * SECOND).await;
    assert!(sim.pass(60 * SECOND).await.iter().all(|port| *port == 9), "their checks have ended");
    sim.apply(vec![deleted(&node("demo", 9, 100))]);
    assert_eq!(sim.table("demo").serving, Serving::Unavailable(NoNodeReason::AllOffline));
}

#[tokio::test(start_paused = true)]
async fn the_last_silent_node_serves_while_it_is_sick_but_not_once_another_program_responds() {
    for (status, serves) in [(500, true), (429, true), (404, false), (401, false), (302, false)] {
        let mut sim = Sim::new(equal(&[1]));
        sim.pass(10 * SECOND).await;
        sim.apply(vec![put(offline(1))]);
        sim.results.insert(1, CheckResult::Status(status));
        sim.pass(10 * SECOND).await;
        assert_eq!(!sim.ports().is_empty(), serves, "{status}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_node_survives_a_short_outage_of_the_network() {
    let mut sim = Sim::new(equal(&[1, 2]));
    sim.pass(10 * SECOND).await;
    sim.apply([1, 2].map(|port| put(offline(port))).into());
    let timed_out = CheckResult::NoConnection(ErrorKind::TimedOut);
    sim.results.extend([(1, timed_out.clone()), (2, timed_out)]);
    for port in [1, 2] {
        (0..FAILURES_MAX).for_each(|_| sim.endpoint(port).record_failure(FAILURES_MAX));
    }
    sim.pass(20 * SECOND).await;
    sim.results.remove(&1);
    sim.pass(20 * SECOND).await;
    assert_eq!(sim.ports(), [1]);
    sim.results.clear();
    sim.pass(20 * SECOND).await;
    assert_eq!(sim.ports(), [1], "the other one did not respond for too long");
}

#[tokio::test(start_paused = true)]
async fn a_silent_node_is_removed_when_it_deregisters() {
    let mut sim = Sim::new(equal(&[1, 2, 3]));
    sim.pass(10 * SECOND).await;
    sim.apply([1, 2, 3].map(|port| put(offline(port))).into());
    sim.apply([1, 2, 3].map(expired).into());
    sim.apply(vec![deleted(&node("demo", 1, 100))]);
    assert_eq!(sim.ports(), [2, 3]);
    // The registry forgets them after a day. A node that still responds may stay.
    sim.results.insert(3, REFUSED);
    sim.pass(10 * SECOND).await;
    sim.apply([2, 3].map(expired).into());
    assert_eq!((sim.ports(), sim.router.copy().unwrap().into_snapshot().silent.len()), (vec![2], 1));
    // A change of a silent node registers and expires it in one revision.
    sim.apply(vec![put(with!(offline(2), weight = 7.try_into().unwrap())), expired(2)]);
    assert_eq!((sim.ports(), sim.router.node_healths(&demo()).unwrap()[0].node.weight.get()), (vec![2], 7));
}

#[tokio::test(start_paused = true)]
async fn silent_nodes_of_a_snapshot_serve_after_a_restart() {
    let mut event = snapshot(20, &["demo"], vec![node("demo", 3, 1)]);
    event.silent = vec![offline(1), offline(2)];
    let sim = Sim {
        router: Router::new([demo()], 1, HealthConfig::default()),
        results: [(2, REFUSED)].into(),
        dead: Vec::new(),
        revision: 20,
    };
    sim.router.apply([FeedUpdate::Snapshot(event)]).unwrap();
    assert_eq!(sim.ports(), [1, 2, 3]);
    sim.pass(10 * SECOND).await;
    assert_eq!(sim.ports(), [1, 3]);
    let cached = sim.router.copy().unwrap().into_snapshot();
    assert_eq!((cached.nodes.len(), cached.silent.len()), (1, 2));
}

#[tokio::test(start_paused = true)]
async fn nodes_that_have_not_registered_with_a_new_registry_yet_are_silent() {
    let sim = Sim::new(equal(&[1, 2]));
    sim.pass(10 * SECOND).await;
    let new = |revision, nodes| {
        let mut event = snapshot(revision, &[], nodes);
        event.cluster_id = ClusterId(99);
        event
    };
    assert!(sim.router.apply([FeedUpdate::Snapshot(new(900, Vec::new()))]).is_err());
    let event = with!(new(900, Vec::new()), replaces = vec![CLUSTER]);
    sim.router.apply([FeedUpdate::Snapshot(event)]).unwrap();
    assert_eq!((sim.ports(), sim.router.position().unwrap().0), (vec![1, 2], ClusterId(99)));
    assert!(sim.reason(1).unwrap().contains("not registered yet"));
    sim.router.apply([FeedUpdate::Snapshot(new(901, Vec::new()))]).unwrap();
    assert_eq!(sim.ports(), [1, 2], "another snapshot makes no difference");
    let registered = vec![Change::NamespacePut { namespace: namespace("demo") }, put(node("demo", 1, 100))];
    sim.router.apply([FeedUpdate::Change(change(902, registered))]).unwrap();
    assert_eq!((sim.ports(), sim.reason(1)), (vec![1], None), "the registered nodes have half of the weight");
    sim.router.apply([FeedUpdate::Change(change(903, vec![put(node("demo", 2, 100))]))]).unwrap();
    assert_eq!(sim.ports(), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn dead_nodes_of_a_replaced_registry_are_removed() {
    let mut sim = Sim::new(equal(&[1, 2, 3]));
    sim.pass(10 * SECOND).await;
    sim.endpoint(1).record_connect_error(ErrorKind::ConnectionRefused);
    sim.router.update_reachability();
    let event = with!(snapshot(900, &[], Vec::new()), replaces = vec![CLUSTER]);
    sim.router.apply([FeedUpdate::Snapshot(with!(event, cluster_id = ClusterId(99)))]).unwrap();
    let remembered = |sim: &Sim| sim.router.copy().unwrap().into_snapshot().silent.len();
    assert_eq!((sim.ports(), remembered(&sim)), (vec![2, 3], 2));
    sim.results.insert(2, REFUSED);
    sim.pass(10 * SECOND).await;
    assert_eq!((sim.ports(), remembered(&sim)), (vec![3], 1));
}
