//! Rollouts in a namespace with automatic rollouts, at the pace for quiet sites.

use kenger_judge::{Arm, Client, DEAD_SECONDS};
use kenger_types::outcome::Outcome;
use kenger_types::reason;
use kenger_types::rollout::RolloutState::{Blocked, Done, RolledBack};
use kenger_types::rollout_plan::{Checks, estimate};
use kenger_types::step_report::VersionHealth;

use crate::workload::{Clients, Defect, Service, World};

/// A good version must be done within this time.
const GOAL_SECONDS: u32 = 100;

fn quiet_site(root_status: u16, defect: Defect, seed: u64) -> World {
    let mut world = World::new(0, Clients::Random, Service::Fast, defect, seed);
    world.make_automatic();
    world.workload.root_status = root_status;
    world
}

#[test]
fn a_good_version_finishes_whatever_both_respond_to_the_check() {
    for status in [200, 302, 401, 404] {
        for (seed, rate) in (0..).zip([0.0, 0.0, 0.1, 0.5]) {
            let mut world = quiet_site(status, Defect::None, seed);
            world.requests_per_second = rate;
            assert_eq!(world.run(GOAL_SECONDS), Done, "{status} at {rate}/s: {world}");
        }
    }
}

#[test]
fn a_good_version_takes_at_most_four_minutes_up_to_ten_requests_per_second() {
    let mut late = Vec::new();
    for (seed, rate) in (0..).zip([1, 2, 3, 5, 7, 10]) {
        for clients in [Clients::Random, Clients::Sticky(1), Clients::Sticky(5), Clients::Sticky(100)] {
            for (service, has_diverse_users) in
                [(Service::Fast, false), (Service::Fast, true), (Service::Flaky, false)]
            {
                let mut world = World::new(rate, clients, service, Defect::None, seed);
                world.workload.has_diverse_users = has_diverse_users;
                world.make_automatic();
                late.extend((world.run(240) != Done).then(|| world.to_string()));
            }
        }
    }
    assert!(late.is_empty(), "{late:#?}");
}

#[test]
fn the_time_left_counts_down_to_the_end() {
    for mut world in
        [quiet_site(200, Defect::None, 1), World::new(100, Clients::Random, Service::Fast, Defect::None, 1)]
    {
        let mut ends = Vec::new();
        while world.run(7) != Done {
            ends.push(world.now + world.seconds_left.unwrap());
        }
        assert!(ends.len() > 2 && ends.iter().all(|end| end.abs_diff(world.now) <= 3), "{ends:?}: {world}");
    }
}

#[test]
fn the_time_left_includes_the_wait_for_evidence() {
    for (rate, checks) in [(0, vec!["/".parse().unwrap()]), (10, Vec::new())] {
        let mut world = World::new(rate, Clients::Random, Service::Fast, Defect::None, 1);
        world.options.checks = checks;
        world.rollout.steps = "50,100".parse().unwrap();
        world.rollout.settings.step_seconds = 5;
        world.rollout.settings.bake_seconds = 10;

        let mut ends = Vec::new();
        while world.run(7) != Done {
            ends.push(world.now + world.seconds_left.unwrap());
        }
        let is_close = |end: &u32| end.abs_diff(world.now) <= world.now / 3;
        assert!(ends.len() > 4 && ends.iter().all(is_close), "{ends:?}: {world}");
    }
}

#[test]
fn the_estimate_matches_the_duration() {
    let mut world = quiet_site(200, Defect::None, 1);
    let steps = estimate(&world.rollout.steps, &world.rollout.settings, Checks::Auto, 0.0);
    world.run(GOAL_SECONDS);
    assert_eq!(
        steps.iter().map(|step| step.seconds).sum::<Option<u32>>(),
        Some(world.now - world.exposed_at)
    );
}

#[test]
fn a_version_that_responds_worse_is_rolled_back_before_its_first_step() {
    for (stable, canary) in [(200, 500), (200, 404), (302, 404), (302, 500), (401, 500), (404, 500)] {
        let mut world = quiet_site(stable, Defect::Always(canary), 1);
        assert_eq!((world.run(GOAL_SECONDS), world.rollout.step), (RolledBack, 0), "{stable}: {world}");
    }
}

#[test]
fn a_version_that_fails_a_tenth_of_its_checks_is_not_promoted() {
    for seed in 0..50 {
        let mut world = quiet_site(200, Defect::Status(500), seed);
        assert_eq!(world.run(3_600), RolledBack, "{world}");
    }
}

