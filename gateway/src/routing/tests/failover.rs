//! Health never overrides a decision about the shares.

use kenger_types::rollout::{Rollout, RolloutState};

use super::split::{rollout, shares, versioned};
use super::*;

const SETTLE: Duration = Duration::from_secs(20);
const HANGING: CheckResult = CheckResult::NoResponse(ErrorKind::TimedOut);

fn with_canary(percent: u16) -> String {
    format!(r#""v1": {}, "v2": {percent}"#, 100 - percent)
}

fn rollout_in(state: RolloutState, percent: u16) -> Change {
    let Change::NamespacePut { namespace } = rollout(&with_canary(percent), "") else { unreachable!() };
    let rollout = namespace.rollout.as_deref().map(|it| Arc::new(Rollout { state, ..it.clone() }));
    Change::NamespacePut { namespace: with!(namespace, rollout = rollout) }
}

/// Each way to decide about v2, with its share in percent.
fn decisions() -> [(Change, u16); 8] {
    [
        (shares(&with_canary(1)), 1),
        (shares(r#""v1": 100"#), 0),
        (rollout_in(RolloutState::Waiting, 0), 0),
        (rollout_in(RolloutState::Running, 1), 1),
        (rollout_in(RolloutState::Paused, 50), 50),
        (rollout_in(RolloutState::Running, 95), 95),
        (rollout_in(RolloutState::RolledBack, 0), 0),
        (rollout_in(RolloutState::Aborted, 0), 0),
    ]
}

impl Sim {
    async fn decided(ports: &[u16], decision: Change) -> Self {
        let mut sim = Sim::new(ports.iter().copied().map(versioned).collect());
        sim.pass(SETTLE).await;
        sim.apply(vec![decision]);
        sim
    }

    async fn respond(&mut self, ports: &[u16], result: CheckResult) {
        self.results.extend(ports.iter().map(|port| (*port, result.clone())));
        self.pass(SETTLE).await;
    }

    fn canary_percent(&self) -> u16 {
        let table = self.table("demo");
        let mut random = fastrand::Rng::with_seed(1);
        let mut port_at = |place| {
            table.pick(&mut random, &Choice::Place(place), None, |_| false).unwrap().endpoint.port.get()
        };
        (0..100).map(|percent| u16::from(port_at(percent * 100) >= 10)).sum()
    }

    fn sides(&self) -> [Option<u16>; 2] {
        let table = self.table("demo");
        let mut random = fastrand::Rng::with_seed(1);
        [Side::Old, Side::New]
            .map(|side| Some(table.pick_side(&mut random, side, None, |_| false)?.endpoint.port.get()))
    }
}

#[tokio::test(start_paused = true)]
async fn stable_keeps_its_share_until_it_refuses_connections() {
    for (decision, percent) in decisions() {
        let mut sim = Sim::decided(&[1, 10, 11], decision.clone()).await;
        sim.enable_auto_rollouts();
        for (result, expected) in [(BROKEN, percent), (HANGING, percent), (REFUSED, 100), (BROKEN, percent)] {
            sim.respond(&[1], result.clone()).await;
            assert_eq!(sim.canary_percent(), expected, "{result:?} after {decision:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn without_automatic_rollouts_a_new_version_without_a_share_is_no_fallback() {
    for decision in [shares(r#""v1": 100"#), shares(&with_canary(0)), rollout_in(RolloutState::Waiting, 0)] {
        let mut sim = Sim::decided(&[1, 10], decision.clone()).await;
        sim.respond(&[1], REFUSED).await;
        assert_eq!(sim.ports(), [1], "{decision:?}");

        sim.apply(vec![put(with!(versioned(1), weight = kenger_types::Weight::ZERO))]);
        assert_eq!(sim.table("demo").serving, Serving::Unavailable(NoNodeReason::OnlyStandby));
    }
}

#[tokio::test(start_paused = true)]
async fn stable_keeps_its_share_without_heartbeats_and_on_a_new_gateway() {
    for (decision, percent) in decisions() {
        for status in [NodeStatus::Online, NodeStatus::Offline] {
            let mut sim = Sim::new(Vec::new());
            sim.apply(vec![decision.clone(), put(with!(versioned(1), status = status)), put(versioned(10))]);
            assert_eq!(sim.canary_percent(), percent, "{status:?} after {decision:?}");

            for result in [BROKEN, GOOD] {
                sim.respond(&[1], result.clone()).await;
                assert_eq!(sim.canary_percent(), percent, "{status:?}, {result:?} after {decision:?}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_share_of_an_unhealthy_canary_goes_to_stable() {
    for (decision, _) in decisions().into_iter().chain([(rollout_in(RolloutState::Running, 100), 100)]) {
        let mut sim = Sim::decided(&[1, 10, 11, 12, 100], decision.clone()).await;
        sim.respond(&[10, 11], BROKEN).await;
        assert!(!sim.ports().contains(&10), "no panic mode while stable is healthy: {decision:?}");

        sim.respond(&[12], BROKEN).await;
        assert_eq!(sim.ports(), [1], "{decision:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_shares_stay_if_both_versions_fail_their_checks() {
    for (decision, percent) in decisions() {
        let mut sim = Sim::decided(&[1, 10], decision).await;
        sim.respond(&[1, 10], BROKEN).await;
        assert_eq!(sim.canary_percent(), percent);
    }
}

#[tokio::test(start_paused = true)]
async fn a_rolled_back_version_is_the_last_resort() {
    let mut sim = Sim::decided(&[1, 10, 100], rollout_in(RolloutState::RolledBack, 0)).await;
    sim.enable_auto_rollouts();
    let table = sim.table("demo");
    let retried = || {
        let backend =
            table.pick(&mut fastrand::Rng::with_seed(1), &Choice::Random, None, |it| it.port.get() == 1);
        backend.map(|backend| backend.endpoint.port.get())
    };

    sim.endpoint(1).record_failure(1);
    sim.router.update_reachability();
    assert_eq!((sim.ports(), retried()), (vec![1], None), "v1 drops requests, but accepts connections");

    sim.respond(&[100], BROKEN).await;
    sim.respond(&[1], REFUSED).await;
    assert_eq!((sim.ports(), retried()), (vec![100], Some(100)));

    sim.respond(&[100], REFUSED).await;
    assert_eq!((sim.ports(), retried()), (vec![10], Some(10)));
}

#[tokio::test(start_paused = true)]
async fn a_version_that_starts_after_the_split_gets_its_share_when_it_is_ready() {
    for percent in [90, 100] {
        let mut sim = Sim::decided(&[1], shares(&with_canary(percent))).await;
        sim.apply(vec![put(versioned(10))]);
        for (result, expected) in [(BROKEN, 0), (GOOD, percent), (BROKEN, percent)] {
            sim.respond(&[10], result).await;
            assert_eq!(sim.canary_percent(), expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_version_that_loses_its_share_does_not_stand_in_for_one_that_is_down() {
    let mut sim = Sim::decided(&[1, 10], shares(&with_canary(50))).await;
    sim.respond(&[1], REFUSED).await;
    assert_eq!(sim.ports(), [10]);

    sim.apply(vec![shares(&with_canary(0))]);
    assert_eq!(sim.ports(), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_version_keeps_serving_while_its_successor_has_never_started() {
    let mut sim = Sim::decided(&[1], shares(&with_canary(10))).await;
    sim.apply(vec![put(versioned(10))]);
    sim.respond(&[10], REFUSED).await;

    sim.apply(vec![shares(&with_canary(100))]);
    assert_eq!(sim.ports(), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_side_without_a_share_can_be_picked_unless_it_was_rejected() {
    let mut sim = Sim::decided(&[1, 10, 100], rollout_in(RolloutState::Waiting, 0)).await;
    assert_eq!(sim.sides(), [Some(1), Some(10)]);
    sim.respond(&[1, 10], BROKEN).await;
    assert_eq!(sim.sides(), [Some(1), None]);
    sim.respond(&[10], GOOD).await;

    for (state, percent, canary) in [
        (RolloutState::Running, 100, Some(10)),
        (RolloutState::Aborted, 0, None),
        (RolloutState::Done, 100, Some(10)),
    ] {
        sim.apply(vec![rollout_in(state, percent)]);
        assert_eq!(sim.sides(), [Some(1), canary], "{state}");
    }

    sim.apply(vec![put(with!(versioned(1), draining_weight = Some(versioned(1).weight)))]);
    assert_eq!(sim.sides(), [None, Some(10)]);
}

#[tokio::test(start_paused = true)]
async fn a_local_stop_lasts_until_the_rollout_ends() {
    let mut sim = Sim::decided(&[1, 10], rollout_in(RolloutState::Running, 5)).await;
    let stop = |id| LocalStop::new(Revision(id), kenger_types::reason::verbatim(id));
    sim.router.stop_canaries(&[stop(8), stop(9)]);
    sim.respond(&[1], BROKEN).await;

    for (state, percent) in
        [(RolloutState::Paused, 5), (RolloutState::Running, 50), (RolloutState::Running, 100)]
    {
        sim.apply(vec![rollout_in(state, percent)]);
        assert_eq!((sim.ports(), sim.sides()), (vec![1], [Some(1), None]));
        assert_eq!(sim.router.local_stops(), [stop(9)]);
    }

    sim.apply(vec![rollout_in(RolloutState::RolledBack, 0)]);
    assert_eq!(sim.router.local_stops(), []);
}

fn report_failure(port: u16) -> Change {
    let node = versioned(port);
    let metadata = serde_json::json!({"version": node.metadata.version(), "kenger.unhealthy": "true"});
    put(with!(node, metadata = serde_json::from_value(metadata).unwrap()))
}

#[tokio::test(start_paused = true)]
async fn a_node_that_reports_a_failure_serves_only_while_none_is_healthy() {
    let mut sim = Sim::decided(&[1, 2, 3, 4], report_failure(2)).await;
    sim.apply(vec![report_failure(3)]);
    sim.respond(&[4], BROKEN).await;
    assert_eq!(sim.ports(), [1], "they cause no panic");
    assert_eq!(sim.reason(2).as_deref(), Some("its own health check fails"));

    sim.respond(&[1, 4], REFUSED).await;
    assert_eq!(sim.ports(), [2, 3]);
    sim.apply(vec![put(versioned(3))]);
    assert_eq!(sim.ports(), [3]);
}

#[tokio::test(start_paused = true)]
async fn a_canary_that_reports_a_failure_yields_to_the_stable_version() {
    let mut sim = Sim::decided(&[1, 10], rollout_in(RolloutState::Running, 50)).await;
    sim.apply(vec![report_failure(10)]);
    assert_eq!(sim.canary_percent(), 0);
}
