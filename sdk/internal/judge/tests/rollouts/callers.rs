//! Rollouts that are judged by the reports of direct callers, in place of a gateway or beside one.

use std::time::Duration;

use fastrand::Rng;
use kenger_judge::{Arm, CallLedger, StepReports, Watch};
use kenger_types::calls::{CallGroup, CallReport, Method};
use kenger_types::outcome::Outcome;
use kenger_types::reason::{self, Reason};
use kenger_types::rollout::RolloutState::{Blocked, Done, RolledBack, Running};
use kenger_types::rollout::Steps;
use kenger_types::{ProcessId, Share};

use crate::goals::{quantiles, setting};
use crate::workload::{self, Clients, Defect, Service, Workload};
use crate::world::{Response, Traffic, World};

const HOUR: u32 = 3_600;
const SERVICES: [Service; 5] =
    [Service::Fast, Service::Slow, Service::Bimodal, Service::Streaming, Service::Flaky];

struct Callers {
    workload: Workload,
    processes: Vec<Process>,
    /// Replaces the response to a call of the process with this number.
    fault: fn(usize, Arm, Method) -> Option<u16>,
    /// The fraction of the reports that get lost, and of those that arrive twice.
    unreliability: f64,
    /// The fraction of the canary's calls whose node refuses the connection.
    refusing: f64,
    /// The same of the stable version's calls.
    stable_refusing: f64,
    /// By [`Arm`], the fraction of further calls that get status 500.
    failing: [f64; 2],
    names_statuses: bool,
    /// The calls that the canary has failed.
    failures: u32,
}

struct Process {
    id: ProcessId,
    seq: u64,
    /// When in each second it reports.
    phase: f64,
    /// With the time at which each began.
    unreported: Vec<(CallGroup, f64, Response)>,
}

fn world(rate: u32, processes: usize, service: Service, defect: Defect, seed: u64) -> World<Callers> {
    let mut random = Rng::with_seed(seed);
    let process =
        |id| Process { id: ProcessId(id as u128), seq: 0, phase: random.f64(), unreported: Vec::new() };
    let callers = Callers {
        processes: (0..processes).map(process).collect(),
        workload: Workload::new(Clients::Random, service, defect, &mut random),
        fault: |_, _, _| None,
        unreliability: 0.0,
        refusing: 0.0,
        stable_refusing: 0.0,
        failing: [0.0; 2],
        names_statuses: true,
        failures: 0,
    };

    let label = format!("seed {seed}, {rate}/s from {processes} processes, {service:?}, {defect:?}");
    let mut world = World::start(callers, rate.into(), label, random);
    world.rollout.steps = Steps::default();
    world.gateways.clear();
    world.calls = Some(CallLedger::new(&world.rollout));
    world
}

impl Traffic for Callers {
    fn send(world: &mut World<Self>) {
        let mut time = f64::from(world.now);
        while let Some(arrival) = world.next_arrival(time) {
            time = arrival;
            call(world, time);
        }

        let World { workload, rollout, calls, random, now, .. } = world;
        for process in &mut workload.processes {
            let groups = process.take(f64::from(*now) + process.phase);
            if groups.is_empty() {
                continue;
            }

            process.seq += 1;
            let ns = "web".parse().unwrap();
            let report =
                CallReport { ns, rollout: rollout.id, process: process.id, seq: process.seq, calls: groups };
            let deliveries = if random.f64() < 2.0 * workload.unreliability { 2 * random.u8(..2) } else { 1 };
            (0..deliveries).for_each(|_| calls.as_mut().unwrap().record(rollout, &report));
        }
    }

    fn is_sticky(&self) -> bool {
        false
    }
}

fn call(world: &mut World<Callers>, began: f64) {
    let (version, _) = world.route(None);
    let World { workload: callers, rollout, random, .. } = world;
    let number = random.usize(..callers.processes.len());
    let mut request = callers.workload.request(random);
    let method = if random.f64() < 0.05 { Method::Post } else { Method::Get };
    let failing = callers.failing[version as usize];
    let fails = failing > 0.0 && random.f64() < failing;
    request.forced_status = (callers.fault)(number, version, method).or(fails.then_some(500));

    let mut response = callers.workload.respond(&request, version, rollout.is_last_step(), random);
    let refusing = if version == Arm::Canary { callers.refusing } else { callers.stable_refusing };
    let rerouted = refusing > 0.0 && random.f64() < refusing;
    if rerouted {
        response =
            Response { outcome: Outcome::NoResponse, status: None, latency: 0.0, body: 0.0, ..response };
    }
    if !callers.names_statuses {
        response = Response { outcome: Outcome::Success, status: None, ..response };
    }
    callers.failures += u32::from(version == Arm::Canary && response.outcome == Outcome::ServerError);
    let group = CallGroup {
        step: rollout.step,
        version,
        method,
        outcome: None,
        status: None,
        latency: 0,
        rerouted,
        count: 1,
    };
    callers.processes[number].unreported.push((group, began, response));
}

