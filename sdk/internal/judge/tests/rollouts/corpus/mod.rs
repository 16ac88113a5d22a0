//! Runs the scenarios in `tests/corpus` with default settings. Its README has the format and the commands.

mod file;
mod site;

use std::path::{Path, PathBuf};

use kenger_types::Share;
use kenger_types::rollout::RolloutState::{self, Blocked, Done, RolledBack};

use self::file::{Scenario, Verdict};
use self::site::Site;
use crate::goals::{quantiles, setting};
use crate::world::World;

const SECONDS_MAX: u32 = 3_600;
/// The quick tests end a run that has been held for this time.
const SHORT_HOLD_SECONDS: u32 = 600;
/// An operator reacts to a hold after this time.
const REACTION_SECONDS: u32 = 300;

struct Run {
    state: RolloutState,
    seconds: u32,
    /// It was blocked at some time or did not end, and the scenario does not expect that.
    was_held: bool,
    is_as_expected: bool,
    description: String,
}

impl Run {
    fn new(mut world: World<Site<'_>>, scenario: &Scenario, is_good: bool, hold_seconds_max: u32) -> Self {
        let accepts = is_good && scenario.verdict == Verdict::Held;
        let hold_seconds_max = if accepts { REACTION_SECONDS } else { hold_seconds_max };
        let mut first_hold = None;
        let mut stopped_at = None;
        let mut held_seconds = 0;
        while world.now < SECONDS_MAX && held_seconds < hold_seconds_max && world.run(1).is_active() {
            if world.rollout.state == Blocked {
                first_hold.get_or_insert_with(|| format!("; first held in {world}"));
                stopped_at.get_or_insert(world.now);
                held_seconds += 1;
            }
        }

        let states: &[_] = match scenario.verdict {
            Verdict::Done => &[Done],
            Verdict::Held => &[Blocked],
            Verdict::RolledBack => &[RolledBack],
            Verdict::HeldOrRolledBack => &[Blocked, RolledBack],
        };
        let mut is_as_expected = states.contains(&world.rollout.state)
            && world.verdict.contains(&scenario.says)
            && scenario
                .seconds_max
                .is_none_or(|seconds| stopped_at.filter(|_| !is_good).unwrap_or(world.now) <= seconds)
            && scenario.share_max.is_none_or(|percent| world.rollout.share <= Share::percent(percent));
        let mut description = world.to_string();
        if accepts {
            world.options.accepted.extend(world.changed_paths.clone());
            world.options.diverted = &world.options.diverted - &world.options.accepted;
            is_as_expected &= world.run(SECONDS_MAX) == Done;
            description += &format!("; after `accept`, {world}");
        }

        let first_hold = first_hold.filter(|_| scenario.verdict == Verdict::Done);
        let state = world.rollout.state;
        let was_held = first_hold.is_some() || (is_good && state.is_active());
        description.extend(first_hold);
        Self { state, seconds: world.now, was_held, is_as_expected, description }
    }
}

fn files(kind: &str) -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/corpus").join(kind);
    let mut files: Vec<_> = folder.read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
    assert!(files.len() >= 30, "{files:?}");

    let filter = std::env::var("KENGER_SCENARIO").unwrap_or_default();
    files.retain(|file| {
        filter.split(',').any(|part| file.file_name().unwrap().to_string_lossy().contains(part))
    });
    files.sort();
    files
}

fn count(runs: &[Run], has: impl Fn(&Run) -> bool) -> usize {
    runs.iter().filter(|run| has(run)).count()
}

fn summary(runs: &[Run]) -> String {
    format!(
        "{} runs, {} done, {} rolled back, {} held unexpectedly, {} not as expected; median {}s",
        runs.len(),
        count(runs, |run| run.state == Done),
        count(runs, |run| run.state == RolledBack),
        count(runs, |run| run.was_held),
        count(runs, |run| !run.is_as_expected),
        quantiles(runs.iter().map(|run| run.seconds))[0],
    )
}

/// Fails unless most runs of each scenario end exactly as it says.
fn run_all(kind: &str, seeds: u64, hold_seconds_max: u32) -> Vec<Run> {
    let first_seed = setting("KENGER_ROLLOUTS_SEED", 0);
    let seeds = first_seed..first_seed + setting("KENGER_SEEDS", seeds);
    let mut all = Vec::new();
    let mut wrong = Vec::new();
    for file in files(kind) {
        let name = file.file_stem().unwrap().display().to_string();
        let text = std::fs::read_to_string(&file).unwrap();
        let scenario: Scenario = toml::from_str(&text).unwrap_or_else(|error| panic!("{name}: {error}"));
        let endpoints = scenario.endpoints();
        let run = |seed| {
            Run::new(World::of(&scenario, &endpoints, seed), &scenario, kind == "good", hold_seconds_max)
        };
        let runs: Vec<_> = seeds.clone().map(run).collect();

        println!("{name}: {}", summary(&runs));
        let remarkable = runs.iter().filter(|run| run.was_held || !run.is_as_expected);
        remarkable.take(2).for_each(|run| println!("    {}", run.description));
        wrong.extend((3 * count(&runs, |run| !run.is_as_expected) > runs.len()).then_some(name));
        all.extend(runs);
    }

    println!("all {kind} releases: {}", summary(&all));
    assert!(wrong.is_empty(), "{wrong:?}");
    all
}

#[test]
fn one_seed_of_each_good_release_ends_as_expected() {
    assert_eq!(count(&run_all("good", 1, SHORT_HOLD_SECONDS), |run| run.state != Done), 0);
}

#[test]
fn one_seed_of_each_broken_release_ends_as_expected() {
    assert_eq!(count(&run_all("broken", 1, SHORT_HOLD_SECONDS), |run| run.state == Done), 0);
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn good_releases_finish() {
    let runs = run_all("good", 5, SECONDS_MAX);
    assert!(100 * count(&runs, |run| run.state == RolledBack) <= runs.len());
    assert!(20 * count(&runs, |run| run.was_held) <= runs.len());
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn no_broken_release_is_promoted() {
    assert_eq!(count(&run_all("broken", 5, SECONDS_MAX), |run| run.state == Done), 0);
}
