//! Error rates and durations with default settings, over traffic × clients × service × defect.
//!
//! By default a quick sample runs. `KENGER_ROLLOUTS=10000 cargo test --release -p kenger-judge --test rollouts goals -- --ignored --nocapture` simulates that many
//! bad releases and a fifth as many good ones, and prints the results in `docs/benchmarks.md`. `KENGER_ROLLOUTS_SEED` selects others.
//! With `KENGER_ROLLOUTS_STRIDE=4`, all have the request rate of the first.

use kenger_judge::Watch;
use kenger_types::rollout::RolloutState;
use kenger_types::rollout_plan::{self, Checks};

use crate::workload::{Clients, Defect, Service, World};

const RATES: [u32; 4] = [0, 1, 100, 1_000];
const CLIENTS: [Clients; 6] = [
    Clients::Random,
    Clients::Sticky(5),
    Clients::Sticky(20),
    Clients::Sticky(1_000),
    Clients::Abusive,
    Clients::Impatient,
];
const SERVICES: [Service; 5] =
    [Service::Fast, Service::Slow, Service::Bimodal, Service::Streaming, Service::Flaky];
const DEFECTS: [Defect; 7] = [
    Defect::Status(500),
    Defect::Status(404),
    Defect::Status(302),
    Defect::Hang,
    Defect::BrokenBody,
    Defect::StalledBody,
    Defect::UnderLoad,
];

pub(crate) fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().unwrap())
}

fn bad_releases() -> u64 {
    setting("KENGER_ROLLOUTS", 120)
}

struct Run {
    rate: u32,
    state: RolloutState,
    seconds: u32,
    description: String,
}

impl Run {
    /// 840 consecutive numbers cover all combinations. Every third rollout has a leader change.
    fn new(number: u64, defects: &[Defect]) -> Self {
        let seed = setting("KENGER_ROLLOUTS_SEED", 0) + number * setting("KENGER_ROLLOUTS_STRIDE", 1);
        Self::with_seed(seed, defects)
    }

    fn with_seed(seed: u64, defects: &[Defect]) -> Self {
        let index = seed as usize;
        let rate = RATES[index % RATES.len()];
        let clients = CLIENTS[index / RATES.len() % CLIENTS.len()];
        let service = SERVICES[index % SERVICES.len()];
        let defect = defects[index % defects.len()];

        let mut world = World::new(rate, clients, service, defect, seed);
        let mut random = fastrand::Rng::with_seed(!seed);
        if random.u8(..3) == 0 {
            world.run(random.u32(..800));
            world.watch = Watch::default();
        }
        Self::finish(world)
    }

    fn finish(mut world: World) -> Self {
        let rate = world.requests_per_second as u32;
        let hours = match rate {
            0 => 12,
            1 => 3,
            _ => 1,
        };
        let state = world.run(hours * 3_600);
        Self { rate, state, seconds: world.now, description: world.to_string() }
    }
}

/// Returns the median and the 95th percentile.
pub(crate) fn quantiles(values: impl Iterator<Item = u32>) -> [u32; 2] {
    let mut values: Vec<_> = values.collect();
    values.sort_unstable();
    [50, 95].map(|percent| values.get(values.len() * percent / 100).copied().unwrap_or_default())
}

