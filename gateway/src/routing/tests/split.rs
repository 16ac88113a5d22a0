//! Splits: which version gets a request.

use std::collections::BTreeMap;

use kenger_judge::{Arm, Client};
use kenger_types::outcome::Outcome;
use kenger_types::{Metadata, Node};

use super::*;
use crate::head::RequestHead;

/// A node whose version is `v1` if its port has one digit, `v2` if it has two, and so on.
pub(super) fn versioned(port: u16) -> Node {
    let version = format!("v{}", port.to_string().len());
    let metadata: Metadata = BTreeMap::from([("version".to_owned(), version)]).try_into().unwrap();
    with!(node("demo", port, 100), metadata = metadata)
}

fn split(json: &str) -> Change {
    let split = Some(serde_json::from_str(json).unwrap());
    Change::NamespacePut { namespace: with!(namespace("demo"), split = split) }
}

pub(super) fn shares(shares: &str) -> Change {
    split(&format!(r#"{{"shares":{{{shares}}},"sticky":null,"rules":[],"salt":1}}"#))
}

impl Sim {
    /// Makes the versions that the split does not name a fallback.
    pub(super) fn enable_auto_rollouts(&mut self) {
        self.set_policy(&serde_json::json!({"rollout": {"auto": true}}));
    }

    /// Returns the requests of 100,000 that each port gets.
    pub(super) fn traffic(&self, choice: &Choice) -> BTreeMap<u16, u32> {
        let (table, mut random) = (self.table("demo"), fastrand::Rng::with_seed(1));
        let mut traffic = BTreeMap::new();
        for _ in 0..100_000 {
            let picked = table.pick(&mut random, choice, None, |_| false).unwrap();
            *traffic.entry(picked.endpoint.port.get()).or_default() += 1;
        }
        traffic
    }
}

#[tokio::test(start_paused = true)]
async fn a_version_gets_its_share_whatever_the_number_of_its_nodes() {
    let mut sim = Sim::new(vec![versioned(1), versioned(2), versioned(3), versioned(10), versioned(100)]);
    sim.pass(SECOND * 20).await;
    sim.apply(vec![shares(r#""v1": 99, "v2": 1"#)]);
    let traffic = sim.traffic(&Choice::Random);
    assert_eq!(traffic.keys().copied().collect::<Vec<_>>(), [1, 2, 3, 10], "v3 is held");
    // The standard deviation is 31.
    assert!((850..1150).contains(&traffic[&10]), "{traffic:?}");
    sim.apply(vec![shares(r#""v3": 0, "*": 100"#)]);
    assert_eq!(sim.traffic(&Choice::Random).len(), 4, "v1 and v2 have the share of all others");
    sim.apply(vec![Change::NamespacePut { namespace: namespace("demo") }]);
    assert_eq!(sim.traffic(&Choice::Random).len(), 5, "without a split, all serve");
}

#[tokio::test(start_paused = true)]
async fn the_share_of_a_version_without_healthy_nodes_goes_to_the_others() {
    let mut sim = Sim::new(vec![versioned(1), versioned(10), versioned(100)]);
    sim.apply(vec![shares(r#""v1": 50, "v2": 30, "v3": 20"#)]);
    sim.pass(SECOND * 20).await;
    sim.results.insert(10, REFUSED);
    sim.pass(SECOND * 20).await;
    let version_at = |place| *sim.traffic(&Choice::Place(place)).keys().next().unwrap();
    // v2 had the places from 5000 to 7999. They are divided 50 : 20.
    assert_eq!([0, 4_999, 5_000, 7_141, 7_142, 8_000].map(version_at), [1, 1, 1, 1, 100, 100]);
}

#[tokio::test(start_paused = true)]
async fn held_nodes_serve_only_if_no_other_can() {
    let mut sim = Sim::new(vec![versioned(1), versioned(10)]);
    sim.enable_auto_rollouts();
    sim.pass(SECOND * 20).await;
    sim.apply(vec![shares(r#""v1": 100"#)]);
    assert_eq!((sim.ports(), sim.table("demo").ignores_split), (vec![1], false));
    // Until the next table, a request that v1 refused may be sent to v2, but not while v1 can be reached.
    let table = sim.table("demo");
    let retried =
        || table.pick(&mut fastrand::Rng::with_seed(1), &Choice::Random, None, |tried| tried.port.get() == 1);
    assert!(retried().is_none());
    sim.endpoint(1).record_connect_error(ErrorKind::ConnectionRefused);
    assert_eq!(retried().unwrap().endpoint.port.get(), 10);
    sim.router.update_reachability();
    assert_eq!((sim.ports(), sim.table("demo").ignores_split), (vec![10], true));
    sim.pass(SECOND * 20).await;
    assert_eq!((sim.ports(), sim.table("demo").ignores_split), (vec![1], false));
}

#[tokio::test(start_paused = true)]
async fn a_gateway_obeys_the_split_before_its_first_health_checks() {
    let mut sim = Sim::new(Vec::new());
    sim.apply(vec![shares(r#""v1": 100"#), put(versioned(1)), put(versioned(10))]);
    assert_eq!((sim.ports(), sim.table("demo").ignores_split), (vec![1], false));
}

#[tokio::test(start_paused = true)]
async fn a_new_version_takes_over_when_it_is_ready() {
    let mut sim = Sim::new(vec![versioned(1)]);
    sim.pass(SECOND * 20).await;
    sim.apply(vec![shares(r#""v2": 100"#), put(versioned(10))]);
    assert_eq!(sim.ports(), [1], "v2 was not checked yet");
    sim.pass(SECOND).await;
    assert_eq!(sim.ports(), [10]);

    sim.endpoint(10).record_connect_error(ErrorKind::ConnectionRefused);
    let table = sim.table("demo");
    let retried =
        table.pick(&mut fastrand::Rng::with_seed(1), &Choice::Random, None, |tried| tried.port.get() == 10);
    assert!(retried.is_none(), "v1 is no fallback");
    sim.router.update_reachability();
    assert_eq!(sim.ports(), [10]);
}

#[tokio::test(start_paused = true)]
async fn rules_reach_held_versions_and_retries_do_not_leave_them() {
    let mut sim = Sim::new(vec![versioned(1), versioned(10), versioned(20)]);
    sim.pass(SECOND * 20).await;
    let rules = r#"[{"key":{"header":"x-canary"},"value":"yes","version":"v2"},{"key":"address","value":"a","version":"v9"}]"#;
    sim.apply(vec![split(&format!(r#"{{"shares":{{"v1":100}},"sticky":null,"rules":{rules},"salt":1}}"#))]);
    let demand = |version: &str| Choice::Version(version.parse().unwrap());
    assert_eq!(sim.traffic(&demand("v2")).keys().copied().collect::<Vec<_>>(), [10, 20]);
    assert_eq!(sim.traffic(&demand("v9")).keys().copied().collect::<Vec<_>>(), [1], "v9 has no node");
    let table = sim.table("demo");
    let tried = |endpoint: &Endpoint| endpoint.port.get() >= 10;
    assert!(table.pick(&mut fastrand::Rng::with_seed(1), &demand("v2"), None, tried).is_none());
    assert!(
        table.connected_endpoints().any(|endpoint| endpoint.port.get() == 10),
        "it keeps idle connections"
    );
}

/// A rollout from v1 to v2 in a step of 50%.
pub(super) fn rollout(shares: &str, reason: &str) -> Change {
    release(shares, reason, "")
}

/// The same, together with another namespace if `with` names one.
fn release(shares: &str, reason: &str, with: &str) -> Change {
    let rollout = format!(
        r#"{{"id":9,"with":[{with}],"from":"v1","to":"v2","steps":[50,100],"settings":{{}},"by":"ci","state":"running","step":1,"share":50,
            "reason":"{reason}","evidence":{{"canary":{{"requests":0,"failed":0,"refused":0}},"stable":{{"requests":0,"failed":0,
            "refused":0}},"failed":0,"refused":0,"slow":0}},"started_at":"2026-01-02T03:04:05Z",
            "changed_at":"2026-01-02T03:04:05Z"}}"#
    );
    let Change::NamespacePut { namespace } = super::split::shares(shares) else { unreachable!() };
    Change::NamespacePut {
        namespace: with!(namespace, rollout = Some(serde_json::from_str(&rollout).unwrap())),
    }
}

#[tokio::test(start_paused = true)]
async fn a_gateway_alone_stops_a_version_that_fails() {
    let mut sim = Sim::new(vec![versioned(1), versioned(10)]);
    sim.pass(SECOND * 20).await;
    sim.apply(vec![rollout(r#""v1": 50, "v2": 50"#, "")]);
    let second = |sim: &Sim, is_alone: bool| {
        let table = sim.table("demo");
        let meter = &table.rollout.as_ref().unwrap().meter;
        for (arm, status) in [(Arm::Stable, 200), (Arm::Canary, 500)].repeat(100) {
            let mut attempt = meter.begin(0, arm, Client::Independent, b"GET", b"/");
            attempt.record_head(status);
            attempt.finish(Outcome::of_status(status), "127.0.0.1:10");
        }
        sim.router.judge_rollouts(is_alone);
    };
    (0..10).for_each(|_| second(&sim, false));
    assert_eq!(sim.ports(), [1, 10], "the registry decides");
    second(&sim, true);
    assert_eq!(sim.ports(), [1]);
    sim.apply(vec![rollout(r#""v1": 50, "v2": 50"#, "another reason")]);
    assert_eq!(sim.ports(), [1], "the registry does not know yet");
    sim.apply(vec![shares(r#""v1": 10, "v2": 90"#)]);
    assert_eq!(sim.ports(), [1, 10], "the registry has a newer split");
}

#[tokio::test(start_paused = true)]
async fn a_request_keeps_to_the_new_or_the_old_versions_of_a_release() {
    let mut sim = Sim::new(vec![versioned(1), versioned(10)]);
    sim.pass(SECOND * 20).await;
    let step = |shares| release(shares, "", r#""orders""#);
    sim.apply(vec![step(r#""v1": 70, "v2": 30"#)]);
    let mut random = fastrand::Rng::with_seed(1);
    let mut marked = RequestHead::default();
    marked.push(b"GET / HTTP/1.1\r\n");
    for (place, port) in [(6_999, 1), (7_000, 10)] {
        // The gateway of the first service.
        let table = sim.table("demo");
        let picked = table.pick(&mut random, &Choice::Place(place), None, |_| false).unwrap();
        assert_eq!(picked.endpoint.port.get(), port);
        table.mark(picked, Some(place)).unwrap().write(&mut marked);
        // The gateway of another service has another share for a moment.
        sim.apply(vec![step(r#""v1": 50, "v2": 50"#)]);
        let (choice, _) = sim.table("demo").choose(&marked, None, &mut random);
        assert_eq!((choice.is_drawn(), choice.place()), (true, Some(place)));
        assert_eq!(sim.traffic(&choice).into_keys().collect::<Vec<_>>(), [port]);
        sim.apply(vec![step(r#""v1": 70, "v2": 30"#)]);
    }
    // After a rollback, the mark has no effect any more.
    sim.apply(vec![step(r#""v1": 100, "v2": 0"#)]);
    let (choice, _) = sim.table("demo").choose(&marked, None, &mut random);
    assert_eq!(sim.traffic(&choice).into_keys().collect::<Vec<_>>(), [1]);
    sim.apply(vec![rollout(r#""v1": 70, "v2": 30"#, "")]);
    assert!(
        matches!(sim.table("demo").choose(&marked, None, &mut random).0, Choice::Assigned(..)),
        "it is not a release"
    );
}
