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

use crate::args::RolloutCommand;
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
    let select = |ns: NamespaceName| RolloutSelect { ns, full: false };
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
        RolloutCommand::Accept { ns, paths } => {
            let response = client.accept_rollout_paths(&RolloutAccept::new(ns, paths)).await?;
            let lines = path_lines("accepted", &response.accepted)
                + &path_lines("still holds the rollout", &response.changed_paths);
            return output.done(&response, || lines.trim_end().to_owned());
        }
        RolloutCommand::Pause { ns } => (ns.clone(), client.pause_rollout(&select(ns)).await?),
        RolloutCommand::Resume { ns } => (ns.clone(), client.resume_rollout(&select(ns)).await?),
        RolloutCommand::Promote(args) => (args.ns.clone(), promote(client, args, output).await?),
        RolloutCommand::Abort { ns } => (ns.clone(), abort(client, select(ns), output).await?),
    };
    let summary = summary_after_change(client, &ns, &rollout).await;
    output.done(&rollout, || format!("{}: {summary}", names(&ns, &rollout)))
}

/// Aborts a rollout. If it is already done, says how to return to the old version.
async fn abort(client: &Client, select: RolloutSelect, output: Output) -> Result<Rollout, CommandError> {
    let aborted = client.abort_rollout(&select).await;
    if matches!(aborted, Err(Error::Refused { .. }))
        && let Ok((_, Rollout { state: RolloutState::Done, from, .. })) =
            find(client, &select.ns, false).await
    {
        let remedy = reason::roll_back_release(&select.ns, shell_word(from.label()));
        output.remark(&format!("the last rollout is done; {remedy}"));
    }
    Ok(aborted?)
}

/// Returns the names of all services of a release.
fn names(ns: &NamespaceName, rollout: &Rollout) -> String {
    iter::once(ns).chain(&rollout.with).map(NamespaceName::as_str).collect::<Vec<_>>().join(", ")
}
