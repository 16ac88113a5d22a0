//! Tests the table of gateways with times of their own.

use std::collections::BTreeMap;

use kenger_types::gateway::{DrainingNode, GatewayStatus, Ingress, NamespaceTraffic, VersionTraffic};
use kenger_types::{ClusterId, NodeId, ProcessId, reason};

use super::*;
use crate::gateways::Draining;
use crate::gateways::known::SILENT_AFTER;

const SECOND: Duration = Duration::from_secs(1);

/// A report of the gateway `edge`, which serves the namespace `web`.
fn report(process: u128, seq: u64, revision: u64, uptime: Duration) -> GatewayReport {
    let traffic = VersionTraffic { requests: seq * 100, ..VersionTraffic::default() };
    let traffic = NamespaceTraffic {
        versions: BTreeMap::from([("v1".to_owned(), traffic)]),
        ..NamespaceTraffic::default()
    };
    GatewayReport {
        gateway: "edge".parse().unwrap(),
        process: ProcessId(process),
        seq,
        cluster_id: ClusterId(1),
        revision: Revision(revision),
        version: "0.2.0".to_owned(),
        uptime_ms: millis(uptime),
        stopped: false,
        namespaces: BTreeMap::from([("web".parse().unwrap(), traffic)]),
        draining: Vec::new(),
        more_draining: false,
        nodes: Vec::new(),
    }
}

fn reader(name: &str, revision: u64, polls: bool) -> Reader {
    let name = name.parse().unwrap();
    Reader {
        name,
        process: None,
        namespaces: BTreeSet::new(),
        scope: BTreeSet::new(),
        revision: Revision(revision),
        polls,
        foreign_cluster: None,
        rejection: None,
        only_if_known: false,
    }
}

fn routes_by(revision: u64) -> Condition {
    Condition {
        revision: Revision(revision),
        namespace: Some("web".parse().unwrap()),
        draining: None,
        is_for_routes: false,
    }
}

fn drained(revision: u64, is_last: bool) -> Condition {
    Condition { draining: Some(Draining { id: NodeId(7), is_last }), ..routes_by(revision) }
}

/// Returns the reasons why the condition is not met.
fn reasons(table: &mut GatewayTable, condition: &Condition, now: Instant) -> Vec<String> {
    table.delays(condition, now).1.into_iter().map(|delay| delay.reason).collect()
}

/// Returns all parts of the list. `newest` is the revision of the registry.
fn list(table: &mut GatewayTable, newest: u64, now: Instant) -> Vec<WithDiagnostics<Gateway>> {
    let (mut gateways, mut after) = table.list(None, Revision(newest), now);
    while after.is_some() {
        let (part, last) = table.list(after.as_ref(), Revision(newest), now);
        gateways.extend(part);
        after = last;
    }
    gateways
}

fn start() -> (GatewayTable, Instant) {
    (GatewayTable::default(), Instant::now() + 3_600 * SECOND)
}

#[test]
fn a_change_is_in_force_when_every_gateway_of_the_namespace_has_reported_it() {
    let (mut table, now) = start();
    assert_eq!(table.delays(&routes_by(5), now), (0, Vec::new()), "there are no gateways");
    table.report(report(1, 1, 4, SECOND), now);
    assert_eq!(reasons(&mut table, &routes_by(5), now), ["has not reported the change yet"]);
    let elsewhere = Condition { namespace: Some("shop".parse().unwrap()), ..routes_by(5) };
    assert_eq!(table.delays(&elsewhere, now), (0, Vec::new()));
    table.report(report(1, 2, 5, SECOND), now);
    assert_eq!(table.delays(&routes_by(5), now), (1, Vec::new()));
    table.report(report(1, 1, 4, SECOND), now);
    assert_eq!(table.delays(&routes_by(5), now), (1, Vec::new()), "a late report is ignored");
}

#[test]
fn a_silent_gateway_is_named_and_later_forgotten() {
    let (mut table, now) = start();
    table.report(report(1, 1, 4, SECOND), now);
    assert_eq!(
        reasons(&mut table, &routes_by(5), now + 40 * SECOND),
        ["silent for 40 s; if it is dead, remove it with `kengerctl gateway forget`"]
    );
    // The system of a frozen gateway takes data for it.
    let sent = Reader { process: Some(ProcessId(1)), ..reader("edge", 5, false) };
    table.note(sent, now + 40 * SECOND);
    assert_eq!(table.delays(&routes_by(5), now + 40 * SECOND).0, 0);
    assert_eq!(list(&mut table, 6, now + 40 * SECOND)[0].status, GatewayStatus::Silent);
    assert_eq!(list(&mut table, 6, now + 40 * SECOND)[0].lag, 2);
    assert!(list(&mut table, 6, now + 600 * SECOND).is_empty());
}

