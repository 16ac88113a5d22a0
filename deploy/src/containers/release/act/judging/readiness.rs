//! Waits until the agent has registered containers, and explains why it has not.

use std::time::Duration;

use kenger_types::reason::code;
use kenger_types::{Node, NodeStatus, text};
use tokio::time::{Instant, sleep};

use super::failure::{Failure, exit_of};
use crate::containers::container::{Container, HealthStatus};
use crate::containers::release::act::traffic::drain::{self, stop_timeout};
use crate::containers::release::docker::host::POLL_INTERVAL;
use crate::containers::release::session::{Session, is_node_of};
use crate::containers::{labels, metadata};
use crate::driver::CRASH_LOOP_RESTARTS;
use crate::driver::verdict::PATIENCE;
use crate::process::terminal::say;
use crate::{Result, driver};

/// For a container without a health check, and the minimum for one that has it.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// From a passed health check to the registration.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(15);
/// Replicas of a broken version do not exit at the same moment.
const REPLICAS_TIMEOUT: Duration = Duration::from_secs(10);
/// An ordinary start needs no explanation.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// For the engine to remove and create containers twice, also on a busy machine.
const ENGINE_TIME: Duration = Duration::from_secs(60);

fn start_timeout(session: &Session<'_>, container: &Container) -> Duration {
    let own = container.config.healthcheck.time_to_verdict() + REGISTRATION_TIMEOUT;
    session.request.start_timeout.unwrap_or(own.max(START_TIMEOUT))
}

/// Returns how long a container that is unhealthy or crashing may take to recover.
pub(crate) fn recovery_timeout(session: &Session<'_>) -> Duration {
    session.request.start_timeout.unwrap_or(START_TIMEOUT)
}

/// Returns how long requests may wait while containers like `model` replace the `old` ones.
pub(crate) fn gap(session: &Session<'_>, old: &[Container], model: &Container, has_jobs: bool) -> Duration {
    let stop = drain::timeout_before_gap(session, old)
        + stop_timeout(old)
        + stop_timeout(std::slice::from_ref(model))
        + ENGINE_TIME;
    let start =
        old.iter().map(|old| start_timeout(session, old)).fold(start_timeout(session, model), Duration::max);
    driver::hold_timeout(stop, has_jobs, start)
}

/// Containers that have been started.
pub(crate) struct Startup<'a> {
    pub(crate) session: &'a Session<'a>,
    /// With the restarts that they had before.
    pub(crate) containers: &'a [Container],
    pub(crate) restarts: Restarts,
    /// Their nodes must get no requests yet.
    pub(crate) keeps_drained: bool,
    /// The services that have changed with them, and without which they may not become ready.
    pub(crate) back_ends: &'a [String],
}

/// The restarts that are no failure. A program may exit because its database is not ready, and migrate in a later run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Restarts {
    None,
    /// Any number, unless it is in a crash loop.
    UntilLoop,
}

impl Restarts {
    /// Says how a container has ended, if it has. `before` is its state at the start.
    fn exit(self, before: &Container, now: Option<&Container>) -> Option<String> {
        let Some(now) = now else { return Some("was removed".to_owned()) };
        let is_tolerated = match self {
            Self::None => now.restart_count <= before.restart_count,
            Self::UntilLoop => now.is_running() || now.restart_count < CRASH_LOOP_RESTARTS,
        };
        match now.state.status.as_str() {
            _ if now.is_active() && is_tolerated => None,
            "paused" => Some("is paused".to_owned()),
            "running" => Some("exited, and was restarted".to_owned()),
            _ => Some(exit_of(now)),
        }
    }
}

impl<'a> Startup<'a> {
    pub(crate) fn of(session: &'a Session<'a>, containers: &'a [Container]) -> Self {
        Self { session, containers, restarts: Restarts::UntilLoop, keeps_drained: false, back_ends: &[] }
    }

