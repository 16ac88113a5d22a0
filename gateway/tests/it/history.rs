//! What a rollout knows about the time before it.

use kenger_types::outcome::Counter;
use serde_json::json;

use crate::rollouts::{nodes, response, roll_out, step_report};
use crate::support::{Service, TestGateway, run};

#[test]
fn a_known_path_that_the_canary_rejects_is_not_taken_for_a_scanner() {
    run(async {
        let stable = Service::named("v1").await;
        let canary = Service::answering(|_| async { response(403, "") }).await;
        let rig = TestGateway::start(nodes(&stable, &canary)).await;
        roll_out(&rig, 0, json!({"id": 1, "state": "aborted"})).await;
        assert_eq!(rig.get("/rare").await.status, 200);

        roll_out(&rig, 100, json!({})).await;
        for path in ["/rare", "/wp-admin"] {
            assert_eq!(rig.get(path).await.status, 403);
        }

        let mut paths = step_report(&rig).await.paths;
        paths.retain(|path| path.pattern != "ANY /**");
        let [rare] = &paths[..] else { panic!("{paths:?}") };
        assert_eq!(rare.history.get(Counter::Accepted), 1);
        assert_eq!([&rare.canary_statuses[..], &rare.stable_statuses], [[403], [200]]);
    });
}