impl Process {
    fn take(&mut self, now: f64) -> Vec<CallGroup> {
        let mut groups = Vec::new();
        self.unreported.retain(|(group, began, response)| {
            let duration = response.latency + response.body;
            let has_ended = began + duration <= now;
            if *began <= now {
                let latency = CallGroup::latency_of(Duration::from_secs_f64(duration.min(now - began)));
                let outcome = has_ended.then_some(response.outcome);
                groups.push(CallGroup {
                    outcome,
                    status: response.status.filter(|_| began + response.latency <= now),
                    latency,
                    ..*group
                });
            }
            !has_ended
        });
        groups
    }
}

fn seeds(count: u64) -> impl Iterator<Item = u64> {
    let first = setting("KENGER_ROLLOUTS_SEED", 0);
    first..first + setting("KENGER_ROLLOUTS", count)
}

/// Every other rollout has a leader change.
fn finish(world: &mut World<Callers>, seed: u64) {
    if seed % 2 == 1 {
        world.run(Rng::with_seed(!seed).u32(..900));
        world.watch = Watch::default();
    }
    world.run(2 * HOUR);
}

#[test]
fn a_canary_that_fails_every_call_is_rolled_back_soon() {
    for (rate, processes) in [(10, 1), (10, 50), (500, 50)] {
        let run = |seed| {
            let mut world = world(rate, processes, Service::Fast, Defect::Always(500), seed);
            world.rollout.steps = "25,100".parse().unwrap();
            assert_eq!(world.run(60), RolledBack, "{world}");
            (world.workload.failures, world.now - world.exposed_at)
        };
        let runs = Vec::from_iter(seeds(100).map(run));
        let failures = || runs.iter().map(|(failures, _)| *failures);
        let seconds = runs.iter().map(|(_, seconds)| *seconds).max().unwrap();

        let [median, high] = quantiles(failures());
        let most = failures().max().unwrap();
        println!(
            "{rate}/s from {processes}: {median} failures (median), {high} (95%), at most {most}, in {seconds}s"
        );
        assert!(if rate == 10 { most <= 30 } else { seconds <= 8 });
    }
}

#[test]
fn a_canary_that_hangs_or_fails_a_rare_method_is_not_released() {
    for seed in seeds(24) {
        let rate = [10, 100][seed as usize / 2 % 2];
        let defect = [Defect::None, Defect::Hang, Defect::Status(500)][seed as usize % 3];
        let mut world = world(rate, 10, Service::Fast, defect, seed);
        if defect == Defect::None {
            world.workload.fault =
                |_, arm, method| (arm == Arm::Canary && method == Method::Post).then_some(500);
        }
        finish(&mut world, seed);
        assert_eq!(world.rollout.state, RolledBack, "{world}");
    }
}

#[test]
fn a_new_node_has_time_to_listen() {
    let start = |refusing| {
        let mut world = world(50, 5, Service::Fast, Defect::None, 1);
        world.rollout.steps = "25,100".parse().unwrap();
        world.workload.refusing = refusing;
        world
    };

    let mut slow = start(1.0);
    assert_eq!(slow.run(15), Running, "{slow}");
    slow.workload.refusing = 0.0;
    assert_eq!(slow.run(30), Running, "{slow}");
    slow.canary_nodes += 1;
    slow.workload.refusing = 0.5;
    assert_eq!(slow.run(15), Running, "{slow}");
    slow.workload.refusing = 0.0;
    assert_eq!(slow.run(HOUR), Done, "{slow}");

    let mut dead = start(1.0);
    assert_eq!(dead.run(30), RolledBack, "{dead}");

    let mut half_dead = start(0.5);
    half_dead.rollout.settings.step_seconds = 1;
    half_dead.rollout.settings.bake_seconds = 1;
    assert_eq!(half_dead.run(30), RolledBack, "{half_dead}");
}

#[test]
fn a_canary_with_a_node_that_callers_avoid_is_not_released() {
    let mut world = world(500, 1, Service::Fast, Defect::None, 1);
    world.rollout.steps = "25,100".parse().unwrap();
    // One process tries the node every ten seconds.
    for _ in 0..60 {
        world.run(10);
        let mut report = hanging_report(&world, world.now.into(), 7);
        let refused = CallGroup { version: Arm::Canary, latency: 0, rerouted: true, ..report.calls[0] };
        report.calls = vec![CallGroup { outcome: Some(Outcome::NoResponse), ..refused }];
        world.calls.as_mut().unwrap().record(&world.rollout, &report);
    }
    assert_eq!(world.rollout.state, Blocked, "{world}");
    assert!(world.rollout.reason.contains("keep failing to connect"), "{world}");
    assert_eq!(world.run(HOUR), Done, "{world}");
}