    /// Waits until all containers have been ready for the time of `probation`.
    pub(crate) async fn until_ready(&self, probation: Duration) -> Result<Option<Failure>> {
        let registry = &self.session.registry;
        let started = Instant::now();
        let mut ready_since = started;
        let mut responded_at = started;
        let mut has_advised = false;
        loop {
            let current = self.session.service.refresh(self.containers).await?;
            if let Some(failure) = self.exits(&current).into_iter().next() {
                let has_ended =
                    self.exits(&current).len() == self.containers.len() || self.await_other_exits().await?;
                return Ok(Some(Failure { has_ended, ..failure }));
            }

            // An exit is noticed without the registry, too.
            let mut nodes = match registry.nodes().await {
                Err(_) if responded_at.elapsed() < PATIENCE => {
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
                nodes => nodes?,
            };
            responded_at = Instant::now();
            nodes.retain(|node| current.iter().any(|container| is_online_run(node, container)));
            if self.keeps_drained {
                drain::begin(&registry.client, &nodes).await?;
            }

            let diagnosis = self.diagnose_all(&current, &nodes, started.elapsed()).await;
            if diagnosis.is_some() {
                ready_since = Instant::now();
            } else if !self.keeps_drained {
                // An interrupted release may have begun to drain them.
                drain::end(&registry.client, nodes.clone()).await?;
            }
            match diagnosis {
                None if ready_since.elapsed() >= probation => return Ok(None),
                Some((_, Diagnosis::Starting(Some(advice)))) if !has_advised => {
                    has_advised = true;
                    say(&advice);
                }
                Some((late, Diagnosis::Starting(None)))
                    if !has_advised && !self.back_ends.is_empty() && started.elapsed() >= SILENCE_MAX =>
                {
                    has_advised = true;
                    say(&format!(
                        "waiting up to {} for {}, which may need {} to be ready",
                        text::age(start_timeout(self.session, late).as_secs()),
                        late.name(),
                        self.back_ends.join(", ")
                    ));
                }
                Some((late, Diagnosis::Late(problem) | Diagnosis::Hopeless(problem))) => {
                    return Ok(Some(Failure::of(late, problem)));
                }
                _ => {}
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns a failure for each container that has ended.
    pub(crate) async fn find_exits(&self) -> Result<Vec<Failure>> {
        Ok(self.exits(&self.session.service.refresh(self.containers).await?))
    }

    fn exits(&self, current: &[Container]) -> Vec<Failure> {
        let exit = |before: &Container| {
            let event = self.restarts.exit(before, current.iter().find(|found| found.id() == before.id()))?;
            Some(Failure::of(before, format!("failed: {} {event}", before.name())))
        };
        self.containers.iter().filter_map(exit).collect()
    }

    /// Returns true if the other replicas end too. One that still runs may be migrating.
    async fn await_other_exits(&self) -> Result<bool> {
        let deadline = Instant::now() + REPLICAS_TIMEOUT;
        while Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
            if self.find_exits().await?.len() == self.containers.len() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the worst case among the containers that have no node, or `None` if all are ready.
    async fn diagnose_all<'c>(
        &self,
        containers: &'c [Container],
        nodes: &[Node],
        waited: Duration,
    ) -> Option<(&'c Container, Diagnosis)> {
        let mut found = Vec::new();
        for container in
            containers.iter().filter(|container| !nodes.iter().any(|node| is_node_of(node, container)))
        {
            found.extend(self.diagnose(container, waited).await.map(|diagnosis| (container, diagnosis)));
        }
        found.into_iter().max_by(|(_, one), (_, other)| one.cmp(other))
    }

    /// Returns `None` for a healthy container that needs no node: it predates the labels, or its `network_mode` keeps it out of the
    /// gateways' reach.
    async fn diagnose(&self, container: &Container, waited: Duration) -> Option<Diagnosis> {
        let problems = self.session.registry.client.cluster_problems().await.unwrap_or_default().problems;
        let unrelated = [code::container_unpublished, code::container_name_clash];
        let mut problem = problems
            .iter()
            .find(|problem| problem.name == container.id() && !unrelated.contains(&problem.reason.code()));
        let health = container.state.health.status;

        let is_out_of_reach = container.borrows_network()
            && problem.take_if(|problem| problem.reason.has(code::container_unreachable)).is_some();
        if (is_out_of_reach || !labels::has_any(&container.config.labels))
            && matches!(health, HealthStatus::Healthy | HealthStatus::None)
        {
            return None;
        }

        let is_hopeless = problem.is_some_and(|problem| {
            problem.reason.has(code::container_unreachable)
                || problem.reason.has(code::container_label_invalid)
        });
        let timeout = match health {
            HealthStatus::Unhealthy => recovery_timeout(self.session),
            _ => start_timeout(self.session, container),
        };
        if waited < timeout && !is_hopeless {
            let slow_check = problem.filter(|problem| problem.reason.has(code::container_awaits_check));
            return Some(Diagnosis::Starting(slow_check.map(ToString::to_string)));
        }

        let cause = match (problem, health) {
            (Some(problem), _) => problem.to_string(),
            (None, HealthStatus::Starting | HealthStatus::Unhealthy) => {
                "its HEALTHCHECK has not passed".to_owned()
            }
            (None, _) => "it was not registered; check kenger.port, and that the agent runs".to_owned(),
        };
        // The default ends when the health check has failed.
        let allowed =
            self.session.request.start_timeout.unwrap_or(waited.min(start_timeout(self.session, container)));
        let late = format!("did not become ready within {} (--start-timeout)", text::age(allowed.as_secs()));
        let restarts = match container.restart_count {
            0 => String::new(),
            1 => " It has exited once, and was restarted.".to_owned(),
            count => format!(" It has exited {count} times, and was restarted."),
        };
        Some(match is_hopeless {
            true => Diagnosis::Hopeless(format!("did not become ready: {cause}")),
            false => Diagnosis::Late(format!(
                "{late}, and may still be migrating.{restarts}\nIf it is not migrating, look into this: {cause}"
            )),
        })
    }
}

/// From the mildest to the worst. The last two continue a sentence about the version.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Diagnosis {
    /// With advice that would shorten the wait.
    Starting(Option<String>),
    Late(String),
    Hopeless(String),
}

/// The node of a container's previous run may not be deregistered yet.
fn is_online_run(node: &Node, container: &Container) -> bool {
    is_node_of(node, container)
        && container.is_running()
        && node.status == NodeStatus::Online
        && node.metadata.get(metadata::STARTED_AT) == Some(container.state.started_at.as_str())
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_starting_container_has_not_ended_while_it_runs() {
        for (status, restarts, expected) in [
            ("running", 0, [false, false]),
            ("restarting", 1, [true, false]),
            ("running", 2, [true, false]),
            ("restarting", 6, [true, false]),
            ("restarting", 7, [true, true]),
            ("running", 50, [true, false]),
            ("exited", 0, [true, true]),
        ] {
            let now = from_value(json!({"State": {"Status": status}, "RestartCount": restarts})).unwrap();
            let has_ended = |tolerated: Restarts| tolerated.exit(&Container::default(), Some(&now)).is_some();
            assert_eq!([Restarts::None, Restarts::UntilLoop].map(has_ended), expected, "{status} {restarts}");
        }
    }
}