#[test]
fn server_errors_never_pass_a_check_and_4xx_only_with_the_policy() {
    for (status, is_auto) in [(500, true), (404, false)] {
        let mut world = quiet_site(status, Defect::None, 1);
        world.is_auto = is_auto;
        assert_eq!(world.run(600), Blocked, "{world}");
    }
}

#[test]
fn a_working_canary_replaces_a_stable_version_that_is_gone() {
    let orphan = |defect| {
        let mut world = quiet_site(200, defect, 1);
        world.stable_nodes = 0;
        world
    };
    let mut good = orphan(Defect::None);
    assert_eq!(good.run(DEAD_SECONDS - 1), Blocked, "it may be a restart: {good}");
    assert_eq!(good.run(10), Done, "{good}");

    let mut attended = orphan(Defect::None);
    attended.is_auto = false;
    let mut silent = orphan(Defect::None);
    silent.edit_reports = |reports| reports.steps[0].1.stable_health = VersionHealth::new(1, None);
    for mut world in [orphan(Defect::Always(500)), attended, silent] {
        assert_eq!(world.run(600), Blocked, "{world}");
    }
}

#[test]
fn a_version_that_keeps_crashing_is_rolled_back_but_one_restart_is_tolerated() {
    for (crashes, end) in [(1, Done), (2, RolledBack)] {
        let mut world = quiet_site(200, Defect::None, 1);
        let nodes = world.canary_nodes;
        for _ in 0..crashes {
            world.run(12);
            world.canary_nodes = 0;
            world.run(2);
            world.canary_nodes = nodes;
        }
        assert_eq!(world.run(GOAL_SECONDS), end, "{world}");
    }
}

#[test]
fn a_redirect_in_flight_on_the_stable_version_is_no_change() {
    let mut world = quiet_site(302, Defect::None, 1);
    world.run(10);
    let mut attempt = world.begin(Arm::Stable, Client::Check, "GET", "/");
    attempt.record_head(302);
    assert_eq!(world.run(GOAL_SECONDS), Done, "{world}");
}

#[test]
fn a_hold_for_rare_paths_withdraws_all_clients() {
    for articles in [&["tea", "sun"][..], &["tea", "sun", "map"]] {
        let mut world = quiet_site(200, Defect::None, 1);
        world.gateways.truncate(1);
        world.run(20);
        for article in articles {
            for (arm, status) in [(Arm::Stable, 200), (Arm::Stable, 200), (Arm::Canary, 404)] {
                let mut attempt = world.begin(arm, Client::Independent, "GET", &format!("/wiki/{article}"));
                attempt.record_head(status);
                attempt.finish(Outcome::of_status(status), "127.0.0.1:8080");
            }
        }
        assert_eq!(world.run(80), Blocked, "{world}");
        assert_eq!(world.route(Some(0)), (Arm::Stable, Client::Withdrawn), "{world}");
    }
}

/// Returns a rollout in its first step, whose versions have a minute to start.
fn with_start_timeout() -> World {
    let mut world = quiet_site(200, Defect::None, 1);
    world.start_seconds = 60;
    world.run(12);
    world
}

#[test]
fn a_canary_without_nodes_gets_its_start_timeout() {
    for (absent_seconds, end) in [(30, Done), (60, Done), (60 + DEAD_SECONDS, RolledBack)] {
        let mut world = with_start_timeout();
        let nodes = std::mem::take(&mut world.canary_nodes);
        world.run(absent_seconds);
        world.canary_nodes = nodes;
        assert_eq!(world.run(600), end, "{world}");
        assert_eq!(world.rollout.reason.contains("80s in total"), end == RolledBack, "{world}");
    }
}

#[test]
fn a_canary_whose_node_has_outlived_a_power_cut_gets_its_start_timeout() {
    let mut world = with_start_timeout();
    world.edit_reports = |reports| {
        for (_, report) in &mut reports.steps {
            report.canary_health = VersionHealth::new(0, Some(reason::connection_refused().to_string()));
            report.canary_health.coded_problem = Some(reason::connection_refused());
        }
    };
    assert!(world.run(60).is_active(), "{world}");
    assert_eq!(world.run(DEAD_SECONDS), RolledBack, "{world}");
}

#[test]
fn the_start_timeout_does_not_excuse_an_unhealthy_canary() {
    let mut world = with_start_timeout();
    world.unhealthy = (0..world.canary_nodes).collect();
    assert_eq!(world.run(DEAD_SECONDS), RolledBack, "{world}");
}

#[test]
fn a_stable_version_gets_its_start_timeout_before_the_canary_replaces_it() {
    let mut world = with_start_timeout();
    world.stable_nodes = 0;
    assert_eq!(world.run(60), Blocked, "{world}");
    assert_eq!(world.run(DEAD_SECONDS + 10), Done, "{world}");
}
