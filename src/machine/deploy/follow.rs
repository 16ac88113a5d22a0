//! Watches a version from its start to the end of its rollout, and cleans up.

use std::collections::BTreeSet;
use std::time::Duration;

use kenger_types::api::RolloutPromote;
use kenger_types::reason::code;
use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::{NamespaceName, Revision, ServiceVersion, Share};
use kengerctl::shared::RolloutProgress;
use tokio::time::{Instant, sleep};

use super::cleanup::stop_losers;
use super::deployment::Deployment;
use super::history::History;
use super::registry::{GATEWAY_TIMEOUT, Registry};
use super::release::Release;
use super::unit::STATE_INTERVAL;
use super::{machines, startup};
use crate::machine::run::standing::defeat;
use crate::machine::terminal::{say, warn};
use crate::machine::{CommandError, Result, eventually};

const ROLLOUT_INTERVAL: Duration = Duration::from_millis(500);
/// How long the registry may be unavailable, or a rollout blocked, before the command gives up watching.
const PATIENCE: Duration = Duration::from_secs(120);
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
            let switched = eventually(PATIENCE, async || self.switch(registry).await).await;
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

    async fn switch(&self, registry: &Registry) -> Result<Option<Rollout>> {
        let version = &self.release.version;
        let rollout =
            if self.rollout.is_some() { self.rollout } else { registry.begin_switch(version).await? };
        if let Some(id) = rollout {
            return promote(registry, id).await.map(Some);
        }

        if registry.share(version).await? < Share::ALL {
            registry.switch_to(version).await?;
        }
        Ok(None)
    }

    /// Waits for the verdict, and stops the loser.
    pub(super) async fn conclude(&self, registry: &Registry, stage: Stage) -> Result<()> {
        let rollout = match stage {
            Stage::Decided(rollout) => rollout.map(|rollout| *rollout),
            Stage::RollingOut(id) => Some(self.watch(registry, id).await?),
            Stage::AwaitsMachines => return stop_losers(registry, Some(&self.release.version)).await,
        };

        match rollout.filter(|rollout| rollout.state != RolloutState::Done) {
            Some(Rollout { state, reason, .. }) if reason.is_empty() => {
                self.fail(registry, &format!("was {state}")).await
            }
            Some(rollout) => {
                let Rollout { state, reason, .. } = &rollout;
                let hint = "\n`kengerctl policy set` has the flag --allow too; then deploy with --again.";
                let hint =
                    if registry.has_reason(&rollout, code::allow_if_intended).await { hint } else { "" };
                self.fail(registry, &format!("was {state}: {reason}{hint}")).await
            }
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
        let Release { namespace, version, .. } = &self.release;
        let mut progress = RolloutProgress::new(Some(id));
        let mut unblocked_at = Instant::now();
        loop {
            let polled =
                eventually(PATIENCE, async || match progress.poll(&registry.client, namespace).await {
                    Err(CommandError::OutputClosed | CommandError::Io(_)) => Ok(None),
                    polled => polled.map(Some),
                });
            let Some(rollout) = polled.await? else { return Err(self.detached()) };

            let remedy = match rollout.state {
                state if !state.is_active() => return Ok(rollout),
                RolloutState::Blocked => {
                    let lacks_nodes = registry.has_reason(&rollout, code::needs_more_nodes).await;
                    remedy(namespace, &rollout.from, lacks_nodes, unblocked_at.elapsed())
                }
                _ => {
                    unblocked_at = Instant::now();
                    None
                }
            };
            // Members of earlier releases accept no reports of crashes.
            if self.is_new()
                && let Some(failure) = startup::crashed_worker(&self.release).await?
            {
                return Err(self.fail_with(registry, &failure).await);
            }
            if let Some(remedy) = remedy {
                return Err(CommandError::Unconfirmed(format!(
                    "the rollout of {version} is blocked: {}\nBoth versions keep running, and it continues automatically. \
                     To unblock it, {remedy}",
                    rollout.reason
                )));
            }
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

/// Returns what an operator can do about a blocked rollout, or `None` while it is worth waiting.
fn remedy(
    namespace: &NamespaceName,
    stable: &ServiceVersion,
    lacks_nodes: bool,
    blocked_for: Duration,
) -> Option<String> {
    // The leader counts a new node only once the gateways find it healthy.
    if lacks_nodes && blocked_for >= GATEWAY_TIMEOUT {
        return Some(format!(
            "run this command on the other machines of {}, or accept the load with `kengerctl rollout promote {namespace}`",
            stable.label()
        ));
    }
    (blocked_for >= PATIENCE).then(|| {
        format!("fix the cause, add --now to switch anyway, or run `kenger deploy {namespace} --rollback`")
    })
}

/// Takes a rollout to its end without waiting for evidence.
async fn promote(registry: &Registry, id: Revision) -> Result<Rollout> {
    let deadline = Instant::now() + GATEWAY_TIMEOUT;
    loop {
        let rollout = registry.rollouts().await?.into_iter().find(|rollout| rollout.id == id);
        let rollout =
            rollout.ok_or_else(|| CommandError::NotFound("the rollout no longer exists".to_owned()))?;
        match rollout.state {
            state if !state.is_active() => return Ok(rollout),
            // The leader begins the first step when the gateways have checked the new node.
            RolloutState::Waiting if Instant::now() < deadline => sleep(STATE_INTERVAL).await,
            _ => {
                registry
                    .client
                    .promote_rollout_from(&RolloutPromote::new(registry.namespace.clone(), &rollout))
                    .await?;
            }
        }
    }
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

    #[test]
    fn a_lack_of_nodes_is_reported_once_the_new_node_was_checked() {
        let after =
            |time, lacks_nodes| remedy(&"web".parse().unwrap(), &"v1".parse().unwrap(), lacks_nodes, time);
        assert_eq!(after(ROLLOUT_INTERVAL, true), None);
        assert!(after(GATEWAY_TIMEOUT, true).unwrap().contains("other machines of v1"));
        assert_eq!(after(GATEWAY_TIMEOUT, false), None);
        assert!(after(PATIENCE, false).unwrap().contains("fix the cause"));
    }
}
