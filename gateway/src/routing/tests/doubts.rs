//! Online nodes whose address stops accepting connections, and then responds again.

use kenger_types::{ClusterId, NodeId};

use super::*;
use crate::clock::wall_clock_now;

const TIMED_OUT: CheckResult = CheckResult::NoConnection(ErrorKind::TimedOut);

impl Sim {
    async fn running(ports: &[u16]) -> Self {
        let sim = Sim::of(HealthConfig::default(), &["demo", "other"], equal(ports));
        sim.pass(10 * SECOND).await;
        sim
    }

    /// The checks of these nodes fail for 7 seconds, and then pass for 7 seconds.
    async fn take_over(&mut self, ports: &[u16], meanwhile: &CheckResult) {
        self.dead = ports.to_vec();
        self.results.extend(ports.iter().map(|port| (*port, meanwhile.clone())));
        self.pass(7 * SECOND).await;
        self.results.clear();
        self.pass(7 * SECOND).await;
    }

    fn hear(&self, edit: impl Fn(&mut NodeHeard)) {
        self.router.confirm(&|id| {
            let mut heard = NodeHeard::never(id);
            edit(&mut heard);
            Some(Confirmation { heard, asked_at: Instant::now() })
        });
    }
}

/// Returns a node of the namespace `other` that has just registered.
fn rival(host: &str, port: u16) -> Node {
    with!(
        node("other", port, 100),
        id = NodeId(99),
        host = host.parse().unwrap(),
        created_at = wall_clock_now()
    )
}