#[test]
fn a_restarted_gateway_replaces_its_earlier_process_unless_that_still_reports() {
    let (mut table, now) = start();
    table.report(report(1, 1, 4, 60 * SECOND), now);
    table.report(report(2, 1, 5, SECOND), now + 4 * SECOND);
    assert_eq!(
        list(&mut table, 5, now + 4 * SECOND).len(),
        2,
        "the earlier one may be finishing its requests"
    );
    table.report(report(2, 2, 5, 2 * SECOND), now + 5 * SECOND);
    assert_eq!(list(&mut table, 5, now + 5 * SECOND).len(), 1);
    // It has handed over its sockets, and finishes its requests.
    table.report(report(1, 2, 4, 65 * SECOND), now + 5 * SECOND);
    table.report(report(2, 3, 5, 3 * SECOND), now + 6 * SECOND);
    assert_eq!(reasons(&mut table, &routes_by(5), now + 6 * SECOND), ["has not reported the change yet"]);
    let last = GatewayReport { stopped: true, ..report(1, 3, 5, 66 * SECOND) };
    table.report(last, now + 6 * SECOND);
    assert_eq!(table.delays(&routes_by(5), now + 6 * SECOND), (1, Vec::new()));
    // A note of the member that has sent it data comes late.
    table.note(Reader { process: Some(ProcessId(1)), ..reader("edge", 5, false) }, now + 6 * SECOND);
    assert_eq!(list(&mut table, 5, now + 6 * SECOND).len(), 1);
}

#[test]
fn a_node_is_drained_when_no_gateway_has_requests_for_it() {
    let (mut table, now) = start();
    let mut draining = report(1, 1, 5, SECOND);
    draining.draining = vec![DrainingNode { id: NodeId(7), in_flight: 2, needed: false }];
    table.report(draining.clone(), now);
    assert_eq!(reasons(&mut table, &drained(5, false), now), ["2 requests in flight"]);
    draining.draining[0] = DrainingNode { id: NodeId(7), in_flight: 0, needed: true };
    draining.seq = 2;
    table.report(draining.clone(), now);
    assert_eq!(reasons(&mut table, &drained(5, false), now), ["no other node can serve its requests"]);
    assert!(reasons(&mut table, &drained(5, true), now).is_empty(), "waiting for another node is useless");
    draining.seq = 3;
    (draining.draining, draining.more_draining) = (Vec::new(), true);
    table.report(draining.clone(), now);
    assert_eq!(reasons(&mut table, &drained(5, false), now), ["reports too many other draining nodes"]);
    (draining.seq, draining.more_draining) = (4, false);
    table.report(draining, now);
    assert!(reasons(&mut table, &drained(5, false), now).is_empty());
}

#[test]
fn readers_that_cannot_report_must_fetch_the_change_and_get_ten_seconds_more_for_a_drain() {
    let (mut table, now) = start();
    table.note(reader("lua", 4, true), now);
    assert!(list(&mut table, 4, now).is_empty(), "a single request may be a person with curl");
    table.note(reader("lua", 4, true), now + 10 * SECOND);
    let at = now + 12 * SECOND;
    assert_eq!(reasons(&mut table, &routes_by(5), at), ["has not polled since the change"]);
    table.note(reader("lua", 5, true), now + 20 * SECOND);
    table.note(reader("lua", 9, true), now + 25 * SECOND);
    assert!(reasons(&mut table, &routes_by(5), now + 25 * SECOND).is_empty());
    assert_eq!(
        reasons(&mut table, &drained(5, false), now + 27 * SECOND),
        ["cannot report; its requests count as finished in 3 s"]
    );
    assert!(reasons(&mut table, &drained(5, false), now + 30 * SECOND).is_empty());
    assert!(list(&mut table, 9, now + 85 * SECOND).is_empty(), "it polls no more");
}

#[test]
fn the_next_leader_waits_for_gateways_that_only_the_last_one_knew() {
    let (mut table, now) = start();
    table.report(report(1, 8, 5, 90 * SECOND), now);
    let known = table.known(now + SECOND);
    let (mut next, later) = (GatewayTable::default(), now + 2 * SECOND);
    next.adopt(&known, later);
    assert_eq!(reasons(&mut next, &drained(5, false), later), ["has not reported to the new leader yet"]);
    next.report(report(1, 9, 5, 92 * SECOND), later);
    assert_eq!(next.delays(&drained(5, false), later), (1, Vec::new()));
}

