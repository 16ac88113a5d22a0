//! `rollout/pause`, `resume`, `abort` and `promote`: the decisions of operators.

use kenger_cluster::state::{Command, NamespaceKey, RolloutAction, RolloutReason, SeenRollout};
use kenger_types::api::{RolloutPromote, RolloutSelect};
use kenger_types::inventory::AWAIT_MACHINES;
use kenger_types::reason;
use kenger_types::review::{Change, Terms};
use kenger_types::rollout::{Evidence, Rollout, RolloutState};
use kenger_types::rollout_plan::PROMOTED_REFERENCE_SHARE;
use kenger_types::{ErrorCode, NamespaceId, NamespaceName, Revision};

use super::release::{check_release, last_rollout};
use crate::access::Caller;
use crate::api::Api;
use crate::error::HttpError;
use crate::operations::review::make;
use crate::operations::{At, Authorized, Result, Reviewed, dry_run, role};

/// Maximum number of proposals for one conditional decision. One has no effect if the leader changes the rollout at the same
/// moment, which it does at most once a second.
const ATTEMPTS_MAX: usize = 8;

type Steered = At<Reviewed<Rollout>>;

pub(crate) async fn pause(
    api: &Api,
    caller: &Authorized<role::Admin>,
    change: Change<RolloutSelect>,
) -> Result<Steered> {
    steer(api, caller, change, RolloutAction::Pause, &[RolloutState::Paused]).await
}

pub(crate) async fn resume(
    api: &Api,
    caller: &Authorized<role::Admin>,
    change: Change<RolloutSelect>,
) -> Result<Steered> {
    steer(api, caller, change, RolloutAction::Run, &[RolloutState::Running, RolloutState::Waiting]).await
}

pub(crate) async fn abort(
    api: &Api,
    caller: &Authorized<role::Admin>,
    change: Change<RolloutSelect>,
) -> Result<Steered> {
    steer(api, caller, change, RolloutAction::Abort, &[RolloutState::Aborted]).await
}

/// `goals` are the states that the action leads to.
async fn steer(
    api: &Api,
    caller: &Caller,
    Change { request: RolloutSelect { ns, full, rollout }, terms }: Change<RolloutSelect>,
    action: RolloutAction,
    goals: &[RolloutState],
) -> Result<Steered> {
    if full {
        return Err(HttpError::invalid("full", "is only for promote"));
    }
    let decision = Decision::new(api, caller, &ns, action, terms).await?;
    let Some(id) = rollout else { return decision.apply(api, caller, None).await };

    for _ in 0..ATTEMPTS_MAX {
        let state = api.member().state();
        let last = state.namespace(&ns).and_then(|namespace| namespace.rollouts.last());
        last.map_or(Ok(()), |last| check_id(&ns, last, id))?;
        // The state machine skips its checks for a command with `seen`.
        dry_run(&state, decision.command(None))?;

        let steered = decision.apply(api, caller, last.map(|last| seen(last))).await?;
        if steered.value.data.id == id && goals.contains(&steered.value.data.state) {
            return Ok(steered);
        }
        api.prepare_read(false).await?;
    }
    Err(kept_changing())
}

pub(crate) async fn promote(
    api: &Api,
    caller: &Authorized<role::Admin>,
    Change { mut request, terms }: Change<RolloutPromote>,
) -> Result<Steered> {
    let rest = PROMOTED_REFERENCE_SHARE;
    let action =
        if request.full { RolloutAction::AdvanceToLast { rest } } else { RolloutAction::Advance { rest } };
    let decision = Decision::new(api, caller, &request.ns, action, terms).await?;
    if request.rollout.is_none() && request.from_step.is_none() {
        return decision.apply(api, caller, None).await;
    }

    for _ in 0..ATTEMPTS_MAX {
        let state = api.member().state();
        let last = state.namespace(&request.ns).and_then(|namespace| namespace.rollouts.last());
        if let Some(rollout) = last {
            request.rollout.get_or_insert(rollout.id);
            request.from_step.get_or_insert(rollout.step);
            if request.is_fulfilled(rollout) {
                return Ok(At::new(state.revision(), Rollout::clone(rollout).into()));
            }
            check_position(&request, rollout)?;
        }
        // The state machine skips its checks for a command with `seen`.
        dry_run(&state, decision.command(None))?;

        let steered = decision.apply(api, caller, last.map(|last| seen(last))).await?;
        let rollout = &steered.value.data;
        // In the last step, `full` succeeds without leaving the step.
        let has_arrived = request.full && rollout.is_last_step() && check_position(&request, rollout).is_ok();
        if request.is_fulfilled(rollout) || has_arrived {
            return Ok(steered);
        }
        api.prepare_read(false).await?;
    }
    Err(kept_changing())
}

fn seen(rollout: &Rollout) -> SeenRollout {
    SeenRollout { id: rollout.id, step: rollout.step, state: rollout.state }
}

fn kept_changing() -> HttpError {
    HttpError::new(ErrorCode::Conflict, "the rollout kept changing, so nothing was done; try again")
}

/// Fails unless the `last` rollout of a namespace is the one that the client means.
fn check_id(ns: &NamespaceName, last: &Rollout, expected: Revision) -> Result<()> {
    if last.id == expected {
        return Ok(());
    }
    Err(HttpError::coded(ErrorCode::Conflict, reason::other_rollout(ns, last.id.0, expected.0)))
}

/// Fails unless `rollout` is the one that the client means, is active, and has reached the client's step.
fn check_position(request: &RolloutPromote, rollout: &Rollout) -> Result<()> {
    let Rollout { state, step, .. } = rollout;
    let ns = &request.ns;
    request.rollout.map_or(Ok(()), |expected| check_id(ns, rollout, expected))?;

    let problem = match request.from_step {
        _ if !state.is_active() => format!("the rollout of {ns:?} has ended ({state})"),
        Some(expected) if expected > *step => {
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
    terms: Terms,
}

impl Decision {
    /// Also makes a linearizable read, so the member's state is up to date afterwards.
    async fn new(
        api: &Api,
        caller: &Caller,
        ns: &NamespaceName,
        action: RolloutAction,
        terms: Terms,
    ) -> Result<Self> {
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
        Ok(Self { ns: ns.clone(), action, reason, evidence: evidence.collect(), terms })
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

    /// Applies the decision, unless the rollout differs from the `seen` one. Returns the last rollout in either case.
    async fn apply(&self, api: &Api, caller: &Caller, seen: Option<SeenRollout>) -> Result<Steered> {
        let made = make(api, caller, self.command(seen), &self.terms).await?;
        let rollout = last_rollout(made.namespace()?)?;
        Ok(made.respond(rollout))
    }
}