#[test]
fn a_canary_that_fails_a_rare_kind_of_call_is_not_released() {
    let released = seeds(40).filter_map(|seed| {
        let mut world = world([5, 50][seed as usize / 2 % 2], 5, Service::Fast, Defect::None, seed);
        world.workload.failing = [0.02, 0.0];
        if seed % 4 < 2 {
            world.rollout.steps = "25,100".parse().unwrap();
        }
        world.run(HOUR / 2);
        (world.rollout.state == Done).then(|| world.to_string())
    });
    assert_eq!(Vec::from_iter(released), [""; 0]);
}

#[test]
fn a_release_finishes_if_both_versions_fail_a_few_calls() {
    let unfinished = seeds(36).filter_map(|seed| {
        let mut world = world([3, 10, 50][seed as usize / 4 % 3], 5, Service::Fast, Defect::None, seed);
        world.workload.failing = [[0.0001, 0.001, 0.003, 0.01][seed as usize % 4]; 2];
        finish(&mut world, seed / 12);
        (world.rollout.state != Done).then(|| world.to_string())
    });
    assert_eq!(Vec::from_iter(unfinished), [""; 0]);
}

#[test]
fn a_burst_of_failures_holds_a_release_only_until_it_is_clearly_over() {
    let mut world = world(5, 1, Service::Fast, Defect::None, 1);
    world.rollout.steps = "25,100".parse().unwrap();
    world.run(20);
    world.workload.failing = [1.0, 0.0];
    while world.workload.failures < 3 {
        world.run(1);
    }
    world.workload.failing = [0.0; 2];
    assert_eq!(world.run(HOUR / 4), Done, "{world}");
}

#[test]
fn a_stopped_node_of_the_stable_version_excuses_no_failure() {
    for seed in seeds(8) {
        let mut world = world(20, 5, Service::Fast, Defect::None, seed);
        world.workload.stable_refusing = 0.5;
        world.workload.failing = [0.2, 0.0];
        assert_eq!(world.run(HOUR), RolledBack, "{world}");
    }
}

#[test]
fn calls_without_a_status_finish_no_step() {
    let mut world = world(50, 5, Service::Fast, Defect::None, 1);
    world.workload.names_statuses = false;
    assert_eq!((world.run(HOUR / 4), world.rollout.step), (Blocked, 1), "{world}");
    assert!(world.rollout.reason.contains("have no status"), "{world}");

    world.workload.names_statuses = true;
    assert_eq!(world.run(HOUR), Done, "{world}");
}

#[test]
fn only_a_new_ledger_inherits_a_block_and_only_while_that_lasts() {
    let rollout = world(0, 1, Service::Fast, Defect::None, 0).rollout;
    let by_gateways = reason::looks_worse("v2", "v1");
    let by_callers = reason::by_direct_calls(by_gateways.clone());
    let lost = reason::direct_calls_lost("v2", "web");

    let inherits = |blocks: &[Option<&Reason>]| {
        let mut ledger = CallLedger::new(&rollout);
        Vec::from_iter(blocks.iter().map(|block| ledger.inherits(*block)))
    };
    assert_eq!(
        inherits(&[Some(&by_callers), Some(&lost), None, Some(&by_callers)]),
        [true, true, false, false]
    );
    assert_eq!(inherits(&[Some(&by_gateways), Some(&by_callers)]), [false, false]);
}

