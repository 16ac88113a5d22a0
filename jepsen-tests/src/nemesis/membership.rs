//! Changes the members of the cluster while clients use it.

use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};
use kenger_types::api::path;
use kenger_types::cluster::{
    ClusterStatus, MemberProgress, MemberRole, MemberSelect, MemberStep, TransferLeader,
};
use serde::Serialize;

use super::disk::start_empty;
use super::interface::{Injected, Nemesis};
use super::members::{self, MemberChoice};
use crate::actors::Testbed;
use crate::harness::{MemberId, Reply, within};
use crate::history::Timers;

/// A change must be done within this time, unless another fault prevents it.
const CHANGE_LIMIT: Duration = Duration::from_secs(5);
/// A removed member must exit within this time.
const EXIT_LIMIT: Duration = Duration::from_secs(10);

/// Removes a follower, and adds it again with an empty data directory.
pub(super) struct RemoveMember {
    removed: Option<MemberId>,
}

impl RemoveMember {
    pub(super) fn boxed() -> Box<dyn Nemesis> {
        Box::new(Self { removed: None })
    }
}

impl Nemesis for RemoveMember {
    fn begin<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Result<Injected, String>> {
        Box::pin(async {
            let [id] = MemberChoice::Follower.choose(testbed).await?[..] else {
                return Err("there is no follower".to_owned());
            };
            if !testbed.may_lose_data(id) {
                return Err("a minority has lost data already".to_owned());
            }
            members::check_votes(testbed, id).await?;
            let removal = MemberSelect { id: kenger_types::MemberId(id) };
            // If the outcome is unknown, it may be removed, too.
            testbed.may_exit.push(id);
            testbed.emptied.push(id);
            self.removed = Some(id);
            if change(testbed, path::MEMBER_REMOVE, &removal).await.is_none() {
                let evidence = why_refused(testbed).await;
                return Ok(Injected { members: vec![id], evidence, detail: format!("member {id} stays") });
            }
            let exited = within(EXIT_LIMIT, async || testbed.cluster.take_exited(id)).await;
            let evidence = exited.map(|(status, log)| {
                testbed.note_expected_exit(id, &status.to_string());
                let reason = log.lines().rev().find(|line| line.contains("was removed from the cluster"));
                reason.unwrap_or("it gave no reason").to_owned()
            });
            Ok(Injected { members: vec![id], evidence, detail: format!("member {id}") })
        })
    }

    fn end<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Option<String>> {
        Box::pin(async {
            let id = self.removed.take()?;
            start_empty(testbed, id)
        })
    }
}

/// Transfers leadership, as an operator does before work on the leader's machine.
pub(super) struct TransferLeadership;

impl TransferLeadership {
    pub(super) fn boxed() -> Box<dyn Nemesis> {
        Box::new(Self)
    }
}

impl Nemesis for TransferLeadership {
    fn duration(&self, _timers: &Timers) -> RangeInclusive<Duration> {
        Duration::ZERO..=Duration::from_millis(200)
    }

    fn begin<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Result<Injected, String>> {
        Box::pin(async {
            let before = members::leader(testbed).await.ok_or("there is no leader")?;
            let next = change(testbed, path::TRANSFER_LEADER, &TransferLeader { to: None }).await;
            let next = next.ok_or("no member took over leadership")?;
            // A leader never names itself, so another fault has moved leadership in between.
            let evidence = Some(match next == before {
                true => format!("member {next} leads again, after another member"),
                false => format!("member {next} leads after member {before}"),
            });
            Ok(Injected { members: vec![before], evidence, detail: format!("from member {before}") })
        })
    }

    fn end<'a>(&'a mut self, _testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Option<String>> {
        Box::pin(async { Some("the transfer is over".to_owned()) })
    }
}

/// Returns the reason why the cluster refuses changes because of another fault.
async fn why_refused(testbed: &Testbed) -> Option<String> {
    let running = testbed.cluster.running();
    let statuses = join_all(
        running.iter().map(|id| testbed.cluster.api(*id)).map(|api| async move { api.status().await }),
    );
    let unreachable = |status: ClusterStatus| {
        let silent = status.members.into_iter().find(|member| member.role == MemberRole::Unreachable)?;
        Some(format!(
            "member {} does not reach member {}, so no member is removed",
            status.member_id, silent.id
        ))
    };
    statuses.await.into_iter().flatten().find_map(unreachable)
}

/// Requests a change at each running member until it is done. Returns the member that the answer names.
async fn change(testbed: &Testbed, path: &str, request: &impl Serialize) -> Option<MemberId> {
    let apis: Vec<_> = testbed.cluster.running().into_iter().map(|id| testbed.cluster.api(id)).collect();
    within(CHANGE_LIMIT, async || {
        for api in &apis {
            let response = api.try_post::<MemberProgress>(path, request).await;
            if let Reply::Acknowledged(MemberProgress { id, step: MemberStep::Done, .. }) = response.reply {
                return Some(id.0);
            }
        }
        None
    })
    .await
}
