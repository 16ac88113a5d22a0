//! Single situations, and what the operator reads about them.

use kenger_judge::{Arm, Client, Decision, Finding, StepReports, Watch, decide};
use kenger_types::Share;
use kenger_types::outcome::Outcome;
use kenger_types::reason;
use kenger_types::rollout::RolloutState::{self, Blocked, Done, Paused, RolledBack, Running, Waiting};
use kenger_types::rollout_options::AllowedChange;
use kenger_types::step_report::VersionHealth;

use crate::workload::{Clients, Defect, Request, Service, World};

const HOUR: u32 = 3_600;

fn world(defect: Defect) -> World {
    World::new(100, Clients::Random, Service::Fast, defect, 1)
}

fn sticky(users: &[u16], defect: Defect) -> World {
    let mut world = world(defect);
    world.workload.users = users.to_vec();
    world
}

fn shortened(mut world: World) -> World {
    world.rollout.steps = "25,50,100".parse().unwrap();
    world.rollout.settings.step_seconds = 3;
    world.rollout.settings.bake_seconds = 3;
    world
}

/// Runs for some seconds, and checks the state and a part of the reason.
#[track_caller]
fn expect(world: &mut World, seconds: u32, state: RolloutState, reason: &str) {
    assert_eq!(world.run(seconds), state, "{world}");
    assert!(world.rollout.reason.contains(reason), "{}", world.rollout.reason);
}

#[test]
fn the_verdict_names_path_status_and_node() {
    for clients in [Clients::Random, Clients::Sticky(5), Clients::Sticky(1_000)] {
        let mut world = World::new(100, clients, Service::Fast, Defect::Checkout, 1);
        expect(&mut world, HOUR, RolledBack, " returned 500; v1: 0 of ");
        assert!(world.verdict.starts_with("POST /checkout: "), "{}", world.verdict);
        assert!(world.verdict.ends_with("(v2 on 127.0.0.1:8080)"), "{}", world.verdict);
    }
}

#[test]
fn a_rare_broken_path_is_found_among_background_errors_and_on_a_small_site() {
    for seed in 0..10 {
        for (rate, service) in [(10, Service::Flaky), (1, Service::Fast)] {
            let mut world = World::new(rate, Clients::Random, service, Defect::Checkout, seed);
            expect(&mut world, 2 * HOUR, RolledBack, "POST /checkout");
        }
    }
}

#[test]
fn short_steps_do_not_lower_the_standard() {
    for service in [Service::Fast, Service::Slow, Service::Bimodal, Service::Streaming] {
        for clients in [Clients::Random, Clients::Sticky(20)] {
            let new = |defect| shortened(World::new(100, clients, service, defect, 2));
            for defect in [
                Defect::Always(500),
                Defect::Always(302),
                Defect::Status(500),
                Defect::Hang,
                Defect::StalledBody,
                Defect::Slower,
            ] {
                let mut world = new(defect);
                // The redirects of a single client may be its expired login.
                let may_hold = defect == Defect::Always(302) && clients != Clients::Random;
                assert!(
                    world.run(600) == RolledBack || (may_hold && world.options.diverted.len() == 4),
                    "{world}"
                );
            }
            expect(&mut new(Defect::None), 180, Done, "");
        }
    }
}

#[test]
fn an_intended_change_can_be_allowed() {
    for (defect, change) in [
        (Defect::Status(302), AllowedChange::Redirects),
        (Defect::Status(404), AllowedChange::ClientErrors),
        (Defect::Slower, AllowedChange::Latency),
    ] {
        expect(&mut world(defect), HOUR, RolledBack, &format!("`--allow {change}`"));
        for (defect, end) in [(defect, Done), (Defect::Status(500), RolledBack), (Defect::Hang, RolledBack)] {
            let mut world = world(defect);
            world.options.allow.insert(change);
            expect(&mut world, HOUR, end, "");
        }
    }
}

#[test]
fn a_canary_may_be_slow_while_it_warms_up() {
    let mut cold = world(Defect::Slower);
    cold.run(19);
    cold.workload.defect = Defect::None;
    expect(&mut cold, HOUR, Done, "");

    let mut slow = world(Defect::Slower);
    slow.rollout.settings.warm_up_seconds = 24 * HOUR;
    expect(&mut slow, HOUR, Done, "");
}

