//! Tests the router with events, check results and failed requests in simulated time.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use kenger_testkit::with;
use kenger_types::api::NodeHeard;
use kenger_types::feed::Change;
use kenger_types::{NamespaceName, Node, NodeStatus, Port, Revision};
use tokio::time::Instant;

use super::*;
use crate::config::HealthConfig;
use crate::tests::{change, deleted, namespace, node, put, snapshot};

mod affinity;
mod doubts;
mod failover;
mod names;
mod outliers;
mod policy;
mod renames;
mod silent;
mod slow_start;
mod split;

const GOOD: CheckResult = CheckResult::Status(200);
const MISSING: CheckResult = CheckResult::Status(404);
const BROKEN: CheckResult = CheckResult::Status(500);
const REFUSED: CheckResult = CheckResult::NoConnection(ErrorKind::ConnectionRefused);
const SECOND: Duration = Duration::from_secs(1);

/// A router with simulated nodes.
struct Sim {
    router: Router,
    /// The results of health checks, by port. All other ports are healthy.
    results: BTreeMap<u16, CheckResult>,
    /// The registry hears nothing from the nodes with these ports. All others register whenever they have failed.
    dead: Vec<u16>,
    revision: u64,
}

fn demo() -> NamespaceName {
    "demo".parse().unwrap()
}

impl Sim {
    fn new(nodes: Vec<Node>) -> Self {
        Self::of(HealthConfig::default(), &["demo"], nodes)
    }

    fn of(config: HealthConfig, names: &[&str], nodes: Vec<Node>) -> Self {
        let router = Router::new(names.iter().map(|name| name.parse().unwrap()), 1, config);
        router.apply([FeedUpdate::Snapshot(snapshot(10, names, nodes))]).unwrap();
        Self { router, results: BTreeMap::new(), dead: Vec::new(), revision: 10 }
    }

    fn apply(&mut self, changes: Vec<Change>) {
        self.revision += 1;
        self.router.apply([FeedUpdate::Change(change(self.revision, changes))]).unwrap();
    }

    /// Lets time pass and makes the health checks that are due. Returns the ports that were checked.
    async fn pass(&self, time: Duration) -> Vec<u16> {
        let end = Instant::now() + time;
        let mut checked = Vec::new();
        self.router.update_reachability();
        while let Some(next) = self.router.next_check(100).filter(|next| *next <= end) {
            tokio::time::advance(next.saturating_duration_since(Instant::now())).await;
            let checks = self.router.take_due_checks(100);
            checked.extend(checks.iter().map(|check| check.endpoint.port.get()));
            let result =
                |check: &DueCheck| self.results.get(&check.endpoint.port.get()).cloned().unwrap_or(GOOD);
            self.router.record_checks(checks.iter().map(|check| (check.id, result(check))));
            self.router.update_reachability();
            self.router.confirm(&|id| {
                let mut heard = NodeHeard::never(id);
                heard.registered_ms_ago = Some(0);
                let is_dead = self.dead.iter().any(|port| id.0 == u64::from(*port));
                (!is_dead).then(|| Confirmation { heard, asked_at: Instant::now() })
            });
        }
        tokio::time::advance(end.saturating_duration_since(Instant::now())).await;
        self.router.record_checks([]);
        checked
    }

    fn table(&self, name: &str) -> Arc<Table> {
        self.router.table(&name.parse().unwrap()).unwrap().load_full()
    }

    fn ports(&self) -> Vec<u16> {
        self.table("demo").endpoints().map(|endpoint| endpoint.port.get()).collect()
    }

    /// Returns the reason why the node at this port is not healthy.
    fn reason(&self, port: u16) -> Option<String> {
        let port = Port::try_from(i64::from(port)).unwrap();
        let nodes = self.router.node_healths(&demo()).unwrap();
        nodes.into_iter().find(|health| health.node.port == port)?.reason
    }

    fn endpoint(&self, port: u16) -> Arc<Endpoint> {
        let table = self.table("demo");
        Arc::clone(table.endpoints().find(|endpoint| endpoint.port.get() == port).unwrap())
    }
}

fn equal(ports: &[u16]) -> Vec<Node> {
    ports.iter().map(|port| node("demo", *port, 100)).collect()
}

fn offline(port: u16) -> Node {
    with!(node("demo", port, 100), status = NodeStatus::Offline)
}

