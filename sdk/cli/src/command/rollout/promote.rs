//! `rollout promote`: ends exactly one step, however many responses are lost.

use std::time::Duration;

use kenger_sdk::{Client, Error};
use kenger_types::ErrorCode;
use kenger_types::api::RolloutPromote;
use kenger_types::rollout::Rollout;

use super::pending::PendingPromotion;
use super::release::{find, last_rollout};
use crate::args::RolloutPromoteArgs;
use crate::error::CommandError;
use crate::output::Output;

/// Maximum number of retries after an unknown outcome, and the wait before each. Together they outlast an election.
const RETRIES_MAX: usize = 3;
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Returns the rollout after the promotion.
pub(super) async fn promote(
    client: &Client,
    args: &RolloutPromoteArgs,
    output: Output,
) -> Result<Rollout, CommandError> {
    let ns = &args.target.ns;
    let Some((_, current)) = last_rollout(client, ns, false).await? else {
        return Err(CommandError::Conflict(format!("{ns:?} has no rollout in progress")));
    };
    let id = args.target.rollout.unwrap_or(current.id);
    let pending = PendingPromotion::of(ns, id);
    let unconfirmed_step = pending.step();
    let pending = if args.target.dry_run.dry_run { PendingPromotion::default() } else { pending };
    let named_step = args.from_step.or(unconfirmed_step);
    if named_step.is_none() && !current.state.is_active() {
        return Err(CommandError::Conflict(format!("the rollout of {ns:?} has ended ({})", current.state)));
    }

    let step = named_step.unwrap_or(current.step);
    let mut body = RolloutPromote::new(ns.clone(), &current);
    body.full = args.full;
    body.rollout = Some(id);
    body.from_step = Some(step);
    if body.is_fulfilled(&current) {
        if unconfirmed_step == Some(step) {
            pending.clear();
        }
        output
            .remark(&format!("the promotion from step {step} has already taken effect; nothing was changed"));
        return Ok(current);
    }

    if unconfirmed_step.is_none_or(|earlier| earlier < step) && step <= current.step {
        pending.record(step);
    }
    let outcome = match client.promote_rollout(&body).await {
        Err(unknown @ Error::OutcomeUnknown { .. }) => resolve(client, &body).await.unwrap_or(Err(unknown)),
        known => known,
    };

    if let Err(Error::OutcomeUnknown { failure, .. }) = outcome {
        let full = if args.full { " --full" } else { "" };
        return Err(CommandError::Unconfirmed(format!(
            "the promotion may have taken effect: {failure}\n  to retry without skipping a step: kengerctl rollout promote {ns} \
             --rollout {id} --from-step {step}{full}"
        )));
    }
    // A failure of this run says nothing about the request of an earlier one.
    if outcome.is_ok() || unconfirmed_step.is_none() {
        pending.clear();
    }
    Ok(outcome?)
}

/// Determines an unknown outcome by reads and conditional retries. Returns `None` if it remains unknown.
async fn resolve(client: &Client, body: &RolloutPromote) -> Option<Result<Rollout, Error>> {
    for _ in 0..RETRIES_MAX {
        tokio::time::sleep(RETRY_INTERVAL).await;
        let Ok((_, rollout)) = find(client, &body.ns, false).await else { continue };
        if body.is_fulfilled(&rollout) {
            return Some(Ok(rollout));
        }

        match client.promote_rollout(body).await {
            Err(error) if error.code() != Some(ErrorCode::Conflict) => {}
            known => return Some(known),
        }
    }
    None
}
