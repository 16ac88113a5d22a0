//! Puts the steps of a plan in order.

use super::scope::Scope;
use super::situation::{Generations, Situation};
use crate::containers::release::plan::Change;
use crate::containers::release::plan::role::{Companions, Part, Reason};
use crate::containers::release::plan::step::{Action, JOB_RESTARTS_MAX, Need, Step, Steps, launched};
use crate::containers::release::project::definition::Order;
use crate::containers::release::snapshot::{Fate, Instance, Kind, Replaced, names};

pub(super) fn of_release(
    situation: &Situation<'_>,
    scope: &Scope,
    change: &Change,
    generations: &Generations<'_>,
    has_canary: bool,
) -> Steps {
    let mut schedule = Schedule::new(situation, scope, change);
    schedule.steps.has_canary = has_canary;
    schedule.one_shots = pending_one_shots(situation, &scope.companions);

    // A migration may have changed although the service has not, so `docker compose up` runs the jobs each time.
    if change.needs_start || change.is_idle() {
        schedule.set_up();
        schedule.steps.setup.extend(change.needs_start.then_some(Step::TestMounts));
        schedule.run_jobs();
    }
    match change.order {
        Order::StopFirst => {
            if change.replaces && !situation.request.now {
                schedule.steps.setup.push(Step::CountVisitors);
            }
            schedule.stop_first();
        }
        Order::StartFirst => {
            schedule.steps.jobs.push(create_beside(change));

            // Compose runs the hooks only if it starts all containers of the service.
            let are_skipped = generations.old.iter().any(|old| old.status != "restarting");
            let have_run = generations.new.iter().any(|new| new.is_running());
            if are_skipped && !have_run && !situation.definition.pre_start.is_empty() {
                schedule.steps.jobs.push(Step::RunHooks);
            }
            schedule.start_first();
        }
    }
    schedule.finish()
}

pub(super) fn of_rollback(
    situation: &Situation<'_>,
    scope: &Scope,
    change: &Change,
    target: &Replaced,
) -> Steps {
    let mut schedule = Schedule::new(situation, scope, change);
    schedule.set_up();
    match change.order {
        Order::StopFirst => schedule.stop_first(),
        Order::StartFirst => {
            schedule.steps.setup.push(create_beside(change));
            schedule.start_first();
        }
    }
    for step in schedule.steps.await_ready.iter_mut().chain(&mut schedule.steps.clean_up) {
        if let Step::BringAlong(names) | Step::Follow(names) = step {
            names.retain(|name| scope.parts.get(name).is_none_or(|part| part.reason != Reason::RunsTarget));
        }
    }
    if !change.is_idle() {
        schedule.steps.setup.push(Step::CountVisitors);
        schedule.steps.clean_up.push(Step::RemoveJobs(ended_jobs(situation, scope, target)));
        schedule.steps.clean_up.push(Step::WatchVisitors);
    }
    schedule.finish()
}

fn create_beside(change: &Change) -> Step {
    Step::CreateBeside(change.replicas.saturating_sub(change.new.len()))
}

/// Returns the containers of the jobs and one-shots that the record can replace. Also returns the others that have the
/// undone version's code, unless they lend volumes.
fn ended_jobs(
    Situation { project, snapshot, service, .. }: &Situation<'_>,
    scope: &Scope,
    target: &Replaced,
) -> Vec<String> {
    let has_run = |(name, part): &(&String, &Part)| {
        let is_launched =
            scope.needs.iter().any(|need| need.name == **name) && project.definition(name).restarts_never();
        let is_lender = project.services.values().any(|other| other.borrows_volumes_of(name));
        let may_go = project.share_code(name, service) && !is_lender;
        target.jobs.get(*name) == Some(&Fate::Replaced)
            || (may_go && (part.reason == Reason::RanWithRelease || is_launched))
    };
    // The rollback waits for a job, but not for a one-shot.
    let is_job =
        |name: &String| scope.needs.iter().any(|need| need.name == *name && need.dependency.is_job());
    let is_removed = |own: &&Instance| !own.is_active() || is_job(&own.service);
    let containers = scope.parts.iter().filter(has_run).flat_map(|(name, _)| snapshot.containers_of(name));
    names(&Vec::from_iter(containers.filter(is_removed)))
}

/// How far the released service has come.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Moment {
    BeforeStart,
    Started,
    Ready,
}

