//! Waits until the agent has registered containers, and explains why it has not.

use std::time::Duration;

use kenger_types::reason::code;
use kenger_types::{Node, NodeStatus, text};
use tokio::time::{Instant, sleep};

use super::definition::Order;
use super::drain;
use super::host::POLL_INTERVAL;
use super::service::Failure;
use super::site::{Site, is_node_of, stop_timeout};
use crate::machine::compose::container::{Container, HealthStatus};
use crate::machine::compose::{labels, metadata};
use crate::machine::driver::verdict::PATIENCE;
use crate::machine::terminal::say;
use crate::machine::{Result, driver};

/// For a container without a health check, and the minimum for one that has it.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// From a passed health check to the registration.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(15);
/// Replicas of a broken version do not exit at the same moment.
const REPLICAS_TIMEOUT: Duration = Duration::from_secs(10);
/// For the engine to remove and create containers twice, also on a busy machine.
const ENGINE_TIME: Duration = Duration::from_secs(60);
/// The maximum of a policy.
const HOLD_MAX: Duration = Duration::from_secs(24 * 3_600);

fn start_timeout(site: &Site<'_>, container: &Container) -> Duration {
    let own = container.config.healthcheck.time_to_verdict() + REGISTRATION_TIMEOUT;
    site.start_timeout.unwrap_or(own.max(START_TIMEOUT))
}

/// Returns how long requests may wait while containers like `model` replace the `old` ones.
pub(super) fn gap(site: &Site<'_>, old: &[Container], model: &Container, has_jobs: bool) -> Duration {
    let stop = site.gap_drain_timeout(old)
        + stop_timeout(old)
        + stop_timeout(std::slice::from_ref(model))
        + ENGINE_TIME;
    let start =
        old.iter().map(|old| start_timeout(site, old)).fold(start_timeout(site, model), Duration::max);
    driver::hold_timeout(stop, has_jobs, start).min(HOLD_MAX)
}

/// Containers that have been started.
pub(super) struct Startup<'a> {
    pub(super) site: &'a Site<'a>,
    /// With the restarts that they had before.
    pub(super) containers: &'a [Container],
    pub(super) order: Order,
}

impl Startup<'_> {
    /// Waits until all containers have been ready for the time of `probation`.
    pub(super) async fn until_ready(&self, probation: Duration) -> Result<Option<Failure>> {
        let registry = &self.site.registry;
        let started = Instant::now();
        let mut ready_since = started;
        let mut responded_at = started;
        let mut has_advised = false;
        loop {
            let current = self.site.service.refresh(self.containers).await?;
            if let Some(failure) = self.exits(&current).into_iter().next() {
                self.await_other_exits().await?;
                return Ok(Some(failure));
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

            let mut is_ready = true;
            for late in
                current.iter().filter(|container| !nodes.iter().any(|node| is_node_of(node, container)))
            {
                match self.diagnose(late, started.elapsed()).await {
                    Diagnosis::Failed(cause) => {
                        return Ok(Some(Failure::of(late, format!("did not become ready: {cause}"))));
                    }
                    Diagnosis::Starting(advice) => {
                        is_ready = false;
                        if let Some(advice) = advice.filter(|_| !has_advised) {
                            has_advised = true;
                            say(&advice);
                        }
                    }
                    Diagnosis::NeedsNoNode => {}
                }
            }

            if is_ready {
                // An interrupted release may have begun to drain them.
                drain::end(&registry.client, nodes).await?;
                if ready_since.elapsed() >= probation {
                    return Ok(None);
                }
            } else {
                ready_since = Instant::now();
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns a failure for each container that has ended.
    pub(super) async fn find_exits(&self) -> Result<Vec<Failure>> {
        Ok(self.exits(&self.site.service.refresh(self.containers).await?))
    }

    fn exits(&self, current: &[Container]) -> Vec<Failure> {
        // A program may exit once because its database is not ready, and then migrate in its second run.
        let tolerated = u64::from(self.order == Order::StopFirst);
        let exit = |before: &Container| {
            let event = match current.iter().find(|found| found.id() == before.id()) {
                None => "was removed".to_owned(),
                Some(now) if now.state.status == "paused" => "is paused".to_owned(),
                Some(now) if now.is_active() && now.restart_count <= before.restart_count + tolerated => {
                    return None;
                }
                Some(now) if now.is_running() => "exited, and was restarted".to_owned(),
                Some(now) => format!("exited with code {}", now.state.exit_code),
            };
            Some(Failure::of(before, format!("failed: {} {event}", before.name())))
        };
        self.containers.iter().filter_map(exit).collect()
    }

    /// A replica that still runs on writable data would prevent the return of the old version.
    async fn await_other_exits(&self) -> Result<()> {
        let deadline = Instant::now() + REPLICAS_TIMEOUT;
        while self.order == Order::StopFirst
            && Instant::now() < deadline
            && self.find_exits().await?.len() < self.containers.len()
        {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Looks at a container that has no node.
    async fn diagnose(&self, container: &Container, waited: Duration) -> Diagnosis {
        let problems = self.site.registry.client.cluster_problems().await.unwrap_or_default().problems;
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
            return Diagnosis::NeedsNoNode;
        }

        let is_hopeless = problem.is_some_and(|problem| {
            problem.reason.has(code::container_unreachable)
                || problem.reason.has(code::container_label_invalid)
        });
        let timeout = match health {
            HealthStatus::Unhealthy => self.site.start_timeout.unwrap_or(START_TIMEOUT),
            _ => start_timeout(self.site, container),
        };
        if waited < timeout && !is_hopeless {
            let slow_check = problem.filter(|problem| problem.reason.has(code::container_awaits_check));
            return Diagnosis::Starting(slow_check.map(ToString::to_string));
        }

        let within = format!("within {} (--start-timeout)", text::age(timeout.as_secs()));
        Diagnosis::Failed(match (problem, health) {
            (Some(problem), _) => problem.to_string(),
            (None, HealthStatus::Starting | HealthStatus::Unhealthy) => {
                format!("its HEALTHCHECK has not passed {within}")
            }
            (None, _) => {
                format!("it was not registered {within}; check kenger.port, and that the agent runs")
            }
        })
    }
}

enum Diagnosis {
    /// With advice that would shorten the wait.
    Starting(Option<String>),
    /// It is healthy, but predates the labels, or its `network_mode` keeps it out of the gateways' reach.
    NeedsNoNode,
    Failed(String),
}

/// The node of a container's previous run may not be deregistered yet.
fn is_online_run(node: &Node, container: &Container) -> bool {
    is_node_of(node, container)
        && container.is_running()
        && node.status == NodeStatus::Online
        && node.metadata.get(metadata::STARTED_AT) == Some(container.state.started_at.as_str())
}