#[test]
fn the_number_of_gateways_is_bounded() {
    let (mut table, now) = start();
    let gateway = |index: usize| GatewayReport {
        gateway: index.to_string().parse().unwrap(),
        ..report(1, 1, 1, SECOND)
    };
    for index in 0..2 * GATEWAYS_MAX {
        table.note(reader(&format!("noted {index}"), 1, false), now);
    }
    assert_eq!(list(&mut table, 1, now).len(), GATEWAYS_MAX);
    assert_eq!(
        reasons(&mut table, &routes_by(1), now),
        ["there may be more than the 1000 that the registry knows"]
    );
    assert!((0..GATEWAYS_MAX).all(|index| table.report(gateway(index), now)));
    assert!(!table.report(gateway(GATEWAYS_MAX), now));
    assert!(table.report(gateway(GATEWAYS_MAX), now + 600 * SECOND), "the others are forgotten");
}

#[test]
fn the_clients_of_a_limited_token_neither_fill_the_table_nor_delay_another_namespace() {
    let (mut table, now) = start();
    let own: [NamespaceName; 4] = ["shop", "cart", "blog", "wiki"].map(|name| name.parse().unwrap());
    let scope = BTreeSet::from(own.clone());
    for (index, ns) in own.iter().cycle().take(GATEWAYS_MAX + 1).enumerate() {
        let noted = reader(&format!("noted {index}"), 1, false);
        table.note(Reader { namespaces: [ns.clone()].into(), scope: scope.clone(), ..noted }, now);

        let namespaces = [(ns.clone(), NamespaceTraffic::default())].into();
        let mut limited =
            WithDiagnostics::from(GatewayReport { namespaces, ..report(100 + index as u128, 1, 1, SECOND) });
        limited.diagnostics.scope.clone_from(&scope);
        table.report(limited, now);
    }
    assert!(table.report(report(1, 1, 5, SECOND), now));

    let mut next = GatewayTable::default();
    next.adopt(&table.known(now), now);
    let route = Condition { is_for_routes: true, ..routes_by(5) };
    for condition in [routes_by(5), route.clone(), Condition { namespace: None, ..route }] {
        assert_eq!(table.delays(&condition, now), (1, Vec::new()));
        assert_eq!(next.delays(&condition, now), (1, Vec::new()));
    }

    for (namespace, is_for_routes) in [(Some(&own[0]), false), (Some(&own[0]), true), (None, false)] {
        let condition = Condition { namespace: namespace.cloned(), is_for_routes, ..routes_by(1) };
        assert_eq!(
            reasons(&mut table, &condition, now),
            ["there may be more than the 1000 that the registry knows"]
        );
    }
}

#[test]
fn a_route_waits_for_each_gateway_that_may_begin_to_serve_its_namespace() {
    for (scope, is_delayed) in [("", true), ("web shop", true), ("web", false)] {
        let (mut table, now) = start();
        let mut behind = WithDiagnostics::from(report(1, 1, 4, SECOND));
        behind.diagnostics.scope = scope.split_whitespace().map(|name| name.parse().unwrap()).collect();
        table.report(behind, now);

        let route = Condition { namespace: "shop".parse().ok(), is_for_routes: true, ..routes_by(5) };
        assert_eq!(reasons(&mut table, &route, now).len(), usize::from(is_delayed), "{scope:?}");
    }
}

#[test]
fn a_gateway_with_routes_is_listed_with_the_namespaces_of_its_token() {
    let (mut table, now) = start();
    let scope: BTreeSet<NamespaceName> = BTreeSet::from(["web".parse().unwrap()]);
    let mut limited = WithDiagnostics::from(report(1, 1, 4, SECOND));
    limited.diagnostics.ingress = Some(Ingress::default());
    limited.diagnostics.scope.clone_from(&scope);
    table.report(limited, now);

    assert_eq!(table.list(None, Revision(4), now).0[0].diagnostics.scope, scope);
}

#[test]
fn too_many_draining_nodes_delay_only_their_own_namespace() {
    for (truncated, is_delayed) in [("shop", false), ("web", true)] {
        let (mut table, now) = start();
        let mut report =
            WithDiagnostics::from(GatewayReport { more_draining: true, ..report(1, 1, 5, SECOND) });
        report.diagnostics.more_draining_in.insert(truncated.parse().unwrap());
        table.report(report, now);
        assert_eq!(reasons(&mut table, &drained(5, false), now).len(), usize::from(is_delayed));
    }
}