#[tokio::test(start_paused = true)]
async fn a_doubted_node_is_a_reserve_beside_enough_others_and_gets_nothing_once_it_is_offline() {
    let mut sim = Sim::running(&[1, 2]).await;
    sim.take_over(&[1], &REFUSED).await;
    assert_eq!((sim.ports(), sim.can_retry_on(1)), (vec![2], true));
    assert!(sim.reason(1).unwrap().contains("has not heard from it"));

    sim.apply(vec![put(offline(1))]);
    sim.pass(10 * SECOND).await;
    assert!(sim.pass(60 * SECOND).await.iter().all(|port| *port == 2));
    assert_eq!((sim.ports(), sim.can_retry_on(1)), (vec![2], false));

    sim.apply(vec![put(node("demo", 1, 100))]);
    sim.pass(SECOND).await;
    assert_eq!(sim.ports(), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_restarted_node_serves_within_a_second_in_place_of_sick_ones() {
    for outage_ms in (7_000..20_000).step_by(700) {
        for meanwhile in [REFUSED, TIMED_OUT] {
            let mut sim = Sim { dead: vec![1], ..Sim::running(&[1, 2]).await };
            sim.results.extend([(1, meanwhile), (2, BROKEN)]);
            sim.pass(Duration::from_millis(outage_ms)).await;
            assert_eq!(sim.ports(), [2]);

            sim.results.remove(&1);
            sim.pass(SECOND * 9 / 10).await;
            assert_eq!((sim.ports(), sim.reason(1)), (vec![1], None));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn doubted_nodes_serve_if_they_are_needed_whatever_the_registry_says() {
    for (all, restarted, sick, serving) in [
        (&[1][..], &[1][..], &[][..], &[1][..]),
        (&[1, 2, 3], &[1], &[], &[2, 3]),
        (&[1, 2, 3], &[1, 2], &[], &[1, 2, 3]),
        (&[1, 2, 3, 4], &[1], &[3, 4], &[1, 2]),
        // Its check may always have been broken.
        (&[1], &[1], &[1], &[1]),
    ] {
        let mut sim = Sim::running(all).await;
        sim.take_over(restarted, &REFUSED).await;
        sim.results.extend(sick.iter().map(|port| (*port, BROKEN)));
        sim.pass(7 * SECOND).await;
        assert_eq!(sim.ports(), serving, "without the registry");

        sim.hear(|_| ());
        assert_eq!(sim.ports(), serving, "a new leader has heard nothing");
    }
}

#[tokio::test(start_paused = true)]
async fn a_doubted_node_serves_beside_one_that_passes_its_checks_but_fails_requests() {
    for (errors_in_ten, serving) in [(1, &[2][..]), (10, &[1, 2])] {
        let mut sim = Sim::running(&[1, 2]).await;
        sim.take_over(&[1], &REFUSED).await;
        for request in 0..100 {
            sim.endpoint(2).count_response(0, if request % 10 < errors_in_ten { 500 } else { 200 });
            sim.router.detect_outliers();
        }
        assert_eq!(sim.ports(), serving);
    }
}

#[tokio::test(start_paused = true)]
async fn only_what_the_registry_has_heard_after_the_end_confirms_a_node() {
    let is_confirmed = async |edit: fn(&mut NodeHeard)| {
        let mut sim = Sim::running(&[1, 2]).await;
        sim.take_over(&[1], &REFUSED).await;
        sim.hear(edit);
        sim.ports() == [1, 2]
    };

    assert!(!is_confirmed(|_| ()).await, "a new leader has heard nothing");
    assert!(!is_confirmed(|heard| heard.registered_ms_ago = Some(15_000)).await);
    assert!(!is_confirmed(|heard| heard.heard_ms_ago = Some(8_500)).await, "the port was still closed");
    assert!(is_confirmed(|heard| heard.registered_ms_ago = Some(8_500)).await);
    assert!(is_confirmed(|heard| heard.heard_ms_ago = Some(6_000)).await);
    assert!(is_confirmed(|heard| heard.is_static = true).await);
}

#[tokio::test(start_paused = true)]
async fn a_claim_after_the_end_excludes_a_node_until_its_next_heartbeat() {
    let mut sim = Sim::running(&[1]).await;
    sim.take_over(&[1], &REFUSED).await;
    sim.hear(|heard| heard.claimed_ms_ago = Some(20_000));
    assert_eq!(sim.ports(), [1], "both have used the address before");

    sim.hear(|heard| heard.claimed_ms_ago = Some(0));
    sim.hear(|_| ());
    assert_eq!(sim.table("demo").serving, Serving::Unavailable(NoNodeReason::AllClaimed));
    assert!(sim.reason(1).unwrap().contains("another service has taken its address"));

    sim.hear(|heard| (heard.heard_ms_ago, heard.claimed_ms_ago) = (Some(0), Some(0)));
    assert_eq!(sim.ports(), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_claim_before_the_first_refusal_counts_unless_the_node_has_outlived_it() {
    for (responded_ms_ago, registered_ms_ago, serves) in
        [(300, None, false), (100, None, true), (300, Some(250), true)]
    {
        let sim = Sim::running(&[1]).await;
        let endpoint = sim.endpoint(1);
        tokio::time::advance(SECOND).await;
        endpoint.record_response_time(0, Instant::now() - Duration::from_millis(responded_ms_ago));
        endpoint.record_connect_error(ErrorKind::ConnectionRefused);
        sim.router.update_reachability();

        sim.hear(|heard| (heard.claimed_ms_ago, heard.registered_ms_ago) = (Some(200), registered_ms_ago));
        assert_eq!(!sim.ports().is_empty(), serves);
    }
}

#[tokio::test(start_paused = true)]
async fn another_service_excludes_only_an_ended_node_at_its_own_address_and_port() {
    for (meanwhile, host, port, serves) in [
        (REFUSED, "127.0.0.1", 1, false),
        (REFUSED, "web", 1, false),
        (REFUSED, "web", 2, true),
        (TIMED_OUT, "127.0.0.1", 1, true),
        (GOOD, "127.0.0.1", 1, true),
    ] {
        let mut sim = Sim::running(&[1]).await;
        sim.take_over(&[1], &meanwhile).await;
        sim.apply(vec![put(rival(host, port))]);
        sim.router.set_addresses(&"web".parse().unwrap(), &[[127, 0, 0, 1].into()]);
        assert_eq!(!sim.ports().is_empty(), serves, "{meanwhile:?} {host}:{port}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_claims_an_address_by_moving_there() {
    for (before, serves) in [([127, 0, 0, 2], false), ([127, 0, 0, 1], true)] {
        let mut sim = Sim::running(&[1]).await;
        let web = rival("web", 1);
        sim.apply(vec![put(web.clone())]);
        sim.router.set_addresses(&web.host, &[before.into()]);
        sim.pass(10 * SECOND).await;

        sim.take_over(&[1], &REFUSED).await;
        sim.router.set_addresses(&web.host, &[[127, 0, 0, 1].into()]);
        assert_eq!(!sim.ports().is_empty(), serves);
    }
}

#[tokio::test(start_paused = true)]
async fn a_restarted_node_has_one_ttl_to_register_with_a_restored_registry() {
    let mut sim = Sim::running(&[1]).await;
    sim.take_over(&[1], &REFUSED).await;
    let mut event = snapshot(900, &[], Vec::new());
    event.replaces = vec![std::mem::replace(&mut event.cluster_id, ClusterId(99))];
    sim.router.apply([FeedUpdate::Snapshot(event)]).unwrap();

    sim.pass(29 * SECOND).await;
    assert_eq!(sim.ports(), [1]);
    sim.pass(2 * SECOND).await;
    assert!(sim.ports().is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_ended_nodes_in_a_cache_of_release_0_7_are_doubted() {
    let sim = Sim::running(&[1, 2]).await;
    sim.router.restore_ended(&serde_json::from_str(r#"{"ended_nodes": [1]}"#).unwrap(), Instant::now());
    assert_eq!(sim.ports(), [2]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_registers_before_it_listens_waits_for_no_heartbeat() {
    let mut sim = Sim::running(&[1, 2]).await;
    sim.apply(vec![put(node("demo", 3, 100)), put(with!(node("demo", 2, 100), id = NodeId(4)))]);
    sim.take_over(&[2, 3, 4], &REFUSED).await;
    assert_eq!(sim.ports(), [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn neither_a_response_nor_a_heartbeat_in_transit_hides_a_refusal() {
    let sim = Sim::running(&[1, 2]).await;
    let endpoint = sim.endpoint(1);
    endpoint.record_connect_error(ErrorKind::ConnectionRefused);
    endpoint.record_success(true);
    assert!(endpoint.has_ended(), "before the router has seen it");

    sim.router.update_reachability();
    for (serving, has_ended) in [(vec![2], true), (vec![1, 2], false)] {
        tokio::time::advance(SECOND * 3 / 4).await;
        sim.hear(|heard| heard.heard_ms_ago = Some(0));
        assert_eq!((sim.ports(), endpoint.has_ended()), (serving, has_ended));
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_vanished_serves_only_if_it_is_needed_and_until_it_goes_offline() {
    let mut sim = Sim::running(&[1, 2]).await;
    sim.take_over(&[1], &TIMED_OUT).await;
    assert_eq!(sim.ports(), [2]);

    sim.take_over(&[1, 2], &TIMED_OUT).await;
    assert_eq!(sim.ports(), [1, 2], "the network may have been down");

    sim.apply([1, 2].map(|port| put(offline(port))).into());
    assert!(sim.ports().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_container_that_closes_its_connections_and_vanishes_has_ended() {
    let mut sim = Sim::running(&[1]).await;
    sim.endpoint(1).record_closed();
    sim.pass(10 * SECOND).await;
    assert!(sim.router.nodes_in_doubt().is_empty(), "servers close idle connections");

    sim.endpoint(1).record_closed();
    sim.take_over(&[1], &TIMED_OUT).await;
    sim.hear(|heard| heard.claimed_ms_ago = Some(0));
    assert!(sim.ports().is_empty());
}

impl Sim {
    /// The check of node 1 fails for 7 seconds, and then has this result for a second.
    async fn replace(&mut self, meanwhile: CheckResult, then: CheckResult) {
        self.dead = vec![1];
        self.results.insert(1, meanwhile);
        self.pass(7 * SECOND).await;
        self.results.insert(1, then);
        self.pass(SECOND).await;
    }

    fn can_retry_on(&self, port: u16) -> bool {
        let random = &mut fastrand::Rng::with_seed(1);
        self.table("demo").pick(random, &Choice::Random, None, |tried| tried.port.get() != port).is_some()
    }
}

#[tokio::test(start_paused = true)]
async fn a_doubted_node_gets_nothing_once_another_program_responds_to_its_check() {
    let statuses =
        [(404, false), (401, false), (302, false), (400, false), (429, true), (503, true), (204, true)];
    for (status, serves) in statuses {
        for meanwhile in [REFUSED, TIMED_OUT] {
            for ports in [&[1][..], &[1, 2]] {
                let mut sim = Sim::running(ports).await;
                sim.replace(meanwhile.clone(), CheckResult::Status(status)).await;
                assert_eq!(sim.can_retry_on(1), serves, "{status} after {meanwhile:?} among {ports:?}");

                let health = &sim.router.node_healths(&demo()).unwrap()[0];
                let is_explained = health.reason.as_ref().is_some_and(|why| why.contains("another program"));
                assert_eq!(is_explained, !serves);
                assert!(serves || (!health.is_healthy && health.ineffective_check.is_none()));
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_exclusion_lasts_until_the_node_passes_registers_or_sends_a_heartbeat() {
    let excluded = async || {
        let mut sim = Sim::running(&[1]).await;
        sim.replace(REFUSED, MISSING).await;
        sim
    };

    let mut sim = excluded().await;
    for result in [BROKEN, REFUSED, CheckResult::Status(204), MISSING] {
        sim.results.insert(1, result);
        sim.pass(60 * SECOND).await;
        sim.hear(|heard| heard.heard_ms_ago = Some(600_000));
        assert!(sim.ports().is_empty());
    }
    sim.results.clear();
    sim.pass(SECOND).await;
    assert_eq!(sim.ports(), [1], "a server that was still starting");

    let signs: [fn(&mut NodeHeard); 3] = [
        |heard| heard.registered_ms_ago = Some(0),
        |heard| heard.heard_ms_ago = Some(0),
        |heard| heard.is_static = true,
    ];
    for sign in signs {
        let mut sim = excluded().await;
        sim.hear(sign);
        sim.pass(SECOND).await;
        assert_eq!(sim.ports(), [1], "a new version without the health path");

        sim.replace(REFUSED, MISSING).await;
        assert_eq!(sim.ports(), [1], "that version has restarted");
    }
}

#[tokio::test(start_paused = true)]
async fn a_service_without_a_health_path_is_not_taken_for_another_program() {
    let mut sim = Sim { results: [(1, MISSING)].into(), ..Sim::new(equal(&[1])) };
    sim.pass(10 * SECOND).await;
    sim.replace(REFUSED, MISSING).await;
    assert_eq!((sim.ports(), sim.reason(1)), (vec![1], None));
}

#[tokio::test(start_paused = true)]
async fn a_restarted_gateway_still_recognizes_another_program() {
    for (then, afterwards, serves) in
        [(REFUSED, MISSING, false), (MISSING, MISSING, false), (MISSING, GOOD, true)]
    {
        let mut sim = Sim::running(&[1]).await;
        sim.replace(REFUSED, then).await;
        let cached = serde_json::to_string(&sim.router.ended_nodes()).unwrap();

        let restarted = Sim { dead: vec![1], results: [(1, afterwards)].into(), ..Sim::new(equal(&[1])) };
        restarted.router.restore_ended(&serde_json::from_str(&cached).unwrap(), Instant::now());
        assert!(restarted.endpoint(1).is_unchecked());
        restarted.pass(2 * SECOND).await;
        assert_eq!(!restarted.ports().is_empty(), serves, "{cached}");
    }
}

#[tokio::test(start_paused = true)]
async fn requests_wait_for_a_check_only_until_one_has_reached_the_address() {
    let hanging = CheckResult::NoResponse(ErrorKind::TimedOut);
    for (then, waits) in [(REFUSED, true), (GOOD, false), (BROKEN, false), (hanging, false)] {
        let mut sim = Sim::running(&[1]).await;
        let endpoint = sim.endpoint(1);
        assert!(!endpoint.is_unchecked());

        sim.replace(REFUSED, then).await;
        assert_eq!(endpoint.is_unchecked(), waits);
        sim.hear(|heard| heard.registered_ms_ago = Some(0));
        assert!(!endpoint.is_unchecked());
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_node_is_lost_to_another_program_after_an_outage_too() {
    let mut sim = Sim::running(&[1]).await;
    sim.apply(vec![put(offline(1))]);
    sim.replace(TIMED_OUT, MISSING).await;
    sim.pass(10 * SECOND).await;
    assert!(sim.ports().is_empty());
}

#[tokio::test(start_paused = true)]
async fn checks_alone_decide_about_a_static_node_while_the_registry_is_down() {
    for meanwhile in [REFUSED, TIMED_OUT] {
        for (then, serves) in
            [(MISSING, true), (CheckResult::Status(302), true), (GOOD, true), (REFUSED, false)]
        {
            let mut sim = Sim::running(&[1]).await;
            let mut event = change(11, vec![put(node("demo", 1, 100))]);
            event.static_nodes.insert(NodeId(1));
            sim.router.apply([FeedUpdate::Change(event)]).unwrap();

            sim.replace(meanwhile.clone(), then.clone()).await;
            assert_eq!(sim.reason(1).is_none(), serves, "{then:?} after {meanwhile:?}");
            assert!(!serves || sim.can_retry_on(1));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_restarted_static_node_gets_its_share_beside_others_also_after_a_start_from_the_cache() {
    let mut event = snapshot(10, &["demo"], equal(&[1, 2, 3]));
    event.static_nodes.insert(NodeId(1));
    let earlier = Sim::new(Vec::new());
    earlier.router.apply([FeedUpdate::Snapshot(event)]).unwrap();

    let mut sim = Sim::new(Vec::new());
    sim.router.apply([FeedUpdate::Snapshot(earlier.router.copy().unwrap().into_snapshot())]).unwrap();
    sim.pass(10 * SECOND).await;
    sim.take_over(&[1, 2], &REFUSED).await;
    assert_eq!(sim.ports(), [1, 3], "node 2 is an ordinary one, and waits for its heartbeat");
}