/// Returns each one-shot with the earliest moment that its `depends_on` allows. Leaves out those that the unfinished release has
/// started, unless they have failed.
fn pending_one_shots(situation: &Situation<'_>, companions: &Companions) -> Vec<(String, Moment)> {
    let Situation { project, snapshot, service, unfinished, .. } = situation;
    let has_started = |name: &String| {
        unfinished.is_some_and(|unfinished| unfinished.one_shots.contains(name))
            && situation.is_current(name)
            && snapshot
                .containers_of(name)
                .iter()
                .all(|container| container.has_started() && !container.has_failed())
    };
    let moment = |name: &str| {
        let needs = |other: &str| project.depends_on(name, other);
        if project.awaits_health(name, service) {
            Moment::Ready
        } else if needs(service) || companions.followers().into_iter().any(needs) {
            Moment::Started
        } else {
            Moment::BeforeStart
        }
    };
    companions
        .one_shots
        .iter()
        .filter(|name| !has_started(name))
        .map(|name| (name.clone(), moment(name)))
        .collect()
}

struct Schedule<'a> {
    situation: &'a Situation<'a>,
    companions: &'a Companions,
    needs: &'a [Need],
    change: &'a Change,
    /// Those that no step starts yet.
    one_shots: Vec<(String, Moment)>,
    steps: Steps,
}

impl<'a> Schedule<'a> {
    fn new(
        situation: &'a Situation<'a>,
        Scope { companions, needs, .. }: &'a Scope,
        change: &'a Change,
    ) -> Self {
        Self { situation, companions, needs, change, one_shots: Vec::new(), steps: Steps::default() }
    }

    fn set_up(&mut self) {
        let is_job =
            |service: &str| self.needs.iter().any(|need| need.name == service && need.dependency.is_job());
        let running = self.situation.snapshot.containers.iter().filter(|container| {
            (container.kind == Kind::Hook || is_job(&container.service))
                && (container.is_running()
                    || (container.is_active() && container.restarts < JOB_RESTARTS_MAX))
        });
        self.steps.setup.push(Step::AwaitEarlierJobs(names(&Vec::from_iter(running))));
    }

    fn run_jobs(&mut self) {
        let project = self.situation.project;
        let mut jobs = Vec::new();
        for (index, need) in self.needs.iter().enumerate() {
            if need.action != Action::Keep {
                jobs.push(Step::StartDependency(need.clone()));
            }
            if need.action == Action::Replace {
                // It may become healthy only after their migration.
                let later = &self.needs[index + 1..];
                jobs.push(self.start_one_shots_if(Moment::BeforeStart, |name| {
                    !project.awaits_health(name, &need.name)
                        && !later.iter().any(|later| project.depends_on(name, &later.name))
                }));
            }
            if need.dependency.is_job() || need.dependency.needs_health() {
                jobs.push(Step::AwaitDependency(need.clone()));
            }
        }

        // The driver skips the jobs of a version that runs.
        let phase = if self.change.needs_start { &mut self.steps.jobs } else { &mut self.steps.setup };
        phase.extend(jobs);
    }

    /// Requests wait while the containers are replaced.
    fn stop_first(&mut self) {
        let Situation { project, service, request, .. } = self.situation;
        let Change { needs_start, replaces, .. } = *self.change;
        if needs_start {
            self.steps.make_room = self.make_room();
            let first = match request.rollback {
                true => Step::RestoreDependencies(self.companions.dependencies.clone()),
                false => self.start_one_shots(Moment::BeforeStart),
            };
            self.steps.start = vec![first, Step::Start];
        }

        // While Compose waits for the service's health, this command would notice neither its exit nor `--start-timeout`.
        let is_late =
            |name: &String| self.companions.workers.contains(name) && project.awaits_health(name, service);
        // The service may need the others to become ready.
        let (late, mut early): (_, Vec<_>) = self.companions.lasting().into_iter().partition(is_late);
        early.retain(|name| !(needs_start && project.depends_on(service, name)));

        let mut steps = Vec::from_iter((replaces && !needs_start).then_some(Step::HoldRequests));
        steps.push(Step::BringAlong(early));
        steps.extend(self.await_ready());
        match replaces {
            true => steps.extend([Step::ResumeDependants, Step::BringAlong(late), Step::Probation]),
            false => steps.push(Step::BringAlong(late)),
        }
        self.steps.await_ready = steps;
    }

