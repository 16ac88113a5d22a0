//! Watches a version from its start to the end of its rollout, and cleans up.

use std::collections::BTreeSet;
use std::time::Duration;

use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::{Revision, ServiceVersion, Share};
use tokio::time::{Instant, sleep};

use super::cleanup::stop_losers;
use super::deployment::Deployment;
use super::history::History;
use super::registry::Registry;
use super::release::Release;
use super::verdict::{self, PATIENCE, Watch};
use super::{machines, startup};
use crate::machine::run::standing::defeat;
use crate::machine::terminal::{say, warn};
use crate::machine::{CommandError, Result, eventually};

const ROLLOUT_INTERVAL: Duration = Duration::from_millis(500);
/// The leader replaces a stable version that has had no node for 20 seconds.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(60);

/// Where a healthy version stands.
pub(super) enum Stage {
    /// With the rollout, if there was one.
    Decided(Option<Box<Rollout>>),
    RollingOut(Revision),
    AwaitsMachines,
}

impl Deployment {
    /// Waits until the version is healthy, and has its requests or its rollout.
    pub(super) async fn establish(&self, registry: &Registry) -> Result<Stage> {
        let version = &self.release.version;
        let is_last_check =
            (self.options.is_immediate || self.hosts_before.is_empty()) && !self.options.is_rollback;
        if let Some(failure) = startup::await_version(&self.release, self.is_new(), is_last_check).await? {
            // A queue that is down must not keep the requests on a broken version.
            let is_of_worker = failure.unit.to_string() != self.release.unit().to_string();
            if !(self.options.is_rollback && is_of_worker && self.release.has_port()) {
                return Err(self.fail_to_start(registry, failure).await);
            }
            warn(&format!("the worker {} has crashed, but the rollback continues", failure.unit));
        }
        machines::warn_of_separate_data(&self.release, &self.hosts_before)?;

        if self.options.is_immediate {
            let switched =
                eventually(PATIENCE, async || verdict::switch(registry, version, self.rollout).await).await;
            if switched.is_err() && registry.share(version).await? == Share::NONE {
                self.withdraw(registry).await?;
            }
            return Ok(Stage::Decided(switched?.map(Box::new)));
        }

        if self.options.replace && registry.can_start_beside_rollout(version).await? {
            registry.replace_rollout(version).await?;
        }
        let rollout = if self.rollout.is_some() { self.rollout } else { self.find_rollout(registry).await? };
        Ok(match rollout {
            Some(id) if machines::pause_for_others(registry, id, self.is_new()).await? => {
                Stage::AwaitsMachines
            }
            Some(id) => Stage::RollingOut(id),
            None => Stage::Decided(None),
        })
    }

    /// Waits for the verdict, and stops the loser.
    pub(super) async fn conclude(&self, registry: &Registry, stage: Stage) -> Result<()> {
        let rollout = match stage {
            Stage::Decided(rollout) => rollout.map(|rollout| *rollout),
            Stage::RollingOut(id) => Some(self.watch(registry, id).await?),
            Stage::AwaitsMachines => return stop_losers(registry, Some(&self.release.version)).await,
        };

        match rollout.filter(|rollout| rollout.state != RolloutState::Done) {
            Some(rollout) => self.fail(registry, &verdict::failure(registry, &rollout).await).await,
            None => self.succeed(registry).await,
        }
    }

    /// Returns the rollout of a version that has registered, or `None` if it needs none.
    async fn find_rollout(&self, registry: &Registry) -> Result<Option<Revision>> {
        let Release { namespace, version, .. } = &self.release;
        let deadline = Instant::now() + TAKEOVER_TIMEOUT;
        while Instant::now() < deadline {
            // In this order, because a canary serves too.
            let serving = registry.serving().await?;
            let active = registry.active_rollout().await?;
            let stable = active.as_ref().map(|active| &active.from);
            match &active {
                Some(active) if active.to == *version => return Ok(Some(active.id)),
                _ if is_in_service(version, &serving, stable) => return Ok(None),
                None if !serving.is_empty() => {
                    // On another machine, while it was starting here.
                    let defeat = defeat(&registry.rollouts().await?, version.as_str());
                    if let Some(defeat) = defeat.filter(|_| !self.options.again) {
                        return self.fail(registry, &defeat).await.map(|()| None);
                    }

                    // The leader would start it within a second, but tells only its log why it cannot.
                    return match registry.start_rollout(version).await {
                        Ok(id) => Ok(Some(id)),
                        Err(error @ CommandError::Conflict(_)) => {
                            self.withdraw(registry).await.and(Err(error))
                        }
                        Err(error) => Err(self.held(&error.describe().0)),
                    };
                }
                _ => sleep(ROLLOUT_INTERVAL).await,
            }
        }
        Err(self.held(&format!(
            "see `kengerctl node list {namespace}` and `kengerctl rollout status {namespace}`"
        )))
    }