#[test]
fn an_outage_of_both_versions_holds_until_they_can_be_compared() {
    for rate in [1, 30] {
        for clients in [Clients::Random, Clients::Sticky(5), Clients::Sticky(20)] {
            for (begins, defect, end) in [
                (0, Defect::Always(500), RolledBack),
                (0, Defect::Status(500), RolledBack),
                (0, Defect::None, Done),
                (500, Defect::None, Done),
            ] {
                let mut world = World::new(rate, clients, Service::Fast, defect, 3);
                world.run(begins);
                world.workload.outage = |_| true;
                expect(&mut world, 1_000, Blocked, "fail on both v1 and v2");
                world.workload.outage = |_| false;
                expect(&mut world, HOUR, end, "");
            }
        }
    }
}

#[test]
fn a_short_burst_of_failures_is_forgiven() {
    for begins in [30, 400] {
        let mut world = world(Defect::None);
        world.run(begins);
        world.workload.defect = Defect::Always(500);
        world.run(2);
        world.workload.defect = Defect::None;
        expect(&mut world, 900, Done, "");
    }
}

#[test]
fn steps_without_canary_clients_widen_until_the_canary_is_tested() {
    expect(&mut sticky(&[9_999], Defect::None), HOUR, Done, "");
    expect(&mut sticky(&[9_999], Defect::Always(500)), HOUR, RolledBack, "returned 500");
    expect(&mut sticky(&[9_999], Defect::Always(403)), HOUR, RolledBack, "returned 403");
}

#[test]
fn a_broken_client_that_arrives_later_neither_condemns_nor_hides() {
    for (rank, status) in [(1, 404), (1, 500), (9_999, 404), (9_999, 500)] {
        for (defect, end) in [(Defect::None, Done), (Defect::Status(status), RolledBack)] {
            let mut world = World::new(100, Clients::Sticky(20), Service::Flaky, Defect::None, 4);
            world.run(100);
            let request = Request { method: "GET", path: "/", rank: Some(rank), forced_status: Some(status) };
            world.workload.abuser = Some((request, 0.4));
            world.workload.defect = defect;

            // The client's own 404s can leave only two paths that differ. That is a hold, which ends the evidence.
            let state = world.run(HOUR);
            let is_withdrawn = state == Blocked && world.route(Some(0)).1 == Client::Withdrawn;
            assert!(state == end || (end == RolledBack && status == 404 && is_withdrawn), "{world}");
        }
    }
}

#[test]
fn a_version_that_rejects_one_known_client_on_one_path_holds() {
    let mut world = sticky(&[10, 20, 30, 9_999], Defect::None);
    let request = Request { method: "GET", path: "/", rank: Some(1), forced_status: None };
    world.workload.abuser = Some((request, 0.2));
    while world.run(1) == Waiting {}
    world.workload.abuser = Some((Request { forced_status: Some(403), ..request }, 0.2));
    expect(&mut world, 300, Blocked, "responds differently to GET /;");
    assert_eq!(world.changed_paths, ["GET /"]);
    for _ in 0..1_000 {
        expect(&mut world, 1, Blocked, "`kengerctl rollout abort web`");
        assert!(world.options.diverted.contains("GET /"));
    }
}

#[test]
fn checks_find_a_broken_canary_before_any_client_and_never_outvote_clients() {
    let with_check = |rate, defect| {
        let mut world = World::new(rate, Clients::Random, Service::Fast, defect, 1);
        world.options.checks = vec!["/".parse().unwrap()];
        world
    };
    let mut broken = with_check(100, Defect::Always(500));
    expect(&mut broken, 20, RolledBack, "check GET /: ");
    assert_eq!(broken.rollout.step, 0);
    expect(&mut with_check(1, Defect::Checkout), 2 * HOUR, RolledBack, "POST /checkout");

    let mut both = with_check(0, Defect::None);
    both.workload.outage = |_| true;
    expect(&mut both, HOUR, Blocked, "the check GET / has not passed");
}

