//! Watches a version from its start to the end of its rollout, and cleans up.

use std::collections::BTreeSet;
use std::time::Duration;

use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::{Revision, ServiceVersion, Share};
use tokio::time::{Instant, sleep};

use super::backend::Backend;
use super::conflict::{self, Course};
use super::deployment::Deployment;
use super::machines;
use super::verdict::{self, PATIENCE, Watch};
use crate::process::terminal::say;
use crate::run::standing::defeat;
use crate::{CommandError, Result, eventually};

const ROLLOUT_INTERVAL: Duration = Duration::from_millis(500);
/// The leader replaces a stable version that has had no node for 20 seconds.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(60);

/// Where a healthy version stands.
pub(crate) enum Stage {
    /// With the rollout, if there was one.
    Decided(Option<Box<Rollout>>),
    RollingOut(Revision),
    AwaitsMachines,
}

impl<B: Backend> Deployment<'_, B> {
    /// Waits until the version is healthy, and has its requests or its rollout.
    pub(crate) async fn establish(&mut self) -> Result<Stage> {
        if let Some(failure) = self.backend.await_ready(&self.hosts_before).await? {
            return Err(self.fail_with(&failure).await);
        }
        if !self.candidate.uses_registry {
            return Ok(Stage::Decided(None));
        }

        let registry = self.registry;
        let version = &self.candidate.version;
        if self.options.is_immediate {
            let switch = async || verdict::switch(registry, version, self.rollout).await;
            return match eventually(PATIENCE, switch).await {
                Err(error) if registry.share(version).await? == Share::NONE => {
                    Err(self.withdraw_for(error).await)
                }
                switched => Ok(Stage::Decided(switched?.map(Box::new))),
            };
        }

        if self.options.replace {
            self.replace_rival().await.map_err(|error| self.held(&error.describe().0))?;
        }
        let rollout = if self.rollout.is_some() { self.rollout } else { self.find_rollout().await? };
        Ok(match rollout {
            Some(id)
                if machines::pause_for_others(registry, id, self.candidate.is_new, B::names_machine)
                    .await? =>
            {
                Stage::AwaitsMachines
            }
            Some(id) => Stage::RollingOut(id),
            None => Stage::Decided(None),
        })
    }

    /// Ends the rollout beside which the version has started.
    async fn replace_rival(&self) -> Result<()> {
        let version = &self.candidate.version;
        let rollouts = self.registry.rollouts().await?;
        let rival = rollouts.iter().find(|rollout| rollout.state.is_active() && rollout.from != *version);
        match (rival, conflict::course(&rollouts, version, self.options, B::TOOL)?) {
            (Some(rival), Course::StartBeside) => self.registry.replace_rollout(rival, version).await,
            _ => Ok(()),
        }
    }

    /// Waits for the verdict, and stops the loser.
    pub(crate) async fn conclude(&mut self, stage: Stage) -> Result<()> {
        let rollout = match stage {
            Stage::Decided(rollout) => rollout.map(|rollout| *rollout),
            Stage::RollingOut(id) => Some(self.watch(id).await?),
            Stage::AwaitsMachines => return self.backend.leave_paused().await,
        };

        match rollout.filter(|rollout| rollout.state != RolloutState::Done) {
            Some(rollout) => Err(self.fail(&verdict::failure(self.registry, &rollout).await).await),
            None => self.succeed().await,
        }
    }

    /// Returns the rollout of a version that has registered, or `None` if it needs none.
    async fn find_rollout(&mut self) -> Result<Option<Revision>> {
        let registry = self.registry;
        let namespace = &registry.namespace;
        let version = &self.candidate.version;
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
                        return Err(self.fail(&defeat).await);
                    }

                    // The leader would start it within a second, but tells only its log why it cannot.
                    return match registry.start_rollout(version).await {
                        Ok(id) => Ok(Some(id)),
                        Err(error @ CommandError::Conflict(_)) => Err(self.withdraw_for(error).await),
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
            self.candidate.version
        ))
    }

    /// Prints the rollout's progress until it ends, or until it needs an operator.
    async fn watch(&mut self, id: Revision) -> Result<Rollout> {
        let mut watch = Watch::new(id, self.candidate.rollback_command.clone());
        loop {
            let Some(rollout) = watch.poll(self.registry).await? else { return Err(self.backend.detached()) };
            if !rollout.state.is_active() {
                return Ok(rollout);
            }

            if let Some(failure) = self.backend.find_crash().await? {
                return Err(self.fail_with(&failure).await);
            }
            watch.check_progress(self.registry, &rollout).await?;
            sleep(B::WATCH_INTERVAL).await;
        }
    }

    async fn succeed(&mut self) -> Result<()> {
        let registry = self.registry;
        self.backend.confirm().await?;
        eventually(PATIENCE, async || registry.await_gateways().await).await?;
        self.backend.clean_up(&self.hosts_before).await?;

        let namespace = &registry.namespace;
        let version = &self.candidate.version;
        let routes = eventually(PATIENCE, async || registry.routes().await).await?;
        let routes: Vec<_> = routes.iter().map(ToString::to_string).collect();
        say(&match routes.is_empty() {
            true if !self.candidate.expects_route => format!("{namespace} {version} is running"),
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
