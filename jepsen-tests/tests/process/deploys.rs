//! Services restart without a failed request.

use jepsen_tests::deploys::{self, Plan, Program};
use jepsen_tests::harness::skip;

/// Runs the programs that this machine has, and reports the others as skipped.
async fn assert_no_request_is_lost(test: &str, mut plan: Plan) {
    plan.programs.retain(|program| {
        program.missing().inspect(|reason| skip(&format!("{test}: {program}"), reason)).is_none()
    });

    for deploys in deploys::run(&plan, || ()).await.unwrap() {
        println!("{deploys:#?}");
        assert_eq!(deploys.failed, 0);
        assert!(deploys.requests > 100, "too little happened");
        if let Some(executions) = deploys.executions {
            assert_eq!(executions.duplicates, 0);
            assert!(executions.distinct as u64 >= deploys.requests, "the request log is incomplete");
        }
    }
}

#[tokio::test]
async fn thirty_restarts_of_real_programs_lose_no_request() {
    let programs = vec![Program::Flask, Program::Fastapi, Program::Axum, Program::Java, Program::Shell];
    let plan = Plan { programs, restarts: 30, with_nginx: false, kill_leader: false };
    assert_no_request_is_lost("thirty_restarts_of_real_programs_lose_no_request", plan).await;
}

#[tokio::test]
async fn django_and_npm_execute_each_request_once_through_restarts_and_a_leader_kill() {
    let test = "django_and_npm_execute_each_request_once_through_restarts_and_a_leader_kill";
    let programs = vec![Program::Django, Program::Node];
    let plan = Plan { programs, restarts: 8, with_nginx: false, kill_leader: true };
    assert_no_request_is_lost(test, plan).await;
}
