//! Online nodes whose address stops accepting connections, and then responds again.

use kenger_types::NodeId;

use super::*;

const TIMED_OUT: CheckResult = CheckResult::NoConnection(ErrorKind::TimedOut);

impl Sim {
    async fn running(ports: &[u16]) -> Self {
        let sim = Sim::new(equal(ports));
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

    fn hear(&self, edit: fn(&mut NodeHeard)) {
        self.router.confirm(&|id| {
            let mut heard = NodeHeard::never(id);
            edit(&mut heard);
            Some(Confirmation::Heard(heard, Instant::now()))
        });
    }
}

#[tokio::test(start_paused = true)]
async fn a_program_at_the_address_of_killed_nodes_gets_nothing_before_or_after_they_go_offline() {
    let mut sim = Sim::running(&[1, 2, 3]).await;
    sim.take_over(&[1, 2], &REFUSED).await;
    let retry = |sim: &Sim| {
        let random = &mut fastrand::Rng::with_seed(1);
        sim.table("demo").pick(random, &Choice::Random, None, |tried| tried.port.get() == 3).is_some()
    };
    assert_eq!((sim.ports(), retry(&sim)), (vec![3], false));
    assert!(sim.reason(1).unwrap().contains("has not heard from it"));

    sim.apply([1, 2].map(|port| put(offline(port))).into());
    sim.pass(10 * SECOND).await;
    assert!(sim.pass(60 * SECOND).await.iter().all(|port| *port == 3));
    assert_eq!((sim.ports(), retry(&sim)), (vec![3], false));

    sim.apply(vec![put(node("demo", 1, 100))]);
    sim.pass(SECOND).await;
    assert_eq!(sim.ports(), [1, 3]);
}

#[tokio::test(start_paused = true)]
async fn only_what_the_registry_has_heard_after_the_end_brings_a_node_back() {
    let after = async |edit: fn(&mut NodeHeard)| {
        let mut sim = Sim::running(&[1]).await;
        sim.take_over(&[1], &REFUSED).await;
        sim.hear(edit);
        sim.table("demo").serving
    };
    let ended = Serving::Unavailable(NoNodeReason::AllEnded);

    assert_eq!(after(|_| ()).await, ended, "a new leader has heard nothing");
    assert_eq!(after(|heard| heard.registered_ms_ago = Some(15_000)).await, ended);
    assert_eq!(after(|heard| heard.heard_ms_ago = Some(8_500)).await, ended, "the port was still closed");
    assert_eq!(after(|heard| heard.registered_ms_ago = Some(8_500)).await, Serving::Normal);
    assert_eq!(after(|heard| heard.heard_ms_ago = Some(6_000)).await, Serving::Normal);
    assert_eq!(after(|heard| heard.is_static = true).await, Serving::Normal);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_registers_before_it_listens_waits_for_no_heartbeat() {
    let mut sim = Sim::running(&[1, 2]).await;
    sim.apply(vec![put(node("demo", 3, 100)), put(Node { id: NodeId(4), ..node("demo", 2, 100) })]);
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
    assert!(sim.ports().is_empty());
}

#[tokio::test(start_paused = true)]
async fn without_the_registry_restarted_nodes_serve_if_they_are_needed() {
    let mut sim = Sim::running(&[1, 2]).await;
    for (restarted, serving) in [(&[1][..], &[2][..]), (&[1, 2], &[1, 2])] {
        sim.take_over(restarted, &REFUSED).await;
        sim.router.confirm(&|_| Some(Confirmation::Unavailable));
        assert_eq!(sim.ports(), serving);
    }

    sim.hear(|_| ());
    assert!(sim.ports().is_empty());
    sim.router.confirm(&|_| Some(Confirmation::Unsupported));
    assert_eq!(sim.ports(), [1, 2]);
}