#[tokio::test(start_paused = true)]
async fn two_bad_checks_in_a_row_take_a_node_out_of_the_table() {
    let mut sim = Sim::new(equal(&[1, 2]));
    sim.pass(10 * SECOND).await;
    sim.results.insert(1, BROKEN);
    while sim.pass(SECOND / 20).await.is_empty() {}
    assert_eq!(sim.ports(), [1, 2]);
    sim.pass(6 * SECOND).await;
    assert_eq!((sim.ports(), sim.reason(1).as_deref()), (vec![2], Some("500 from /api/status")));
    sim.results.clear();
    sim.pass(6 * SECOND).await;
    assert_eq!((sim.ports(), sim.reason(1)), (vec![1, 2], None));
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_name_has_no_address_gets_no_requests() {
    let mut sim = Sim::new(equal(&[1, 2]));
    sim.pass(10 * SECOND).await;
    sim.results.insert(1, CheckResult::LocalError(ErrorKind::NotFound));
    sim.pass(20 * SECOND).await;
    assert_eq!((sim.ports(), sim.reason(1).as_deref()), (vec![2], Some("its name has no address")));
}

#[tokio::test(start_paused = true)]
async fn all_nodes_serve_soon_after_an_interruption_of_the_network() {
    let config = HealthConfig { interval: 30 * SECOND, ..HealthConfig::default() };
    let ports = Vec::from_iter(1..=20);
    let mut sim = Sim::of(config, &["demo"], equal(&ports));
    sim.pass(60 * SECOND).await;
    for port in &ports {
        sim.results.insert(*port, CheckResult::NoConnection(ErrorKind::TimedOut));
    }
    sim.pass(100 * SECOND).await;
    sim.results.clear();
    while sim.pass(SECOND / 20).await.is_empty() {}
    sim.pass(SECOND).await;
    assert_eq!(sim.ports(), ports);
}

#[tokio::test(start_paused = true)]
async fn a_refused_connection_takes_a_node_out_of_its_own_table_until_it_passes_a_check() {
    let nodes =
        vec![node("demo", 1, 100), node("demo", 2, 100), node("other", 1, 100), node("other", 3, 100)];
    let mut sim = Sim::of(HealthConfig::default(), &["demo", "other"], nodes);
    sim.pass(10 * SECOND).await;
    sim.endpoint(1).record_connect_error(ErrorKind::ConnectionRefused);
    sim.results.insert(1, REFUSED);
    sim.router.update_reachability();
    assert_eq!((sim.ports(), sim.table("other").endpoints().count()), (vec![2], 2));

    // Otherwise the other namespace would notice at its next check, whose time is random.
    let other = sim.table("other");
    let same_address = other.endpoints().find(|endpoint| endpoint.port.get() == 1).unwrap();
    same_address.record_connect_error(ErrorKind::ConnectionRefused);
    let checked = sim.pass(3 * SECOND).await.into_iter().filter(|port| *port == 1).count();
    assert!((8..=12).contains(&checked), "{checked} checks at growing intervals, for two namespaces");
    assert_eq!(sim.reason(1).as_deref(), Some("connection refused"));
    sim.results.insert(1, BROKEN);
    sim.pass(6 * SECOND).await;
    assert_eq!(sim.ports(), [2], "it accepts connections again, but is not ready yet");
    sim.results.clear();
    sim.pass(SECOND).await;
    assert_eq!((sim.ports(), sim.table("other").endpoints().count()), (vec![1, 2], 2));
}

#[tokio::test(start_paused = true)]
async fn a_draining_node_is_needed_only_while_its_own_namespace_has_no_other_node() {
    let nodes =
        vec![node("demo", 1, 100), node("demo", 2, 100), node("other", 1, 100), node("other", 3, 100)];
    let mut sim = Sim::of(HealthConfig::default(), &["demo", "other"], nodes);
    sim.pass(10 * SECOND).await;
    let weight = node("demo", 1, 100).weight;
    sim.apply(vec![put(with!(node("demo", 1, 0), draining_weight = Some(weight)))]);
    assert_eq!(sim.ports(), [2]);
    assert!(sim.router.draining().is_empty(), "the other namespace still uses the address");
    let is_notified = async || tokio::time::timeout(SECOND, sim.router.report_due.notified()).await.is_ok();
    assert!(!is_notified().await);
    sim.endpoint(2).record_connect_error(ErrorKind::ConnectionRefused);
    sim.router.update_reachability();
    assert!(is_notified().await && sim.router.draining()[0].1.needed);
}

#[tokio::test(start_paused = true)]
async fn failed_checks_of_one_namespace_do_not_take_out_the_node_of_another_at_that_address() {
    let nodes =
        vec![node("demo", 1, 100), node("demo", 2, 100), node("other", 1, 100), node("other", 3, 100)];
    let sim = Sim::of(HealthConfig::default(), &["demo", "other"], nodes);
    sim.pass(10 * SECOND).await;

    (0..FAILURES_MAX).for_each(|_| sim.endpoint(1).record_failure(FAILURES_MAX));
    sim.router.update_reachability();
    assert_eq!((sim.ports(), sim.table("other").endpoints().count()), (vec![2], 2));
    assert_eq!(sim.router.endpoint_totals(10).0.len(), 3, "metrics list each address once");
}

#[tokio::test(start_paused = true)]
async fn the_draining_nodes_of_all_namespaces_come_first_in_turn() {
    let nodes = [node("demo", 1, 0), node("demo", 2, 0), node("demo", 3, 0), node("other", 4, 0)];
    let draining = nodes.map(|node| with!(node, draining_weight = Some(100.try_into().unwrap())));
    let sim = Sim::of(HealthConfig::default(), &["demo", "other"], draining.into());
    sim.pass(10 * SECOND).await;

    let ids: Vec<_> = sim.router.draining().iter().map(|(_, node)| node.id.0).collect();
    assert_eq!(ids, [1, 4, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_canary_does_not_get_all_traffic_when_the_checks_of_the_other_nodes_hang() {
    let mut sim = Sim::new(vec![node("demo", 1, 1_000), node("demo", 2, 10)]);
    sim.pass(10 * SECOND).await;
    sim.results.insert(1, CheckResult::NoResponse(ErrorKind::TimedOut));
    sim.pass(60 * SECOND).await;
    assert_eq!((sim.ports(), sim.table("demo").serving), (vec![1, 2], Serving::Panic));
    (0..FAILURES_MAX).for_each(|_| sim.endpoint(1).record_failure(FAILURES_MAX));
    sim.router.update_reachability();
    assert_eq!(sim.ports(), [2], "requests get no response either");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_passes_its_checks_but_breaks_requests_returns_after_growing_waits() {
    let sim = Sim::new(equal(&[1, 2]));
    sim.pass(10 * SECOND).await;
    let one = sim.endpoint(1);
    let mut times_in = 0;
    for _ in 0..1_000 {
        sim.pass(SECOND / 100).await;
        if sim.ports() == [1, 2] {
            times_in += 1;
            (0..FAILURES_MAX).for_each(|_| one.record_failure(FAILURES_MAX));
        }
    }
    assert!((4..=9).contains(&times_in), "{times_in} times in ten seconds");
}

#[tokio::test(start_paused = true)]
async fn a_new_node_takes_traffic_after_its_first_good_check() {
    let mut sim = Sim::new(equal(&[1]));
    assert_eq!(sim.ports(), [1], "the first nodes serve at once");
    sim.results.insert(2, BROKEN);
    sim.apply(vec![put(node("demo", 2, 10_000))]);
    assert_eq!((sim.ports(), sim.reason(2).as_deref()), (vec![1], Some("not checked yet")));
    let checked = sim.pass(10 * SECOND).await.into_iter().filter(|port| *port == 2).count();
    assert!(checked > 10, "a node that is not ready is checked often, and not {checked} times");
    assert_eq!((sim.ports(), sim.reason(2).as_deref()), (vec![1], Some("500 from /api/status")));
    sim.results.clear();
    sim.pass(SECOND).await;
    assert_eq!(sim.ports(), [1, 2]);
    sim.apply(vec![deleted(&node("demo", 2, 100))]);
    sim.apply(vec![put(node("demo", 2, 100))]);
    assert_eq!(sim.ports(), [1], "it is a new process");
}

#[tokio::test(start_paused = true)]
async fn services_without_the_health_path_are_healthy_except_for_their_dead_nodes() {
    let mut sim = Sim::new(equal(&[1, 2, 3, 4]));
    sim.results.extend([(1, MISSING), (2, MISSING), (3, REFUSED), (4, BROKEN)]);
    sim.pass(10 * SECOND).await;
    assert_eq!((sim.ports(), sim.table("demo").serving), (vec![1, 2], Serving::Normal));
    sim.apply(vec![put(node("demo", 5, 100))]);
    sim.results.insert(5, MISSING);
    sim.pass(SECOND).await;
    assert_eq!(sim.ports(), [1, 2, 5]);
}

#[tokio::test(start_paused = true)]
async fn nodes_of_one_version_must_respond_alike_to_checks() {
    let version = |port, version: &str| {
        let metadata = serde_json::from_value(serde_json::json!({ "version": version })).unwrap();
        with!(node("demo", port, 100), metadata = metadata)
    };
    let nodes =
        vec![version(1, "v1"), version(2, "v1"), version(3, "v2"), version(4, "v2"), version(5, "v2")];
    let mut sim = Sim::new(nodes);
    // Only the new version has the health path, and one of its nodes does not find it.
    sim.results.extend([(1, MISSING), (2, MISSING), (5, MISSING)]);
    sim.pass(10 * SECOND).await;
    assert_eq!((sim.ports(), sim.reason(5).as_deref()), (vec![1, 2, 3, 4], Some("404 from /api/status")));
    sim.apply(vec![deleted(&node("demo", 3, 1)), deleted(&node("demo", 4, 1))]);
    assert_eq!(sim.ports(), [1, 2, 5], "no node of its version has the path any more");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_registers_again_must_pass_a_check_first() {
    let sim = Sim::new(equal(&[1, 2]));
    sim.pass(10 * SECOND).await;
    let again = with!(node("demo", 1, 100), id = kenger_types::NodeId(99));
    let events = [
        FeedUpdate::Change(change(11, vec![deleted(&node("demo", 1, 100))])),
        FeedUpdate::Change(change(12, vec![put(again)])),
    ];
    sim.router.apply(events).unwrap();
    assert_eq!(sim.ports(), [2], "although both events were applied together");
    sim.pass(SECOND).await;
    assert_eq!(sim.ports(), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn if_checks_are_off_only_unreachable_and_silent_nodes_are_checked() {
    let mut sim =
        Sim::of(HealthConfig { is_on: false, ..HealthConfig::default() }, &["demo"], equal(&[1, 2]));
    sim.apply(vec![put(node("demo", 3, 100))]);
    assert_eq!((sim.ports(), sim.pass(60 * SECOND).await), (vec![1, 2, 3], Vec::new()));
    sim.endpoint(1).record_connect_error(ErrorKind::ConnectionRefused);
    sim.results.insert(1, REFUSED);
    assert!(sim.pass(SECOND).await.len() > 2);
    assert_eq!(sim.ports(), [2, 3]);
    sim.results.insert(1, CheckResult::Connected);
    sim.pass(SECOND).await;
    assert_eq!((sim.ports(), sim.pass(60 * SECOND).await), (vec![1, 2, 3], Vec::new()));
    // Only a check finds out that a silent node is dead.
    sim.apply([1, 2].map(|port| put(offline(port))).into());
    sim.results.insert(1, REFUSED);
    let checked = sim.pass(60 * SECOND).await;
    assert!(checked.contains(&2) && !checked.contains(&3), "{checked:?}");
    assert_eq!((sim.ports(), sim.router.lost_nodes(10)), (vec![3], vec![kenger_types::NodeId(1)]));
}

#[tokio::test(start_paused = true)]
async fn events_before_a_rejected_one_remain_applied() {
    let sim = Sim::new(equal(&[1]));
    let first = FeedUpdate::Change(change(11, vec![put(node("demo", 1, 0)), put(node("demo", 2, 1))]));
    let again = FeedUpdate::Change(change(11, vec![put(node("demo", 3, 1))]));
    assert!(sim.router.apply([first, again]).is_err());
    assert_eq!((sim.ports(), sim.router.position().unwrap().1), (vec![2], Revision(11)));
}

#[tokio::test(start_paused = true)]
async fn an_endpoint_is_live_while_a_table_contains_it() {
    let mut sim = Sim::new(equal(&[1, 2]));
    let removed = sim.router.endpoint_removed();
    let endpoints = [sim.endpoint(1), sim.endpoint(2)];
    let live = || endpoints.iter().map(|endpoint| endpoint.is_live()).collect::<Vec<_>>();
    sim.apply(vec![put(node("demo", 2, 50))]);
    assert!(live() == [true, true] && !removed.has_changed().unwrap());
    sim.apply(vec![deleted(&node("demo", 1, 100))]);
    assert!(live() == [false, true] && removed.has_changed().unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_table_is_rebuilt_only_if_a_change_affects_its_traffic() {
    let nodes = vec![node("demo", 1, 100), node("demo", 2, 100), node("other", 3, 100)];
    let mut sim = Sim::of(HealthConfig::default(), &["demo", "other"], nodes);
    sim.pass(10 * SECOND).await;
    let tables = |sim: &Sim| [sim.table("demo"), sim.table("other")];
    let replaced = |sim: &Sim, before: &[Arc<Table>; 2]| -> Vec<bool> {
        tables(sim).iter().zip(before).map(|(now, before)| !Arc::ptr_eq(now, before)).collect()
    };
    let before = tables(&sim);
    sim.apply(vec![put(node("demo", 7, 0))]);
    sim.results.insert(7, BROKEN);
    sim.pass(20 * SECOND).await;
    sim.apply(vec![deleted(&node("demo", 7, 0))]);
    assert_eq!(replaced(&sim, &before), [false, false]);
    sim.apply(vec![put(node("other", 3, 50))]);
    assert_eq!(replaced(&sim, &before), [false, true]);
    // The first response after a registration changes the gateway's vote.
    sim.pass(10 * SECOND).await;
    let before = tables(&sim);
    sim.results.insert(1, BROKEN);
    sim.pass(10 * SECOND).await;
    assert_eq!(replaced(&sim, &before), [true, false]);
}

#[test]
fn the_reason_why_a_table_is_empty_is_kept_up_to_date() {
    let mut sim = Sim::new(Vec::new());
    assert_eq!(sim.table("demo").serving, Serving::Unavailable(NoNodeReason::NoNodes));
    sim.apply(vec![put(node("demo", 1, 0))]);
    assert_eq!(sim.table("demo").serving, Serving::Unavailable(NoNodeReason::AllWeightsZero));
    sim.apply(vec![deleted(&node("demo", 1, 0))]);
    assert_eq!(sim.table("demo").serving, Serving::Unavailable(NoNodeReason::NoNodes));
    let gone = namespace("demo");
    sim.apply(vec![Change::NamespaceDeleted { id: gone.id, name: gone.name }]);
    assert_eq!(sim.table("demo").serving, Serving::Unavailable(NoNodeReason::NoSuchNamespace));
}

#[tokio::test(start_paused = true)]
async fn results_for_an_old_health_path_do_not_count_for_a_new_one() {
    let mut sim = Sim::new(equal(&[1, 2]));
    sim.results.insert(1, BROKEN);
    sim.pass(10 * SECOND).await;
    assert_eq!(sim.ports(), [2]);
    let with_path = with!(namespace("demo"), health_path = "/other".parse().unwrap());
    sim.apply(vec![Change::NamespacePut { namespace: with_path }]);
    assert_eq!(sim.ports(), [1, 2], "the new path has not been checked yet");
    let checks = sim.router.take_due_checks(10);
    assert!(
        checks.len() == 2 && checks.iter().all(|check| check.path.as_ref().unwrap().as_str() == "/other")
    );
}

#[tokio::test(start_paused = true)]
async fn a_check_is_ineffective_until_a_node_returns_the_expected_status() {
    let mut sim = Sim::new(equal(&[1, 2]));
    let statuses =
        |sim: &Sim| Vec::from_iter(sim.router.ineffective_checks(10).iter().map(|check| check.status));
    for status in [400, 301, 401, 404, 204] {
        sim.results = [1, 2].map(|port| (port, CheckResult::Status(status))).into();
        sim.pass(10 * SECOND).await;
        assert_eq!((sim.ports(), statuses(&sim)), (vec![1, 2], vec![status]));
    }

    sim.results.remove(&1);
    sim.pass(10 * SECOND).await;
    assert_eq!((sim.ports(), statuses(&sim)), (vec![1], vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_gateway_that_differs_from_the_registry_has_no_revision_until_the_next_snapshot() {
    let mut sim = Sim::new(equal(&[1]));
    sim.apply(vec![put(node("demo", 2, 100))]);
    let other_history = FeedUpdate::Reached(Revision(11), Some(kenger_types::FeedDigest::default()));
    sim.router.apply([other_history]).unwrap_err();
    assert_eq!(sim.router.resumable_position().unwrap().1, Revision(0));

    sim.router.apply([FeedUpdate::Snapshot(snapshot(11, &["demo"], equal(&[3])))]).unwrap();
    assert_eq!(sim.router.resumable_position().unwrap().1, Revision(11));
}