    fn held(&self, why: &str) -> CommandError {
        CommandError::Unconfirmed(format!(
            "{} runs, but gets no requests yet: {why}\nRun this command again to retry, with --now to switch without a rollout",
            self.release.version
        ))
    }

    /// Describes what happens when nobody watches.
    pub(super) fn detached(&self) -> CommandError {
        let Release { namespace, version, .. } = &self.release;
        CommandError::Unconfirmed(format!(
            "the deployment of {version} continues, and the losing version stops automatically. Repeat this command to \
             watch it, or end it with `kenger deploy {namespace} --rollback`"
        ))
    }

    /// Prints the rollout's progress until it ends, or until it needs an operator.
    async fn watch(&self, registry: &Registry, id: Revision) -> Result<Rollout> {
        let mut watch = Watch::new(id, format!("kenger deploy {} --rollback", self.release.namespace));
        loop {
            let Some(rollout) = watch.poll(registry).await? else { return Err(self.detached()) };
            if !rollout.state.is_active() {
                return Ok(rollout);
            }

            // Members of earlier releases accept no reports of crashes.
            if self.is_new()
                && let Some(failure) = startup::crashed_worker(&self.release).await?
            {
                return Err(self.fail_with(registry, &failure).await);
            }
            watch.check_progress(registry, &rollout).await?;
            sleep(ROLLOUT_INTERVAL).await;
        }
    }

    async fn fail(&self, registry: &Registry, problem: &str) -> Result<()> {
        let worker = registry.crashed_worker(&self.release.version).await;
        let unit = worker.map_or_else(|| self.release.unit(), |name| self.release.unit().worker(&name));
        let failure = startup::Failure { unit, problem: problem.to_owned() };
        Err(self.fail_with(registry, &failure).await)
    }

    async fn succeed(&self, registry: &Registry) -> Result<()> {
        let Release { namespace, version, .. } = &self.release;
        History::update(registry, |history| history.confirm(version, self.options.is_rollback)).await?;

        registry.await_gateways().await?;
        stop_losers(registry, (!self.options.is_rollback).then_some(version)).await?;
        for host in self.hosts_before.difference(&registry.serving_hosts().await?) {
            warn(&format!("{host} no longer serves {namespace}; run this command there too"));
        }

        let routes: Vec<_> = registry.routes().await?.iter().map(ToString::to_string).collect();
        say(&match routes.is_empty() {
            true if !self.release.has_port() => format!("{namespace} {version} is running"),
            true => format!(
                "{namespace} {version} is running; to publish it: kengerctl route set HOST {namespace}"
            ),
            false => format!("{namespace} {version} serves {}", routes.join(", ")),
        });
        Ok(())
    }
}

/// The stable version of an active rollout is in service even while the canary has all requests.
fn is_in_service(
    version: &ServiceVersion,
    serving: &BTreeSet<String>,
    stable: Option<&ServiceVersion>,
) -> bool {
    serving.contains(version.as_str()) || stable == Some(version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stable_version_on_standby_needs_no_rollout() {
        let [v1, v2, v3] = ["v1", "v2", "v3"].map(|version| version.parse().unwrap());
        let serving = ["v2".to_owned()].into();
        assert!(is_in_service(&v1, &serving, Some(&v1)));
        assert!(is_in_service(&v2, &serving, None));
        assert!(!is_in_service(&v1, &serving, None));
        assert!(!is_in_service(&v3, &serving, Some(&v1)));
    }
}
