//! `rollout/pause`, `resume`, `abort` and `promote`: the decisions of operators.

use kenger_cluster::state::{Command, NamespaceKey, RolloutAction, RolloutReason, SeenRollout};
use kenger_types::api::{RolloutPromote, RolloutSelect};
use kenger_types::inventory::AWAIT_MACHINES;
use kenger_types::reason;
use kenger_types::rollout::{Evidence, Rollout};
use kenger_types::rollout_plan::PROMOTED_REFERENCE_SHARE;
use kenger_types::{ErrorCode, NamespaceId, NamespaceName};

use super::release::{change, check_release, last_rollout};
use crate::access::Caller;
use crate::api::Api;
use crate::error::HttpError;
use crate::operations::{At, Authorized, Result, dry_run, role};

/// Maximum number of proposals for one conditional promotion. One has no effect if the leader blocks or unblocks the rollout
/// at the same moment.
const PROMOTE_ATTEMPTS_MAX: usize = 3;

pub(crate) async fn pause(
    api: &Api,
    caller: &Authorized<role::Admin>,
    request: RolloutSelect,
) -> Result<At<Rollout>> {
    steer(api, caller, request, RolloutAction::Pause).await
}

pub(crate) async fn resume(
    api: &Api,
    caller: &Authorized<role::Admin>,
    request: RolloutSelect,
) -> Result<At<Rollout>> {
    steer(api, caller, request, RolloutAction::Run).await
}

pub(crate) async fn abort(
    api: &Api,
    caller: &Authorized<role::Admin>,
    request: RolloutSelect,
) -> Result<At<Rollout>> {
    steer(api, caller, request, RolloutAction::Abort).await
}

async fn steer(
    api: &Api,
    caller: &Caller,
    RolloutSelect { ns, full }: RolloutSelect,
    action: RolloutAction,
) -> Result<At<Rollout>> {
    if full {
        return Err(HttpError::invalid("full", "is only for promote"));
    }
    Decision::new(api, caller, &ns, action).await?.apply(api, caller).await
}

pub(crate) async fn promote(
    api: &Api,
    caller: &Authorized<role::Admin>,
    mut request: RolloutPromote,
) -> Result<At<Rollout>> {
    let rest = PROMOTED_REFERENCE_SHARE;
    let action =
        if request.full { RolloutAction::AdvanceToLast { rest } } else { RolloutAction::Advance { rest } };
    let decision = Decision::new(api, caller, &request.ns, action).await?;
    if request.rollout.is_none() && request.from_step.is_none() {
        return decision.apply(api, caller).await;
    }

    for _ in 0..PROMOTE_ATTEMPTS_MAX {
        let state = api.member().state();
        let last = state.namespace(&request.ns).and_then(|namespace| namespace.rollouts.last());
        if let Some(rollout) = last {
            request.rollout.get_or_insert(rollout.id);
            request.from_step.get_or_insert(rollout.step);
            if request.is_fulfilled(rollout) {
                return Ok(At::new(state.revision(), Rollout::clone(rollout)));
            }
            check_position(&request, rollout)?;
        }
        // The state machine skips its checks for a command with `seen`.
        dry_run(&state, decision.command(None))?;

        let seen = last.map(|it| SeenRollout { id: it.id, step: it.step, state: it.state });
        let (revision, namespace) = change(api, caller, decision.command(seen)).await?;
        // In the last step, `full` succeeds without leaving the step.
        let has_arrived =
            |it: &Rollout| request.full && it.is_last_step() && check_position(&request, it).is_ok();
        if let Some(rollout) =
            namespace.rollouts.last().filter(|it| request.is_fulfilled(it) || has_arrived(it))
        {
            return Ok(At::new(revision, Rollout::clone(rollout)));
        }
        api.prepare_read(false).await?;
    }
    Err(HttpError::new(ErrorCode::Conflict, "the rollout kept changing and was not promoted; try again"))
}

/// Fails unless `rollout` is the one that the client means, is active, and has reached the client's step.
fn check_position(request: &RolloutPromote, rollout: &Rollout) -> Result<()> {
    let Rollout { id, state, step, .. } = rollout;
    let ns = &request.ns;
    let problem = match (request.rollout, request.from_step) {
        (Some(expected), _) if expected != *id => {
            format!("the last rollout of {ns:?} is {id}, not {expected}")
        }
        _ if !state.is_active() => format!("the rollout of {ns:?} has ended ({state})"),
        (_, Some(expected)) if expected > *step => {
            format!("the rollout of {ns:?} is in step {step}, not {expected}")
        }
        _ => return Ok(()),
    };
    Err(HttpError::new(ErrorCode::Conflict, format!("{problem}; see `kengerctl rollout status {ns}`")))
}

/// An authorized change of a release.
struct Decision {
    ns: NamespaceName,
    action: RolloutAction,
    reason: RolloutReason,
    evidence: Vec<(NamespaceId, Evidence)>,
}

impl Decision {
    /// Also makes a linearizable read, so the member's state is up to date afterwards.
    async fn new(api: &Api, caller: &Caller, ns: &NamespaceName, action: RolloutAction) -> Result<Self> {
        caller.check(ns)?;
        check_release(api, caller, ns).await?;

        let reason = match action {
            RolloutAction::Run => None,
            // An operator's pause on top of it is then a change, even with the same token.
            RolloutAction::Pause if caller.has_reason(AWAIT_MACHINES) => Some(reason::awaiting_machines()),
            RolloutAction::Pause => Some(reason::paused(caller.name())),
            RolloutAction::Abort => Some(reason::aborted(caller.name())),
            _ => Some(reason::promoted(caller.name())),
        };

        // Without them, the record would keep the stats of an earlier step.
        let stats = api.member().rollouts().await.unwrap_or_default();
        let state = api.member().state();
        let evidence = stats.iter().filter_map(|(name, now)| Some((state.namespace(name)?.id, now.evidence)));
        let reason = reason.map(RolloutReason::from).unwrap_or_default();
        Ok(Self { ns: ns.clone(), action, reason, evidence: evidence.collect() })
    }

    fn command(&self, seen: Option<SeenRollout>) -> Command {
        Command::SteerRollout {
            key: NamespaceKey::Name(self.ns.clone()),
            seen,
            action: self.action,
            reason: self.reason.clone(),
            evidence: self.evidence.clone(),
        }
    }

    /// Applies the decision whatever step the rollout is in, and returns the rollout.
    async fn apply(&self, api: &Api, caller: &Caller) -> Result<At<Rollout>> {
        let (revision, namespace) = change(api, caller, self.command(None)).await?;
        Ok(At::new(revision, last_rollout(&namespace)?))
    }
}
