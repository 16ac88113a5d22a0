//! Does for a service's dependencies what `docker compose up` would: runs the jobs, and starts the servers that do not run.
//!
//! Unlike `up`, it recreates only the servers that are companions, because another one may be a database. A job has no timeout and is
//! never killed, because it may be migrating.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::companions::{self, Companions};
use super::one_shots::{Moment, OneShots};
use crate::containers::container::{Container, HealthStatus};
use crate::containers::release::docker::host::POLL_INTERVAL;
use crate::containers::release::project::definition::Dependency;
use crate::containers::release::project::service::{Failure, Service};
use crate::process::terminal::{say, warn};
use crate::{CommandError, Result};

/// With `restart: on-failure`, a broken job would be retried for ever. The engine's backoff makes this nearly a minute.
pub(super) const RESTARTS_MAX: u64 = 10;

struct Step {
    name: String,
    dependency: Dependency,
    action: Action,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    /// For a server that runs, and for a job that has just finished.
    Await,
    Start,
    /// For a companion.
    Replace,
}

#[derive(Default)]
pub(crate) struct Jobs {
    /// In the order of their dependencies.
    steps: Vec<Step>,
    done: usize,
}

impl Jobs {
    /// Creates the containers, so that images are pulled and built while the old version still serves.
    pub(crate) async fn prepare(service: &Service<'_>, companions: &Companions) -> Result<Self> {
        let finished = await_running(service, companions).await?;

        let mut steps = Vec::new();
        for (name, dependency) in dependencies(service, companions) {
            if companions.dependencies.contains(&name) {
                steps.push(Step { name, dependency, action: Action::Replace });
                continue;
            }

            let mut needs_start = !service.containers_of(&name).await?.iter().any(Container::is_active);
            if needs_start {
                let keep = (!service.is_job(&name, &dependency)).then_some("--no-recreate");
                if let Err(error) = service.create_containers(&name, keep.as_slice()).await
                    && dependency.is_required()
                {
                    let cause = error.describe().0;
                    return Err(CommandError::RolloutFailed(format!(
                        "cannot create a container of {name}: {cause}"
                    )));
                }

                let containers = service.containers_of(&name).await?;
                needs_start = !containers.iter().any(|job| job.is_in(&finished) && job.state.exit_code == 0);
            }
            let action = if needs_start { Action::Start } else { Action::Await };
            steps.push(Step { name, dependency, action });
        }
        Ok(Self { steps, done: 0 })
    }

    pub(crate) fn has_work(&self) -> bool {
        self.steps.iter().any(|step| step.action != Action::Await)
    }

    /// The problem of a failure is a whole clause, such as `migrate exited with code 1`. Another call continues with the step that has
    /// failed. A companion may run unhealthy for the time of `patience`.
    pub(crate) async fn run(
        &mut self,
        service: &Service<'_>,
        one_shots: &mut OneShots,
        patience: Duration,
    ) -> Result<Option<Failure>> {
        while let Some((step, later)) = self.steps[self.done..].split_first() {
            let mut failure = step.start(service).await;
            if failure.is_none() {
                if step.action == Action::Replace {
                    // It may become healthy only after their migration.
                    let may_start = |name: &str| !step.blocks(service, name, later);
                    one_shots.start_if(service, Moment::BeforeStart, may_start).await;
                }
                failure = step.await_condition(service, patience).await?;
            }

            match failure {
                Some(failure) if step.dependency.is_required() => return Ok(Some(failure)),
                Some(_) => warn(&format!("the optional dependency {} has failed", step.name)),
                None => {}
            }
            self.done += 1;
        }
        Ok(None)
    }
}

impl Step {
    async fn start(&self, service: &Service<'_>) -> Option<Failure> {
        let name = &self.name;
        let started = match self.action {
            Action::Await => Ok(()),
            Action::Start => {
                say(&format!("running {name}"));
                service.up(name, &["--detach", "--no-recreate"]).await
            }
            Action::Replace => companions::update(service, std::slice::from_ref(name)).await,
        };
        started.err().map(|error| Failure::new(format!("{name} did not start: {}", error.describe().0)))
    }

    /// Returns true if `other` needs the health of this server, which has just started, or one of the `later` steps.
    fn blocks(&self, service: &Service<'_>, other: &str, later: &[Self]) -> bool {
        service.project.dependencies_of(other).iter().any(|(needed, dependency)| {
            (*needed == self.name && dependency.needs_health())
                || later.iter().any(|step| step.name == *needed)
        })
    }

    async fn await_condition(&self, service: &Service<'_>, patience: Duration) -> Result<Option<Failure>> {
        let name = &self.name;
        let deadline = Instant::now() + patience;
        loop {
            let containers = service.containers_of(name).await?;
            let problems = containers.iter().filter_map(|one| Some((one, self.problem(one)?)));
            let is_patient = self.action == Action::Replace && Instant::now() < deadline;
            let (recovering, failed): (Vec<_>, Vec<_>) =
                problems.partition(|(one, _)| is_patient && one.is_running());
            if let Some((failed, problem)) = failed.into_iter().next() {
                if self.dependency.is_job() && failed.is_active() {
                    service.apply("stop", std::slice::from_ref(failed)).await?;
                }
                return Ok(Some(Failure::of(failed, format!("{name} {problem}"))));
            }
            if recovering.is_empty() && !containers.iter().any(|container| self.is_awaited(container)) {
                return Ok(None);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn problem(&self, container: &Container) -> Option<String> {
        let code = container.state.exit_code;
        let has_ended = has_ended(container);
        if self.dependency.is_job() {
            return (has_ended && code != 0).then(|| format!("exited with code {code}"));
        }
        let is_down = has_ended || container.state.health.status == HealthStatus::Unhealthy;
        (self.dependency.needs_health() && is_down).then(|| "is unhealthy".to_owned())
    }

    fn is_awaited(&self, container: &Container) -> bool {
        (self.dependency.is_job() && !has_ended(container))
            || (self.dependency.needs_health() && container.state.health.status == HealthStatus::Starting)
    }
}

/// Those of the one-shots come first, because another dependency may be waiting for a migration.
fn dependencies(service: &Service<'_>, companions: &Companions) -> Vec<(String, Dependency)> {
    let one_shots = Vec::from_iter(companions.one_shots.iter().map(String::as_str));
    service.project.dependencies_of_all(&[one_shots, vec![service.name], companions.followers()].concat())
}

fn has_ended(container: &Container) -> bool {
    !container.is_active() || (!container.is_running() && container.restart_count >= RESTARTS_MAX)
}

/// Waits for the jobs and hooks that an interrupted command has left running, and returns their containers.
pub(crate) async fn await_running(service: &Service<'_>, companions: &Companions) -> Result<Vec<Container>> {
    let mut awaited = Vec::new();
    loop {
        let mut running = service.hook_containers().await?;
        for (name, _) in dependencies(service, companions).iter().filter(|(_, needed)| needed.is_job()) {
            running.extend(service.containers_of(name).await?);
        }
        running.retain(|container| !has_ended(container));
        if running.is_empty() {
            return Ok(awaited);
        }

        for container in running {
            if !container.is_in(&awaited) {
                say(&format!("waiting for the job {0}; to end it: docker stop {0}", container.name()));
                awaited.push(container);
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}
