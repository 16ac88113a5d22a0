//! The command `rollout`.
//!
//! Modules use each other in one direction: `release`, `pending` ← `plan`, `promote`, `status`, `wait` ← `start`.

mod pending;
mod plan;
mod promote;
mod release;
mod start;
mod status;
mod wait;

use std::iter;

use kenger_sdk::{Client, Error};
use kenger_types::api::{RolloutAccept, RolloutSelect};
use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::text::shell_word;
use kenger_types::{NamespaceName, reason};

use super::change::Change;
use crate::args::{RolloutCommand, RolloutTarget};
use crate::error::CommandError;
use crate::output::Output;
use promote::promote;
use release::{find, path_lines, summary_after_change};
use start::start;
use status::{list, status};
pub use wait::Progress;
use wait::wait;

pub(super) async fn run(
    client: &Client,
    command: RolloutCommand,
    output: Output,
) -> Result<(), CommandError> {
    let (ns, rollout) = match command {
        RolloutCommand::Start(args) => return start(client, *args, output).await,
        RolloutCommand::Status { ns, stale } => return status(client, &ns, stale.stale, output).await,
        RolloutCommand::Wait { ns, deadline: None } => return wait(client, &ns, None, output).await,
        RolloutCommand::Wait { ns, deadline: Some(deadline) } => {
            let waited = tokio::time::timeout(deadline, wait(client, &ns, None, output)).await;
            return waited.unwrap_or_else(|_| {
                let message = format!("the rollout has not ended yet; see `kengerctl rollout status {ns}`");
                Err(CommandError::Unconfirmed(message))
            });
        }
        RolloutCommand::List { ns, stale } => return list(client, ns.as_ref(), stale.stale, output).await,
        RolloutCommand::Accept { target: RolloutTarget { ns, rollout, dry_run }, paths } => {
            let mut body = RolloutAccept::new(ns, paths);
            body.rollout = rollout;
            let accept = async |client: &Client| client.accept_rollout_paths(&body).await;
            let response = Change::new(client, dry_run, output).make(accept).await?;
            let lines = path_lines("accepted", &response.accepted)
                + &path_lines("still holds the rollout", &response.changed_paths);
            return output.done(&response, || lines.trim_end().to_owned());
        }
        RolloutCommand::Pause(target) => {
            (target.ns.clone(), steer(client, &target, Client::pause_rollout, output).await?)
        }
        RolloutCommand::Resume(target) => {
            (target.ns.clone(), steer(client, &target, Client::resume_rollout, output).await?)
        }
        RolloutCommand::Promote(args) => {
            let change = Change::new(client, args.target.dry_run, output);
            (args.target.ns.clone(), change.make(async |client| promote(client, &args, output).await).await?)
        }
        RolloutCommand::Abort(target) => (target.ns.clone(), abort(client, &target, output).await?),
    };
    let summary = summary_after_change(client, &ns, &rollout).await;
    output.done(&rollout, || format!("{}: {summary}", names(&ns, &rollout)))
}

async fn steer(
    client: &Client,
    target: &RolloutTarget,
    action: impl AsyncFn(&Client, &RolloutSelect) -> Result<Rollout, Error>,
    output: Output,
) -> Result<Rollout, CommandError> {
    let change = Change::new(client, target.dry_run, output);
    let request = async |client: &Client| {
        let mut select = RolloutSelect::new(target.ns.clone(), target.rollout);
        // A member without reviews cannot compare the id itself.
        if let Some(id) = select.rollout.take_if(|_| change.is_unchecked()) {
            let last = find(client, &target.ns, false).await?.1.id;
            if last != id {
                return Err(CommandError::Conflict(
                    reason::other_rollout(&target.ns, last.0, id.0).to_string(),
                ));
            }
        }
        Ok(action(client, &select).await?)
    };
    change.make(request).await
}

/// Aborts a rollout. If it is already done, says how to return to the old version.
async fn abort(client: &Client, target: &RolloutTarget, output: Output) -> Result<Rollout, CommandError> {
    let aborted = steer(client, target, Client::abort_rollout, output).await;
    if matches!(aborted, Err(CommandError::Registry(Error::Refused { .. })))
        && let Ok((_, Rollout { state: RolloutState::Done, from, .. })) =
            find(client, &target.ns, false).await
    {
        let remedy = reason::roll_back_release(&target.ns, shell_word(from.label()));
        output.remark(&format!("the last rollout is done; {remedy}"));
    }
    aborted
}

/// Returns the names of all services of a release.
fn names(ns: &NamespaceName, rollout: &Rollout) -> String {
    iter::once(ns).chain(&rollout.with).map(NamespaceName::as_str).collect::<Vec<_>>().join(", ")
}