#[test]
fn quiet_ok_releases_nothing_whose_health_nobody_checks() {
    let mut world = world(0, 1, Service::Fast, Defect::None, 1);
    world.rollout.settings.quiet_ok = true;
    assert_eq!((world.run(HOUR), world.rollout.step), (Blocked, 1), "{world}");
    assert!(world.rollout.reason.contains("no effect without a gateway"), "{world}");
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn no_good_release_is_rolled_back() {
    let mut unfinished = Vec::new();
    for seed in seeds(40) {
        let index = seed as usize;
        let [rate, processes] = [[2, 1], [10, 50], [10, 10], [100, 10]][index / 2 % 4];
        let mut world = world(rate as u32, processes, SERVICES[index % SERVICES.len()], Defect::None, seed);
        world.workload.unreliability = [0.0, 0.0, 0.05][index % 3];
        if processes == 10 {
            world.workload.fault = |process, _, _| (process == 0).then_some(500);
        }
        finish(&mut world, seed);
        unfinished.extend((world.rollout.state != Done).then(|| world.to_string()));
    }
    assert!(unfinished.is_empty(), "{unfinished:#?}");
}

fn hanging_report(world: &World<Callers>, seq: u64, seconds: u64) -> CallReport {
    let latency = CallGroup::latency_of(Duration::from_secs(seconds));
    let call = CallGroup {
        step: 0,
        version: Arm::Canary,
        method: Method::Get,
        outcome: None,
        status: None,
        latency,
        rerouted: false,
        count: 1,
    };
    let calls = vec![call, CallGroup { outcome: Some(Outcome::Success), ..call }];
    CallReport {
        ns: "web".parse().unwrap(),
        rollout: world.rollout.id,
        process: ProcessId(seconds.into()),
        seq,
        calls,
    }
}

#[test]
fn a_report_counts_once_and_only_a_hanging_call_outlasts_its_process() {
    use kenger_types::outcome::Counter::{Ended, Requests};

    let world = world(0, 1, Service::Fast, Defect::None, 0);
    let mut ledger = CallLedger::new(&world.rollout);
    for (seq, seconds) in [(2, 0), (2, 0), (1, 0), (1, 5)] {
        ledger.record(&world.rollout, &hanging_report(&world, seq, seconds));
    }
    let mut look = || {
        let mut reports = StepReports::default();
        ledger.look(&world.rollout, &[], &mut reports);
        let canary = reports.calls.unwrap().cohorts.remove(0).canary;
        [Requests, Ended(Outcome::Success), Ended(Outcome::Abandoned)].map(|counter| canary.get(counter))
    };

    assert_eq!(look(), [4, 2, 0]);
    assert_eq!((0..60).map(|_| look()).last(), Some([3, 2, 1]));
}

#[test]
fn the_copy_of_a_large_ledger_is_small_and_keeps_its_sums_and_a_hanging_call() {
    use kenger_types::outcome::Counter::Ended;

    let world = world(0, 1, Service::Fast, Defect::None, 0);
    let mut ledger = CallLedger::new(&world.rollout);
    for process in 0..1_000 {
        let mut report = hanging_report(&world, 1, if process == 900 { 5 } else { 0 });
        report.process = ProcessId(process);
        let in_flight = *report.calls.iter().find(|group| group.outcome.is_none()).unwrap();
        report.calls.extend([CallGroup { latency: 0, ..in_flight }; 250]);
        ledger.record(&world.rollout, &report);
    }

    let json = serde_json::to_vec(&ledger.for_followers()).unwrap();
    assert!(json.len() < 70_000, "{} bytes", json.len());
    let mut copy: CallLedger = serde_json::from_slice(&json).unwrap();
    assert_eq!(copy.reporting_processes(), 1_000);

    let mut reports = StepReports::default();
    (0..60).for_each(|_| copy.look(&world.rollout, &[], &mut reports));
    let canary = reports.calls.unwrap().cohorts.remove(0).canary;
    assert_eq!([Outcome::Success, Outcome::Abandoned].map(|it| canary.get(Ended(it))), [1_000, 1]);
    assert_eq!(copy.reporting_processes(), 0);
}

#[test]
fn checks_alone_finish_no_rollout_with_unreported_calls() {
    let start = |rate| {
        let mut world = workload::World::new(rate, Clients::Random, Service::Fast, Defect::None, 1);
        world.options.checks = vec!["/".parse().unwrap()];
        world.edit_reports = |reports| reports.has_unreported_calls = true;
        world
    };

    let mut unseen = start(0);
    assert_eq!((unseen.run(HOUR), unseen.rollout.step), (Blocked, 1), "{unseen}");
    assert!(unseen.rollout.reason.contains("direct callers that report no outcomes"), "{unseen}");
    unseen.edit_reports = |_| ();
    assert_eq!(unseen.run(HOUR), Done, "{unseen}");

    let mut quiet_ok = start(0);
    quiet_ok.rollout.settings.quiet_ok = true;
    let mut with_query = start(0);
    with_query.options.queries = vec!["errors < 1".parse().unwrap()];
    for mut world in [quiet_ok, with_query, start(1)] {
        assert_eq!(world.run(HOUR), Done, "{world}");
    }
}

#[test]
fn idle_callers_do_not_stand_in_for_a_gateway_that_has_fallen_silent() {
    let mut world = workload::World::new(100, Clients::Random, Service::Fast, Defect::None, 1);
    world.rollout.settings.quiet_ok = true;
    world.calls = Some(CallLedger::new(&world.rollout));
    world.run(30);

    world.edit_reports = |reports| reports.steps.clear();
    assert_eq!((world.run(HOUR), world.rollout.share), (Blocked, Share::percent(5)), "{world}");
    assert!(world.rollout.reason.contains("no gateway reports"), "{world}");
}