#[test]
fn without_traffic_only_a_healthy_canary_finishes_and_only_with_quiet_ok() {
    let quiet = |quiet_ok| {
        let mut world = world(Defect::None);
        world.requests_per_second = 0.0;
        world.rollout.settings.quiet_ok = quiet_ok;
        world
    };
    expect(&mut quiet(false), HOUR, Blocked, "`--check PATH`");
    expect(&mut quiet(true), HOUR, Done, "");

    let mut unhealthy = quiet(true);
    unhealthy.edit_reports = |reports| {
        for (_, report) in &mut reports.steps {
            report.canary_health = VersionHealth::new(0, Some("503 from /up".to_owned()));
        }
    };
    expect(&mut unhealthy, 20, Blocked, "503 from /up");
    expect(&mut unhealthy, 150, RolledBack, "503 from /up");

    let mut both = quiet(true);
    both.edit_reports = |reports| {
        for (_, report) in &mut reports.steps {
            report.canary_health.healthy = 0;
            report.stable_health.healthy = 0;
        }
    };
    expect(&mut both, HOUR, Blocked, "health checks");
}

#[test]
fn nodes_may_restart_but_dead_ones_roll_back() {
    let mut world = world(Defect::None);
    for (nodes, seconds, state) in
        [(0, 300, Waiting), (10, 5, Running), (0, 15, Blocked), (10, 5, Running), (0, 20, RolledBack)]
    {
        world.canary_nodes = nodes;
        expect(&mut world, seconds, state, "");
    }
}

#[test]
fn the_verdict_says_where_to_look_for_a_version_that_never_registers() {
    let mut absent = world(Defect::None);
    absent.canary_nodes = 0;
    expect(&mut absent, 20, Waiting, "");
    assert_eq!(absent.verdict, "no node of v2 is online");
    expect(&mut absent, 20, Waiting, "");
    assert!(absent.verdict.starts_with("no node of v2 is online; `kenger run` registers"), "{absent}");
    assert_eq!(absent.rollout.reason, "");

    absent.canary_nodes = 10;
    expect(&mut absent, 5, Running, "");
    absent.canary_nodes = 0;
    expect(&mut absent, 5, Blocked, "");
    assert_eq!(absent.verdict, "no node of v2 is online");
}

#[test]
fn a_canary_that_expires_is_rolled_back_with_its_last_health_problem() {
    type Edit = fn(&mut StepReports);
    fn report(reports: &mut StepReports, problem: &reason::Reason) {
        for (_, report) in &mut reports.steps {
            report.canary_health = VersionHealth::default();
            report.canary_health.set_problem(reason::at_node("127.0.0.1:80", problem.clone()));
        }
    }
    let failing: Edit = |reports| report(reports, &reason::verbatim("503 from /up"));
    let unchecked: Edit = |reports| report(reports, &reason::not_checked_yet());
    let coded: Edit =
        |reports| report(reports, &reason::no_http1_response("a; b", reason::not_checked_yet()));
    let healthy: Edit = |_| ();

    for (phases, ending) in [
        ([unchecked, failing], "140s in total; last health problem: 127.0.0.1:80: 503 from /up"),
        ([failing, unchecked], "140s in total; last health problem: 127.0.0.1:80: 503 from /up"),
        ([unchecked, unchecked], "140s in total"),
        ([coded, coded], "140s in total"),
        ([failing, healthy], "20s in total"),
    ] {
        let mut world = world(Defect::None);
        for edit in phases {
            world.edit_reports = edit;
            world.run(5);
        }

        world.edit_reports = healthy;
        world.canary_nodes = 0;
        expect(&mut world, 150, RolledBack, "");
        assert_eq!(world.rollout.reason, format!("no node of v2 is online, for {ending}"));
    }
}

#[test]
fn paused_and_manual_rollouts_keep_their_step_but_roll_back() {
    for (state, manual) in [(Paused, false), (Running, true)] {
        let mut world = world(Defect::None);
        world.rollout.settings.manual = manual;
        world.run(1);
        world.rollout.state = state;
        expect(&mut world, 200, state, "");
        assert_eq!(world.rollout.step, 1);
        world.workload.defect = Defect::Always(500);
        expect(&mut world, 10, RolledBack, "");
    }
}

#[test]
fn a_new_leader_continues_with_the_evidence_of_the_step() {
    let mut bad = world(Defect::Always(500));
    expect(&mut bad, 4, Running, "");
    bad.watch = Watch::default();
    expect(&mut bad, 3, RolledBack, "");

    let mut good = world(Defect::None);
    good.run(41);
    good.watch = Watch::default();
    good.run(20);
    assert_eq!(good.rollout.step, 2);
}

#[test]
fn missing_reports_delay_the_next_step_but_not_a_rollback() {
    let mut world = world(Defect::None);
    world.run(2);
    world.edit_reports = |reports| reports.steps.clear();
    expect(&mut world, 12, Blocked, "no gateway reports");

    world.edit_reports = |reports| {
        reports.steps.pop();
        reports.silent = 1;
    };
    expect(&mut world, 200, Running, "");
    assert_eq!(world.rollout.step, 1);
    world.workload.defect = Defect::Always(500);
    expect(&mut world, 10, RolledBack, "");
}

