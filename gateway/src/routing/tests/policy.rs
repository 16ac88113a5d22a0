//! Policies override the health settings of their namespace.

use serde_json::{Value, json};

use super::*;

impl Sim {
    /// Sets the policy of `demo`. `null` removes it.
    pub(super) fn set_policy(&mut self, spec: &Value) {
        self.revision += 1;
        let mut event = json!(change(self.revision, Vec::new()));
        if spec.is_null() {
            event["deleted_resources"] = json!([{"kind": "policy", "name": "demo"}]);
        } else {
            let time = "2026-01-01T00:00:00Z";
            event["resources"] = json!([{"kind": "policy", "name": "demo", "ns": "demo", "spec": spec,
                "created_at": time, "updated_at": time, "mod_revision": self.revision}]);
        }
        self.router.apply([FeedUpdate::Change(serde_json::from_str(&event.to_string()).unwrap())]).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_interval_applies_immediately_and_only_to_its_namespace() {
    let config = HealthConfig { interval: 3_600 * SECOND, ..HealthConfig::default() };
    let mut sim = Sim::of(config, &["demo", "other"], vec![node("demo", 1, 100), node("other", 2, 100)]);
    sim.pass(1_000 * SECOND).await;

    sim.set_policy(&json!({"health": {"interval": "10s"}}));
    assert_eq!(sim.pass(35 * SECOND).await, [1; 4]);
    sim.set_policy(&json!({"health": {"interval": "10s"}, "timeouts": {"response": "1s"}}));
    assert!(sim.pass(SECOND / 2).await.is_empty(), "other fields do not affect the checks");
    sim.set_policy(&Value::Null);
    assert_eq!(sim.pass(35 * SECOND).await, [1]);
}

#[tokio::test(start_paused = true)]
async fn only_the_statuses_of_the_policy_pass_until_it_is_removed() {
    let mut sim = Sim::new(equal(&[1, 2]));
    sim.results.extend([(1, CheckResult::Status(401)), (2, MISSING)]);
    sim.pass(10 * SECOND).await;

    sim.set_policy(&json!({"health": {"statuses": "200"}}));
    sim.pass(SECOND).await;
    assert_eq!((sim.ports(), sim.table("demo").serving), (vec![1, 2], Serving::Panic));

    sim.set_policy(&json!({"health": {"statuses": "2xx,401"}}));
    sim.pass(SECOND).await;
    assert_eq!((sim.ports(), sim.router.ineffective_checks(9).len()), (vec![1], 0));

    sim.set_policy(&Value::Null);
    sim.pass(SECOND).await;
    assert_eq!((sim.ports(), sim.table("demo").serving), (vec![1, 2], Serving::Normal));
    assert_eq!(sim.router.ineffective_checks(9).len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_node_keeps_its_health_until_a_check_with_the_new_policy_has_ended() {
    let mut sim = Sim::new(equal(&[1, 2]));
    sim.results.insert(2, BROKEN);
    sim.pass(10 * SECOND).await;
    tokio::time::advance(5 * SECOND).await;
    let running = sim.router.take_due_checks(9);
    assert_eq!(running.len(), 2);

    sim.set_policy(&json!({"health": {"host": "shop.example", "fall": 1}}));
    sim.router.record_checks(running.iter().map(|check| (check.id, BROKEN)));
    assert_eq!(sim.ports(), [1]);

    sim.results = [(1, BROKEN)].into();
    sim.pass(Duration::ZERO).await;
    assert_eq!(sim.ports(), [2]);
}

#[tokio::test(start_paused = true)]
async fn fields_and_values_of_later_releases_are_ignored_but_cached() {
    let mut sim = Sim::new(equal(&[1]));
    let spec = json!({"health": {"rise": 7, "method": "HEAD"}, "rollout": {"allow": ["new"]}, "limits": {"rate": 5}});
    sim.set_policy(&spec);

    let cached = sim.router.copy().unwrap().into_snapshot();
    assert_eq!(json!(cached)["resources"][0]["spec"], spec);

    let restarted = Router::new([demo()], 1, HealthConfig::default());
    let scope = crate::routing::CacheScope {
        namespaces: [demo()].into(),
        has_routes: false,
        has_all_namespaces: false,
    };
    restarted.restore(cached, &scope, true).unwrap();
    for router in [&sim.router, &restarted] {
        assert_eq!(json!(*router.table(&demo()).unwrap().load().policy), json!({"health": {"rise": 7}}));
    }
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_policy_leaves_the_previous_one_in_effect() {
    let mut sim = Sim::new(equal(&[1]));
    sim.set_policy(&json!({"health": {"rise": 7}}));
    sim.set_policy(&json!({"health": {"rise": "adaptive"}}));
    assert_eq!((sim.ports(), sim.table("demo").policy.health.rise), (vec![1], Some(7)));
}