/// Prints the runs without the expected end, and a summary for each rate.
fn report(runs: &[Run], expected: RolloutState) {
    runs.iter().filter(|run| run.state != expected).for_each(|run| println!("{}", run.description));
    for rate in RATES {
        let runs = || runs.iter().filter(|run| run.rate == rate);
        let with = |state| runs().filter(move |run| run.state == state);
        let [median, slow] = quantiles(with(expected).map(|run| run.seconds));
        println!(
            "{rate}/s: {} done, {} rolled back, {} held; {expected} after {median}s (median), {slow}s (95%)",
            with(RolloutState::Done).count(),
            with(RolloutState::RolledBack).count(),
            runs().filter(|run| run.state.is_active()).count(),
        );
    }
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn a_version_that_fails_ten_points_more_is_never_promoted() {
    let runs: Vec<_> = (0..bad_releases()).map(|number| Run::new(number, &DEFECTS)).collect();
    report(&runs, RolloutState::RolledBack);
    assert_eq!(runs.iter().filter(|run| run.state == RolloutState::Done).count(), 0);
    // A hold takes the canary's visitors away, and with them the evidence for a rollback.
    assert!(runs.iter().filter(|run| run.state.is_active()).count() <= runs.len() / 20);
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn a_good_version_finishes() {
    let runs: Vec<_> = (0..bad_releases() / 5).map(|number| Run::new(number, &[Defect::None])).collect();
    report(&runs, RolloutState::Done);
    assert!(runs.iter().filter(|run| run.state != RolloutState::Done).count() <= runs.len() / 100);

    let [median, _] = quantiles(runs.iter().filter(|run| run.rate == 1).map(|run| run.seconds));
    assert!(median <= 20 * 60, "{median}");
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn a_total_failure_is_rolled_back_as_fast_as_the_plan_says() {
    for (rate, goal) in [(0, 15), (1, 90), (10, 30), (100, 10), (1_000, 10)] {
        let new = |seed| World::new(rate, Clients::Random, Service::Fast, Defect::Always(500), seed);
        let [median, slow] = quantiles((0..bad_releases() / 10).map(|seed| {
            let mut world = new(seed);
            assert_eq!(world.run(600), RolloutState::RolledBack);
            world.now - world.exposed_at
        }));

        let planned = plan(&new(0))[0].rollback_seconds.unwrap();
        println!(
            "{rate}/s: total failure rolled back after {median}s (median), {slow}s (95%); planned {planned}s"
        );
        assert!(median <= goal && median.abs_diff(planned) <= 3 + planned / 4);
    }
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn a_good_release_takes_as_long_as_the_plan_says() {
    for rate in [0, 1, 10] {
        let new = |seed| World::new(rate, Clients::Random, Service::Fast, Defect::None, seed);
        let [median, slow] = quantiles((0..bad_releases() / 50).map(|seed| {
            let mut world = new(seed);
            assert_eq!(world.run(20 * 60), RolloutState::Done, "{}", world.verdict);
            world.now
        }));

        let planned: u32 = plan(&new(0)).iter().map(|step| step.seconds.unwrap()).sum();
        println!("{rate}/s: good release done after {median}s (median), {slow}s (95%); planned {planned}s");
        assert!(median.abs_diff(planned) <= planned / 10);
    }
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn users_with_very_different_habits_are_not_mistaken_for_a_defect_and_hide_none() {
    for (defect, expected) in
        [(Defect::None, RolloutState::Done), (Defect::Status(404), RolloutState::RolledBack)]
    {
        let run = |number: u64| {
            let seed = setting("KENGER_ROLLOUTS_SEED", 0) + number;
            let clients = Clients::Sticky([5, 20, 1_000][seed as usize % 3]);
            let mut world = World::new([1, 100][seed as usize % 2], clients, Service::Fast, defect, seed);
            world.workload.has_diverse_users = true;
            Run::finish(world)
        };
        let runs: Vec<_> = (0..bad_releases() / 20).map(run).collect();
        report(&runs, expected);

        // With few such users and little traffic, the evidence may never suffice. Holding is then correct.
        assert!(runs.iter().all(|run| run.state == expected || (run.state.is_active() && run.rate == 1)));
    }
}

fn plan(world: &World) -> Vec<rollout_plan::StepEstimate> {
    let checks = if world.options.checks.is_empty() { Checks::None } else { Checks::Standard };
    rollout_plan::estimate(&world.rollout.steps, &world.rollout.settings, checks, world.requests_per_second)
}

#[test]
fn an_abusive_client_of_a_quiet_site_does_not_stop_a_good_version() {
    for seed in [100_001, 100_025, 100_049, 100_073] {
        let run = Run::with_seed(seed, &[Defect::None]);
        assert_eq!(run.state, RolloutState::Done, "{}", run.description);
    }
}
