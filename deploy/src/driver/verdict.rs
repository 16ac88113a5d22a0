//! Takes a rollout to its verdict.

use std::time::Duration;

use kenger_types::api::RolloutPromote;
use kenger_types::reason::code;
use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::{NamespaceName, Revision, ServiceVersion, Share};
use kengerctl::shared::RolloutProgress;
use tokio::time::{Instant, sleep};

use super::registry::{GATEWAY_TIMEOUT, Registry};
use crate::{CommandError, POLL_INTERVAL, Result, eventually};

/// How long the registry may be unavailable, or a rollout blocked, before the command gives up watching.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

pub(super) struct Watch {
    progress: RolloutProgress,
    unblocked_at: Instant,
    rollback_command: String,
}

impl Watch {
    pub(super) fn new(id: Revision, rollback_command: String) -> Self {
        Self { progress: RolloutProgress::new(Some(id)), unblocked_at: Instant::now(), rollback_command }
    }

    /// Reads the rollout, and prints what is new. Returns `None` if the output is closed.
    pub(super) async fn poll(&mut self, registry: &Registry) -> Result<Option<Rollout>> {
        let poll = async || match self.progress.poll(&registry.client, &registry.namespace).await {
            Err(CommandError::OutputClosed | CommandError::Io(_)) => Ok(None),
            polled => polled.map(Some),
        };
        eventually(PATIENCE, poll).await
    }

    /// Fails once the rollout needs an operator.
    pub(super) async fn check_progress(&mut self, registry: &Registry, rollout: &Rollout) -> Result<()> {
        if rollout.state != RolloutState::Blocked {
            self.unblocked_at = Instant::now();
            return Ok(());
        }

        let lacks_nodes = registry.has_reason(rollout, code::needs_more_nodes).await;
        let blocked_for = self.unblocked_at.elapsed();
        match remedy(&registry.namespace, &rollout.from, lacks_nodes, blocked_for, &self.rollback_command) {
            Some(remedy) => Err(CommandError::Unconfirmed(format!(
                "the rollout of {} is blocked: {}\nBoth versions keep running, and it continues automatically. \
                 To unblock it, {remedy}",
                rollout.to, rollout.reason
            ))),
            None => Ok(()),
        }
    }
}

/// Says how a rollout's new version has lost, as in `was rolled back: …`.
pub(crate) async fn failure(registry: &Registry, rollout: &Rollout) -> String {
    let Rollout { state, reason, .. } = rollout;
    if reason.is_empty() {
        return format!("was {state}");
    }

    let hint = "\n`kengerctl policy set` has the flag --allow too; then deploy with --again.";
    let hint = if registry.has_reason(rollout, code::allow_if_intended).await { hint } else { "" };
    format!("was {state}: {reason}{hint}")
}

/// Gives a version all requests without a comparison. Returns the ended rollout, if it took one.
pub(super) async fn switch(
    registry: &Registry,
    version: &ServiceVersion,
    rollout: Option<Revision>,
) -> Result<Option<Rollout>> {
    let rollout = if rollout.is_some() { rollout } else { registry.begin_switch(version).await? };
    if let Some(id) = rollout {
        return promote(registry, id, GATEWAY_TIMEOUT).await.map(Some);
    }

    if registry.share(version).await? < Share::ALL {
        registry.switch_to(version).await?;
    }
    Ok(None)
}

/// Returns what an operator can do about a blocked rollout, or `None` while it is worth waiting.
fn remedy(
    namespace: &NamespaceName,
    stable: &ServiceVersion,
    lacks_nodes: bool,
    blocked_for: Duration,
    rollback_command: &str,
) -> Option<String> {
    // The leader counts a new node only once the gateways find it healthy.
    if lacks_nodes && blocked_for >= GATEWAY_TIMEOUT {
        return Some(format!(
            "run this command on the other machines of {}, or accept the load with `kengerctl rollout promote {namespace}`",
            stable.label()
        ));
    }
    (blocked_for >= PATIENCE)
        .then(|| format!("fix the cause, add --now to switch anyway, or run `{rollback_command}`"))
}

/// Takes a rollout to its end without waiting for evidence. The gateways get the time of `patience` to check the new nodes.
pub(crate) async fn promote(registry: &Registry, id: Revision, patience: Duration) -> Result<Rollout> {
    let deadline = Instant::now() + patience;
    loop {
        let rollout = registry.rollouts().await?.into_iter().find(|rollout| rollout.id == id);
        let rollout =
            rollout.ok_or_else(|| CommandError::NotFound("the rollout no longer exists".to_owned()))?;
        match rollout.state {
            state if !state.is_active() => return Ok(rollout),
            // The leader begins the first step when the gateways have checked the new node.
            RolloutState::Waiting if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            _ => {
                registry
                    .client
                    .promote_rollout(&RolloutPromote::new(registry.namespace.clone(), &rollout))
                    .await?;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lack_of_nodes_is_reported_once_the_new_node_was_checked() {
        let after = |time, lacks_nodes| {
            remedy(&"web".parse().unwrap(), &"v1".parse().unwrap(), lacks_nodes, time, "")
        };
        assert_eq!(after(GATEWAY_TIMEOUT / 2, true), None);
        assert!(after(GATEWAY_TIMEOUT, true).unwrap().contains("other machines of v1"));
        assert_eq!(after(GATEWAY_TIMEOUT, false), None);
        assert!(after(PATIENCE, false).unwrap().contains("fix the cause"));
    }
}
