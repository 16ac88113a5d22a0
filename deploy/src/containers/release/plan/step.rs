//! The steps of a plan. The same list is printed and carried out.

use std::time::Duration;

use crate::containers::release::project::definition::Dependency;

/// How long one command waits for one-shots, in all. Unlike a job, one may never end.
pub(crate) const ONE_SHOTS_WAIT_MAX: Duration = Duration::from_secs(300);
/// With `restart: on-failure`, a broken job would be retried for ever. The engine's backoff makes this nearly a minute.
pub(crate) const JOB_RESTARTS_MAX: u64 = 10;

/// The steps in each phase of the [`driver`](crate::driver), which steers the rollout in between.
#[derive(Default)]
pub(crate) struct Steps {
    /// Before the rollout begins. The old version is not disturbed.
    pub(crate) setup: Vec<Step>,
    pub(crate) make_room: Vec<Step>,
    pub(crate) jobs: Vec<Step>,
    pub(crate) start: Vec<Step>,
    pub(crate) await_ready: Vec<Step>,
    /// A rollout compares the versions before the last phase.
    pub(crate) has_canary: bool,
    /// Once the version has won.
    pub(crate) clean_up: Vec<Step>,
}

impl Steps {
    pub(crate) fn before_verdict(&self) -> impl Iterator<Item = &Step> {
        [&self.setup, &self.make_room, &self.jobs, &self.start, &self.await_ready].into_iter().flatten()
    }

    pub(crate) fn would_start(&self, service: &String) -> bool {
        self.before_verdict().any(|step| match step {
            Step::StartOneShots(names) => names.contains(service),
            Step::StartDependency(need) => need.name == *service,
            _ => false,
        })
    }

    /// Returns true if another service runs or starts before the released one.
    pub(crate) fn has_jobs(&self) -> bool {
        self.jobs.iter().any(|step| !matches!(step, Step::AwaitDependency(_) | Step::CreateBeside(_)))
    }
}

/// The lists name services, unless noted otherwise.
#[derive(Debug)]
pub(crate) enum Step {
    /// With the containers of the jobs and hooks that an interrupted command has left running.
    AwaitEarlierJobs(Vec<String>),
    TestMounts,
    /// Notes the requests that the version has had before this command.
    CountVisitors,

    StopWorkers(Vec<String>),
    HoldRequests,
    /// Also pauses the dependants.
    DrainOld,
    StopOld,
    StopCompanions(Vec<String>),

    StartDependency(Need),
    AwaitDependency(Need),
    RestoreDependencies(Vec<String>),
    /// Creates this many new containers beside the old ones.
    CreateBeside(usize),
    /// Runs the `pre_start` hooks where Compose would skip them.
    RunHooks,
    StartOneShots(Vec<String>),
    AwaitOneShots(Vec<String>),

    /// Keeps requests and checks from a canary that must run before its one-shots can.
    ShieldCanary,
    ExposeCanary,
    Start,
    /// Gives companions the version while it starts. One that does not come up gets a second chance in the probation.
    BringAlong(Vec<String>),
    AwaitReady,
    /// Restarts those that ask for it, and ends the pause of all.
    ResumeDependants,
    /// Stands in for the rollout after stopping first.
    Probation,

    /// Gives companions the version that has won.
    Follow(Vec<String>),
    RemoveOld,
    WatchCompanions(Vec<String>),
    /// With the ended containers of the undone version's jobs, which `docker compose restart` would run again.
    RemoveJobs(Vec<String>),
    /// Reports the errors that visitors get after a rollback.
    WatchVisitors,
}

impl Step {
    /// Returns true for a step with an empty list.
    pub(crate) fn is_empty(&self) -> bool {
        match self {
            Self::AwaitEarlierJobs(names)
            | Self::StopWorkers(names)
            | Self::StopCompanions(names)
            | Self::RemoveJobs(names)
            | Self::RestoreDependencies(names)
            | Self::StartOneShots(names)
            | Self::AwaitOneShots(names)
            | Self::BringAlong(names)
            | Self::Follow(names)
            | Self::WatchCompanions(names) => names.is_empty(),
            Self::CreateBeside(count) => *count == 0,
            _ => false,
        }
    }
}

/// A service that must run, or have run, before the new version starts.
#[derive(Debug, Clone)]
pub(crate) struct Need {
    pub(crate) name: String,
    pub(crate) dependency: Dependency,
    pub(crate) action: Action,
}

/// Returns the one-shots among them.
pub(crate) fn launched(needs: &[Need]) -> impl Iterator<Item = &String> {
    needs.iter().filter(|need| need.action == Action::Launch).map(|need| &need.name)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// For a server that runs.
    Keep,
    /// For one that does not. Unlike `docker compose up`, this does not recreate it, because it may be a database.
    Start,
    /// Recreates and starts a job, or a stopped worker.
    Run,
    /// The same for a one-shot, which is not awaited as a job is.
    Launch,
    /// For a companion.
    Replace,
}