/// Its token may not be valid for the namespaces of the other gateway.
#[test]
fn a_gateway_does_not_replace_one_of_the_same_name_that_serves_other_namespaces() {
    let (mut table, now) = start();
    table.report(report(1, 1, 4, SECOND), now);
    let mut other = report(2, 1, 9, 2 * SECOND);
    other.namespaces = BTreeMap::from([("shop".parse().unwrap(), NamespaceTraffic::default())]);
    table.report(other, now + 5 * SECOND);
    assert_eq!(reasons(&mut table, &routes_by(5), now + 5 * SECOND), ["has not reported the change yet"]);
}

#[test]
fn pollers_of_one_machine_differ_by_their_namespaces() {
    let (mut table, now) = start();
    let poller = |namespace: &str, revision| Reader {
        namespaces: BTreeSet::from([namespace.parse().unwrap()]),
        ..reader("lua", revision, true)
    };
    for _ in 0..2 {
        table.note(poller("web", 4), now);
        table.note(poller("shop", 5), now);
    }
    assert_eq!(reasons(&mut table, &routes_by(5), now), ["has not polled since the change"]);
}

#[test]
fn absurd_numbers_of_a_report_do_no_harm() {
    let (mut table, now) = start();
    let mut absurd = report(1, 1, u64::MAX, SECOND);
    (absurd.seq, absurd.uptime_ms) = (u64::MAX, u64::MAX);
    let all = VersionTraffic { requests: u64::MAX, ..VersionTraffic::default() };
    let versions = ["v1", "v2"].map(|version| (version.to_owned(), all.clone()));
    absurd.namespaces = BTreeMap::from([(
        "web".parse().unwrap(),
        NamespaceTraffic { versions: versions.into(), ..NamespaceTraffic::default() },
    )]);
    assert!(table.report(absurd, now));
    assert_eq!(list(&mut table, 1, now + 2 * SECOND).len(), 1);
}

#[test]
fn requests_are_counted_per_second() {
    let (mut table, now) = start();
    for seq in 1..=30 {
        table.report(report(1, seq, 1, SECOND), now + u32::try_from(seq).unwrap() * SECOND);
    }
    assert_eq!(list(&mut table, 1, now + 30 * SECOND)[0].requests_per_second, Some(100.0));
}

#[test]
fn a_gateway_that_has_moved_to_another_cluster_meets_no_condition_on_any_leader() {
    let (mut table, now) = start();
    table.report(report(1, 1, 5, SECOND), now);
    let edge = Reader { process: Some(ProcessId(1)), ..reader("edge", 5, false) };
    table.note(Reader { foreign_cluster: Some(ClusterId(2)), ..edge }, now);
    let mut next = GatewayTable::default();
    next.adopt(&table.known(now), now);

    let remedy = format!("`kengerctl cluster replaces {}`", ClusterId(2));
    for table in [&mut table, &mut next] {
        for condition in [routes_by(0), routes_by(5), drained(5, true)] {
            assert!(reasons(table, &condition, now + 20 * SECOND)[0].contains(&remedy));
        }
        assert!(reasons(table, &routes_by(5), now + 30 * SECOND)[0].contains("gateway forget"));
    }
}

#[test]
fn a_forgotten_gateway_returns_by_a_report_but_not_by_its_open_feed() {
    let (mut table, now) = start();
    table.report(report(1, 1, 4, 60 * SECOND), now);
    let later = now + 5 * SECOND;
    table.report(report(2, 1, 5, 60 * SECOND), later);

    let outcome = table.forget(&"edge".parse().unwrap(), 2 * SECOND, false, later);
    assert_eq!((outcome.forgotten, outcome.running), (1, 1));
    table.note(Reader { process: Some(ProcessId(1)), ..reader("edge", 5, false) }, later);
    assert_eq!(table.delays(&routes_by(5), later), (1, Vec::new()));

    table.report(report(1, 2, 4, 65 * SECOND), later);
    assert_eq!(reasons(&mut table, &routes_by(5), later), ["has not reported the change yet"]);
}

/// A request of the gateway `edge` with an expired token.
fn rejected(process: u128) -> Reader {
    let rejection = Some(reason::token_expired("edge", "noon"));
    Reader { process: Some(ProcessId(process)), rejection, ..reader("edge", 0, false) }
}