#[test]
fn a_version_that_a_gateway_has_stopped_is_rolled_back() {
    let mut world = world(Defect::None);
    world.edit_reports = |reports| reports.steps[1].1.stopped = Some("it\nfails".to_owned());
    expect(&mut world, 1, RolledBack, "it fails; a gateway stopped it");
}

#[test]
fn a_step_needs_capacity_and_a_rollback_a_stable_node() {
    let mut world = world(Defect::None);
    world.canary_nodes = 2;
    expect(&mut world, 200, Blocked, "v2 needs more nodes for 50% of the requests: it has 2, and v1 10");
    assert!(world.rollout.reason.contains("needs more nodes"));
    world.canary_nodes = 3;
    expect(&mut world, 2, Running, "");

    world.stable_nodes = 0;
    world.workload.defect = Defect::Always(500);
    expect(&mut world, 20, Blocked, "v2 fails, but no node of v1 is online");
    assert!(!world.rollout.reason.contains("needs more nodes"));
    world.edit_reports = |reports| reports.steps[0].1.stable_health.healthy = 1;
    expect(&mut world, 1, RolledBack, "");
}

#[test]
fn the_services_of_a_release_change_together() {
    let [web, orders] = ["web", "orders"].map(|name| name.parse().unwrap());
    let complete = |percent| Finding::Complete { rest: Share::percent(percent) };
    let obstacle = || Finding::Obstacle(reason::no_node_online("v2"));
    let mut rollout = world(Defect::None).rollout;
    for (state, finding, decision) in [
        (Running, Finding::Incomplete, None),
        (Running, complete(9), Some(Decision::Advance { rest: Share::percent(9) })),
        (Running, Finding::NeedsAllClients, Some(Decision::Widen)),
        (
            Running,
            obstacle(),
            Some(Decision::Block(reason::in_namespace("orders", reason::no_node_online("v2")))),
        ),
        (Paused, obstacle(), None),
        (
            Paused,
            Finding::Fails(reason::canary_failed()),
            Some(Decision::RollBack(reason::in_namespace("orders", reason::canary_failed()))),
        ),
    ] {
        rollout.state = state;
        assert_eq!(decide(&rollout, &[(&web, complete(5)), (&orders, finding)]), decision);
    }
}

#[test]
fn an_outage_of_some_paths_holds_too() {
    for clients in [Clients::Random, Clients::Sticky(20)] {
        let mut world = World::new(30, clients, Service::Fast, Defect::Checkout, 1);
        world.workload.outage = |path| ["/items/42", "/checkout"].contains(&path);
        expect(&mut world, 1_000, Blocked, "too many requests fail");
        world.workload.outage = |_| false;
        expect(&mut world, HOUR, RolledBack, "POST /checkout");
    }
}

#[test]
fn repeated_bursts_and_crash_loops_add_up() {
    let mut bursts = World::new(1_000, Clients::Random, Service::Fast, Defect::None, 1);
    bursts.rollout.steps = "100".parse().unwrap();
    let mut crashes = world(Defect::None);
    for second in 0..200 {
        bursts.workload.defect = if second % 10 == 9 { Defect::Always(500) } else { Defect::None };
        bursts.run(1);
        crashes.canary_nodes = if second % 25 < 10 { 10 } else { 0 };
        crashes.run(1);
    }
    expect(&mut bursts, 0, RolledBack, "returned 500");
    expect(&mut crashes, 0, RolledBack, "no node of v2 is online");
}

#[test]
fn a_client_that_the_stable_version_has_never_seen_is_no_blind_spot() {
    for (status, end) in [(500, RolledBack), (404, Blocked)] {
        let mut world = sticky(&[1], Defect::Always(status));
        world.rollout.settings.quiet_ok = true;
        world.requests_per_second = 0.0;
        while world.run(1) == Waiting {}
        world.requests_per_second = 10.0;
        expect(&mut world, HOUR, end, "");
    }
}