    fn make_room(&self) -> Vec<Step> {
        let request = self.situation.request;
        let Companions { dependencies, sidecars, workers, .. } = self.companions;
        let migrates =
            self.steps.has_jobs() || self.one_shots.iter().any(|(_, moment)| *moment == Moment::BeforeStart);
        if self.change.old.is_empty() {
            return Vec::from_iter(self.change.replaces.then_some(Step::HoldRequests));
        }

        let drain = [Step::HoldRequests, Step::DrainOld, Step::StopCompanions(sidecars.clone())];
        if request.rollback {
            // The workers stay until the last visitor has left, because only they know the tasks of their version.
            return drain.into_iter().chain([Step::StopOld]).collect();
        }

        let mut steps = vec![Step::StopWorkers(self.companions.started(workers).cloned().collect())];
        steps.extend(drain);
        // Otherwise Compose stops them as it replaces them. That is the shortest gap for callers that bypass the gateways.
        steps.extend(migrates.then_some(Step::StopOld));

        // The requests in flight may have needed these. One that an earlier command has replaced may be migrating.
        let outdated =
            Vec::from_iter(dependencies.iter().filter(|name| !self.situation.is_current(name)).cloned());
        steps.push(Step::StopCompanions(outdated));
        steps
    }

    /// The new containers start beside the old ones, and the companions follow the winner.
    fn start_first(&mut self) {
        let Situation { request, snapshot, unfinished, .. } = self.situation;
        let Companions { dependencies, sidecars, workers, one_shots, .. } = self.companions;
        // A canary that is judged before its migration has ended loses, and leaves the old version on the new schema.
        let migrations = launched(self.needs).filter(|_| self.change.needs_start).chain(one_shots);
        let mut awaited = Vec::from_iter(migrations.filter(|_| self.steps.has_canary).cloned());

        let mut start = Vec::new();
        if self.change.needs_start {
            start.push(self.start_one_shots(Moment::BeforeStart));
            let started =
                awaited.extract_if(.., |name| self.one_shots.iter().all(|(pending, _)| pending != name));
            start.push(Step::AwaitOneShots(started.collect()));
        }

        let mut await_ready = Vec::from(self.await_ready());
        if !awaited.is_empty() && !snapshot.namespace.shares.contains(&self.change.version) {
            start.push(Step::ShieldCanary);
            await_ready.extend([Step::AwaitOneShots(awaited), Step::AwaitReady, Step::ExposeCanary]);
        } else if self.steps.has_canary && unfinished.is_some() {
            // An interrupted command may have shielded it.
            await_ready.push(Step::ExposeCanary);
        }
        match self.change.needs_start {
            true => self.steps.start = start.into_iter().chain([Step::Start]).collect(),
            false => self.steps.await_ready = start,
        }
        self.steps.await_ready.extend(await_ready);

        // They do not wait for the drain, which can take minutes.
        let mut clean_up = vec![Step::Follow([dependencies.as_slice(), workers].concat())];
        match self.change.replaces {
            true => {
                clean_up.extend([Step::RemoveOld, Step::Follow(sidecars.clone()), Step::ResumeDependants]);
            }
            false => clean_up.push(Step::Follow(sidecars.clone())),
        }
        if self.change.replaces && !request.now && !request.rollback {
            let lasting = self.companions.lasting();
            clean_up.push(Step::WatchCompanions(self.companions.started(&lasting).cloned().collect()));
        }
        self.steps.clean_up = clean_up;
    }

    fn await_ready(&mut self) -> [Step; 3] {
        [self.start_one_shots(Moment::Started), Step::AwaitReady, self.start_one_shots(Moment::Ready)]
    }

    fn start_one_shots(&mut self, now: Moment) -> Step {
        self.start_one_shots_if(now, |_| true)
    }

    fn start_one_shots_if(&mut self, now: Moment, may_start: impl Fn(&str) -> bool) -> Step {
        let due = self.one_shots.extract_if(.., |(name, moment)| *moment <= now && may_start(name));
        Step::StartOneShots(due.map(|(name, _)| name).collect())
    }

    fn finish(mut self) -> Steps {
        let Steps { setup, make_room, jobs, start, await_ready, clean_up, .. } = &mut self.steps;
        for phase in [setup, make_room, jobs, start, await_ready, clean_up] {
            phase.retain(|step| !step.is_empty());
        }
        self.steps
    }
}
