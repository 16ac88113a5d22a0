//! Outlier detection.

use super::split::{shares, versioned};
use super::*;

/// Starts a router whose health checks are ineffective.
async fn started(nodes: Vec<Node>) -> Sim {
    let results = nodes.iter().map(|node| (node.port.get(), CheckResult::Status(400))).collect();
    let sim = Sim { results, ..Sim::new(nodes) };
    sim.pass(20 * SECOND).await;
    sim
}

impl Sim {
    /// Sends requests, and runs the detection after each error. `fails` gets the port. Returns the number of errors.
    async fn send(&self, requests: usize, pause: Duration, mut fails: impl FnMut(u16) -> bool) -> usize {
        let mut random = fastrand::Rng::with_seed(1);
        let mut errors = 0;
        for _ in 0..requests {
            let table = self.table("demo");
            let endpoint = &table.pick(&mut random, &Choice::Random, None, |_| false).unwrap().endpoint;
            let has_failed = fails(endpoint.port.get());
            endpoint.count_response(0, if has_failed { 500 } else { 200 });
            if has_failed {
                errors += 1;
                self.router.detect_outliers();
            }
            if !pause.is_zero() {
                self.pass(pause).await;
            }
        }
        errors
    }

    async fn burst(&self, fails: impl FnMut(u16) -> bool) -> usize {
        self.send(1_000, Duration::ZERO, fails).await
    }

    /// Makes the rebuilds that are due, as the health task does. Returns the ports in the table.
    fn settled_ports(&self) -> Vec<u16> {
        while self.router.next_rebuild().is_some_and(|at| at <= Instant::now()) {
            self.router.record_checks([]);
        }
        self.ports()
    }
}

#[tokio::test(start_paused = true)]
async fn a_failing_node_is_ejected_with_backoff_although_it_passes_its_checks() {
    let sim = started(equal(&[1, 2])).await;
    sim.burst(|_| false).await;
    for seconds in [30, 60, 120, 240, 300, 300] {
        let errors = sim.burst(|port| port == 1).await;
        assert!(errors <= 25, "{errors}");
        sim.pass((seconds - 1) * SECOND).await;
        assert_eq!(sim.settled_ports(), [2]);
        sim.pass(SECOND).await;
        assert_eq!((sim.settled_ports(), sim.reason(1)), (vec![1, 2], None));
    }

    sim.pass(300 * SECOND).await;
    sim.burst(|port| port == 1).await;
    assert!(sim.reason(1).unwrap().starts_with("ejected for 30s: "));
}

#[tokio::test(start_paused = true)]
async fn a_failing_node_is_ejected_at_one_request_in_ten_seconds() {
    let sim = started(equal(&[1, 2])).await;
    let errors = sim.send(400, 10 * SECOND, |port| port == 1).await;
    assert!(errors < 100, "{errors} errors, against about 200 without ejection");
}

#[tokio::test(start_paused = true)]
async fn a_partly_failing_node_is_ejected_whatever_its_weight() {
    for weight in [10, 100, 1_000] {
        let sim = started(vec![node("demo", 1, weight), node("demo", 2, 100)]).await;
        let mut random = fastrand::Rng::with_seed(2);
        sim.burst(|port| random.f64() < if port == 1 { 0.7 } else { 0.05 }).await;
        assert_eq!(sim.ports(), [2], "weight {weight}");
    }
}

#[tokio::test(start_paused = true)]
async fn errors_that_do_not_depend_on_the_node_eject_none() {
    let sim = started(vec![node("demo", 1, 100), node("demo", 2, 100), node("demo", 3, 5)]).await;
    let mut random = fastrand::Rng::with_seed(2);
    // A bad URL with this share of the requests, or an outage of all nodes.
    for share in [0.0, 1.0, 0.0, 0.1, 0.5, 0.9, 0.3] {
        let fails = |_| {
            assert_eq!(sim.ports(), [1, 2, 3], "share {share}");
            random.f64() < share
        };
        sim.send(10_000, Duration::ZERO, fails).await;
    }
}

#[tokio::test(start_paused = true)]
async fn at_most_half_of_the_nodes_are_ejected() {
    let mut sim = started(equal(&[1, 2, 3, 4])).await;
    for broken in 1..=3 {
        sim.burst(|port| port <= broken).await;
    }
    assert_eq!(sim.ports().len(), 2);

    sim.apply(equal(&sim.ports()).iter().map(deleted).collect());
    assert!(!sim.ports().is_empty());
    assert_eq!(sim.settled_ports().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_ejection_ends_when_the_sibling_fails_too() {
    let sim = started(equal(&[1, 2])).await;
    sim.burst(|port| port == 1).await;
    sim.burst(|_| true).await;
    assert_eq!(sim.ports(), [1, 2]);

    sim.burst(|port| port == 1).await;
    sim.endpoint(2).record_connect_error(ErrorKind::ConnectionRefused);
    sim.router.update_reachability();
    assert_eq!((sim.settled_ports(), sim.reason(1)), (vec![1], None));
}

#[tokio::test(start_paused = true)]
async fn ejections_do_not_shift_the_shares_of_a_split() {
    let mut sim = started([1, 2, 10, 11].map(versioned).into()).await;
    sim.apply(vec![shares(r#""v1": 70, "v2": 30"#)]);
    sim.burst(|port| port != 2).await;

    assert_eq!(sim.ports(), [2, 10, 11]);
    assert!((69_000..71_000).contains(&sim.traffic(&Choice::Random)[&2]));
}

#[tokio::test(start_paused = true)]
async fn a_rollout_sees_all_errors_of_its_new_version() {
    let mut sim = started([1, 2, 10, 11].map(versioned).into()).await;
    let mut change = shares(r#""v1": 50, "v2": 50"#);
    sim.apply(vec![change.clone()]);
    sim.burst(|port| port == 10).await;
    assert_eq!(sim.ports(), [1, 2, 11]);

    let contract = include_str!("../../../../sdk/contract/rollout_resume.json");
    let contract: serde_json::Value = serde_json::from_str(contract).unwrap();
    let Change::NamespacePut { namespace } = &mut change else { panic!("{change:?}") };
    namespace.rollout = serde_json::from_value(contract["valid"][0]["response"]["data"].clone()).unwrap();
    sim.apply(vec![change]);
    assert_eq!(sim.settled_ports(), [1, 2, 10, 11]);

    sim.burst(|port| port == 1 || port == 10).await;
    assert_eq!(sim.ports(), [2, 10, 11]);
}

#[tokio::test(start_paused = true)]
async fn an_ejection_time_of_zero_turns_the_detection_off() {
    let config = HealthConfig { ejection_time: Duration::ZERO, ..HealthConfig::default() };
    let sim = Sim::of(config, &["demo"], equal(&[1, 2]));
    sim.burst(|port| port == 1).await;
    assert_eq!(sim.ports(), [1, 2]);
}