#[test]
fn short_steps_wait_for_the_warm_up_and_for_requests_in_flight() {
    let mut slower = shortened(world(Defect::Slower));
    slower.rollout.settings.warm_up_seconds = 5;
    expect(&mut slower, 60, RolledBack, "waited longer");

    let mut quiet = shortened(World::new(2, Clients::Random, Service::Slow, Defect::Always(500), 1));
    quiet.rollout.settings.quiet_ok = true;
    expect(&mut quiet, 600, RolledBack, "returned 500");

    let mut streams =
        shortened(World::new(1_000, Clients::Random, Service::Streaming, Defect::BrokenBody, 1));
    expect(&mut streams, 600, RolledBack, "broken body");
}

#[test]
fn a_step_ends_on_time_although_its_gateways_restart() {
    let mut world = world(Defect::None);
    world.edit_reports = |reports| reports.steps.iter_mut().for_each(|(_, report)| report.seconds %= 50);
    world.run(62);
    assert_eq!(world.rollout.step, 2);
}

#[test]
fn a_short_step_that_is_collecting_its_responses_is_not_blocked() {
    let mut world = shortened(World::new(8, Clients::Random, Service::Fast, Defect::None, 1));
    while world.run(1) == Running {}
    expect(&mut world, 0, Done, "");
}

#[test]
fn dismissed_requests_hold_no_step() {
    let mut world = shortened(world(Defect::None));
    world.workload.dismisses_requests = true;
    expect(&mut world, 60, Done, "");
}

#[test]
fn the_last_minute_has_all_requests_and_can_still_roll_back() {
    for (defect, seconds, end) in [
        (Defect::None, 70, Done),
        (Defect::Status(500), 180, RolledBack),
        (Defect::Always(500), 10, RolledBack),
    ] {
        let mut world = World::new(10, Clients::Random, Service::Fast, Defect::None, 1);
        while world.rollout.share < Share::ALL {
            expect(&mut world, 1, Running, "");
        }

        expect(&mut world, 20, Running, "");
        world.watch = Watch::default();
        world.workload.defect = defect;
        expect(&mut world, seconds, end, "");
    }
}

#[test]
fn one_failed_request_of_a_rare_path_holds_until_another_succeeds() {
    let refund = |world: &mut World, arm, status| {
        let mut attempt = world.begin(arm, Client::Independent, "POST", "/refund");
        attempt.record_head(status);
        attempt.finish(Outcome::of_status(status), "127.0.0.1:8080");
    };
    let mut untried = shortened(world(Defect::None));
    refund(&mut untried, Arm::Stable, 200);
    expect(&mut untried, 60, Done, "");
    assert!(untried.verdict.ends_with("public pages: POST /refund"), "{untried}");

    let mut failed = shortened(world(Defect::None));
    failed.run(1);
    refund(&mut failed, Arm::Stable, 200);
    refund(&mut failed, Arm::Canary, 500);
    expect(&mut failed, 60, Blocked, "has failed or overdue requests for POST /refund");
    assert_eq!(failed.rollout.step, 1);

    // Its clients get the stable version for one minute, and after another failure for two.
    for (minutes, status) in [(1, 500), (2, 200)] {
        for _ in 0..minutes {
            assert!(failed.options.diverted.contains("POST /refund"));
            expect(&mut failed, 60, Blocked, "POST /refund: v2 returned 500, whereas v1 returned 200");
        }
        assert!(failed.options.diverted.is_empty());
        refund(&mut failed, Arm::Canary, status);
        failed.run(1);
    }
    (0..20).for_each(|_| refund(&mut failed, Arm::Canary, 200));
    expect(&mut failed, 60, Done, "");
}

#[test]
fn a_dead_reference_stops_holding_once_the_stable_version_shows_it_too() {
    for (is_missing, stable, canary, end) in [
        (true, 404, 404, Done),
        (false, 404, 404, Blocked),
        (true, 404, 200, Blocked),
        (true, 200, 404, Blocked),
    ] {
        let mut world = shortened(world(Defect::None));
        world.run(1);
        let mut load = |arm, status, is_fault| {
            for _ in 0..4 {
                let mut attempt = world.begin(arm, Client::Independent, "GET", "/print.css");
                if is_fault {
                    attempt.record_fault(reason::own_asset_missing());
                } else {
                    attempt.record_head(status);
                }
                attempt.finish(Outcome::of_status(status), "127.0.0.1:8080");
            }
        };
        load(Arm::Canary, 500, is_missing);
        load(Arm::Stable, stable, false);
        load(Arm::Canary, canary, false);
        expect(&mut world, 60, end, "");
    }
}