#[test]
fn a_rejected_gateway_delays_on_every_leader_until_it_stops_trying() {
    let (mut table, mut now) = start();
    table.report(report(1, 1, 4, SECOND), now);
    for _ in 0..200 {
        now += 500 * SECOND;
        table.note(rejected(1), now);
        let known = serde_json::to_string(&table.known(now)).unwrap();
        table = GatewayTable::default();
        table.adopt(&serde_json::from_str::<Vec<_>>(&known).unwrap(), now);

        for condition in [routes_by(5), drained(5, true)] {
            assert!(reasons(&mut table, &condition, now)[0].contains("expired at noon"));
        }
    }
    let elsewhere = Condition { namespace: Some("shop".parse().unwrap()), ..routes_by(5) };
    assert!(reasons(&mut table, &elsewhere, now).is_empty());
    assert_eq!(table.forget(&"edge".parse().unwrap(), 2 * SECOND, false, now + SECOND).running, 1);

    assert!(reasons(&mut table, &routes_by(5), now + 30 * SECOND)[0].starts_with("silent for 30 s"));
    assert!(reasons(&mut table, &routes_by(5), now + 600 * SECOND).is_empty());
}

#[test]
fn a_gateway_that_another_member_accepts_is_not_cut_off() {
    let (mut table, now) = start();
    table.report(report(1, 1, 5, SECOND), now);
    table.note(rejected(1), now + SECOND);
    assert_eq!(list(&mut table, 5, now + SECOND)[0].status, GatewayStatus::Reporting);

    table.note(rejected(1), now + 3 * SECOND);
    assert_eq!(list(&mut table, 5, now + 3 * SECOND)[0].status, GatewayStatus::Silent);
    table.report(report(1, 2, 6, 4 * SECOND), now + 4 * SECOND);
    assert_eq!(list(&mut table, 6, now + 4 * SECOND)[0].diagnostics.cut_off, None);
    assert_eq!(table.delays(&drained(6, false), now + 4 * SECOND), (1, Vec::new()));
}

#[test]
fn a_successor_replaces_a_rejected_process_once_that_has_ended() {
    let (mut table, now) = start();
    table.note(rejected(1), now + 60 * SECOND);
    table.report(report(2, 1, 5, 10 * SECOND), now + 61 * SECOND);
    assert_eq!(reasons(&mut table, &routes_by(5), now + 61 * SECOND).len(), 1, "it finishes its requests");

    table.report(report(2, 2, 5, 15 * SECOND), now + 66 * SECOND);
    assert_eq!(table.delays(&routes_by(5), now + 66 * SECOND), (1, Vec::new()));
}

#[test]
fn force_removes_only_a_rejected_process_and_a_late_note_does_not_bring_it_back() {
    let (mut table, now) = start();
    let revoked = || Reader { only_if_known: true, ..rejected(1) };
    table.report(report(1, 1, 4, SECOND), now);
    let now = now + 3 * SECOND;
    table.report(report(2, 1, 5, SECOND), now);
    table.note(revoked(), now);
    assert!(reasons(&mut table, &routes_by(5), now)[0].contains("`kengerctl gateway forget --force edge`"));

    let outcome = table.forget(&"edge".parse().unwrap(), SILENT_AFTER, true, now);
    assert_eq!((outcome.forgotten, outcome.running), (1, 1));
    table.note(revoked(), now);
    assert_eq!(table.delays(&routes_by(5), now), (1, Vec::new()));

    // It has got a token with the role `read`.
    table.note(Reader { rejection: None, ..rejected(1) }, now);
    assert_eq!(reasons(&mut table, &routes_by(5), now).len(), 1);
}

#[test]
fn one_ended_token_cannot_fill_the_table() {
    let (mut table, now) = start();
    (0..2_000).for_each(|process| table.note(rejected(process), now));
    let rejection = Some(reason::token_expired("other", "noon"));
    table.note(Reader { rejection, ..rejected(5_000) }, now);
    assert_eq!(list(&mut table, 1, now).len(), REJECTED_ALIKE_MAX + 1);
}

#[test]
fn the_rate_includes_omitted_requests_and_an_omitted_rollout_waits() {
    let mut table = GatewayTable::default();
    let start = Instant::now();
    table.report(report(1, 1, 5, SECOND), start);

    let mut shortened = WithDiagnostics::from(report(1, 2, 5, 11 * SECOND));
    shortened.diagnostics.omitted.requests = 900;
    shortened.diagnostics.omitted.rollouts = 1;
    let now = start + 10 * SECOND;
    table.report(shortened.clone(), now);

    let gateway = list(&mut table, 5, now).remove(0);
    assert_eq!(gateway.requests_per_second, Some(100.0));
    assert_eq!(gateway.diagnostics.omitted, shortened.diagnostics.omitted);
    let steps = table.step_reports(&"web".parse().unwrap(), now);
    assert_eq!((steps.reporting, steps.silent), (0, 1));
}
