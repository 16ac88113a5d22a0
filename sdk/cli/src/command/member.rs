//! The command `member`.

use std::time::Duration;

use kenger_sdk::{Answer, Client, Error};
use kenger_types::MemberId;
use kenger_types::cluster::{MemberAdd, MemberProgress, MemberReplace, MemberRole, MemberStatus, MemberStep};

use super::cluster::members;
use crate::args::MemberCommand;
use crate::confirm::confirm;
use crate::error::CommandError;
use crate::output::{Output, Table};

/// The pause between two steps.
const PAUSE: Duration = Duration::from_secs(1);

/// The number of failed requests in a row after which the command gives up. Some may fail while the leader
/// changes.
const FAILURES_MAX: u32 = 10;

pub(super) async fn run(client: &Client, command: MemberCommand, output: Output) -> Result<(), CommandError> {
    match command {
        MemberCommand::List => {
            let members = members(client).await?;
            output.answer(&members, || table(&members))
        }
        MemberCommand::Add { id, peer, learner } => {
            let member = MemberAdd { id, peer, learner };
            let done = if learner { "copies all data, and does not vote" } else { "has all data and votes" };
            until_done(output, done, async || client.member_add(&member).await).await
        }
        MemberCommand::Promote { id } => {
            until_done(output, "votes", async || client.member_promote(id).await).await
        }
        MemberCommand::Remove { id, yes } => {
            check_removal(client, id, yes).await?;
            let done = "no longer belongs to the cluster, and exits if it is running";
            until_done(output, done, async || client.member_remove(id).await).await
        }
        MemberCommand::Replace { id, peer } => {
            // After the first step, the cluster has forgotten where the member is.
            let members = members(client).await?;
            let known = members.into_iter().find(|member| member.id == id).map(|member| member.peer);
            let member = MemberReplace { id, peer: peer.or(known) };
            until_done(output, "has all data and votes", async || client.member_replace(&member).await).await
        }
    }
}

/// Checks that the member exists, and asks before one is removed that runs.
async fn check_removal(client: &Client, id: MemberId, yes: bool) -> Result<(), CommandError> {
    let members = members(client).await?;
    let Some(member) = members.iter().find(|member| member.id == id) else {
        let ids: Vec<_> = members.iter().map(|member| member.id.to_string()).collect();
        let message = format!("there is no member {id}; the members are {}", ids.join(", "));
        return Err(CommandError::NotFound(message));
    };
    if member.role == MemberRole::Unreachable {
        return Ok(());
    }
    confirm(&format!("member {id} is running as a {}", member.role), "remove it", yes)
}

/// Repeats a request until the last step is done. `done` says what the member is or does then.
async fn until_done(
    output: Output,
    done: &str,
    step: impl AsyncFn() -> Result<Answer<MemberProgress>, Error>,
) -> Result<(), CommandError> {
    let (mut last, mut failures) = (None, 0);
    loop {
        match step().await {
            Ok(answer) if answer.data.step == MemberStep::Done => {
                return output.done(&answer.data, || format!("member {} {done}", answer.data.id));
            }
            Ok(answer) => {
                failures = 0;
                if last != Some(answer.data) {
                    output.remark(&text(&answer.data));
                }
                last = Some(answer.data);
            }
            Err(error @ (Error::OutcomeUnknown { .. } | Error::Unavailable { .. })) => {
                failures += 1;
                if failures == FAILURES_MAX || last.is_none() {
                    return Err(error.into());
                }
            }
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn text(progress: &MemberProgress) -> String {
    let id = progress.id;
    match (progress.step, progress.behind) {
        (MemberStep::LeadershipTransferred, _) => format!("member {id}: another member leads now"),
        (MemberStep::Removed, _) => format!("member {id}: removed the old data directory from the cluster"),
        (MemberStep::Added, _) => format!("member {id}: added, copying all data"),
        (MemberStep::CatchingUp, Some(behind)) => format!("member {id}: copying, {behind} entries left"),
        (MemberStep::CatchingUp, None) => format!("member {id}: waiting for its first response"),
        (MemberStep::Done, _) => format!("member {id}: done"),
    }
}

fn table(members: &[MemberStatus]) -> String {
    let mut table = Table::new(&[">ID", "ROLE", "VOTES", "PEER", "API", "VERSION"]);
    for member in members {
        table.row([
            member.id.to_string(),
            member.role.to_string(),
            if member.voter { "yes" } else { "no" }.to_owned(),
            member.peer.clone(),
            member.api.clone(),
            member.version.clone().unwrap_or_default(),
        ]);
    }
    table.render()
}
