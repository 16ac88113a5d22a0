//! The status, members and backup of the cluster.

use kenger_cluster::MemberChange;
use kenger_cluster::backup::Backup;
use kenger_cluster::state::audit::{AuditEvent, Retention};
use kenger_cluster::state::{Command, Output};
use kenger_types::cluster::{
    ClusterReplaces, ClusterStatus, MemberAdd, MemberAddress, MemberProgress, MemberReplace, MemberSelect,
    TransferLeader,
};
use kenger_types::problem::ProblemList;
use kenger_types::{ClusterId, ErrorCode, parse};

use super::{At, Authorized, ReadQuery, Result, current_state, gateway, propose, read, role};
use crate::access::Caller;
use crate::api::Api;
use crate::error::HttpError;
use crate::problems::{Sources, is_visible};

pub(crate) async fn status(api: &Api, _: &Authorized<role::Read>, (): ()) -> Result<ClusterStatus> {
    Ok(api.member().cluster_status().await)
}

/// Works without a leader, because that is one of the problems.
pub(crate) async fn problems(api: &Api, caller: &Authorized<role::Read>, (): ()) -> Result<ProblemList> {
    let sources = Sources::ask(api.member(), api.member().diagnose_by_commit()).await;
    let mut problems = sources.problems(api.member());

    let mut gateways = sources.gateways.unwrap_or_default();
    gateway::restrict(&mut gateways, &api.member().state(), caller);
    problems.retain(|problem| is_visible(problem, caller, &gateways));
    Ok(problems.into())
}

/// Clients poll this to learn their endpoints, so a member that is cut off or removed must not respond.
pub(crate) async fn list_members(
    api: &Api,
    _: &Authorized<role::Read>,
    (): (),
) -> Result<Vec<MemberAddress>> {
    api.prepare_read(false).await?;
    Ok(api.member().members())
}

/// Records that this cluster replaces another one, so that gateways of the other cluster follow this one.
/// Returns the ids of all replaced clusters.
pub(crate) async fn replaces(
    api: &Api,
    caller: &Authorized<role::ClusterAdmin>,
    ClusterReplaces { cluster_id }: ClusterReplaces,
) -> Result<At<Vec<ClusterId>>> {
    api.prepare_read(false).await?;
    if cluster_id == api.cluster_id()? {
        let message = "is the id of this cluster; send the id of the cluster that it replaces";
        return Err(HttpError::invalid("cluster_id", message));
    }
    let command = Command::ReplaceCluster { cluster_id };
    let committed = propose(api, caller, command).await?;
    match &committed.output {
        Output::Replaces(clusters) => Ok(At::new(committed.revision, clusters.clone())),
        other => Err(HttpError::unexpected(other)),
    }
}

pub(crate) async fn add_member(
    api: &Api,
    caller: &Authorized<role::ClusterAdmin>,
    MemberAdd { id, peer, learner }: MemberAdd,
) -> Result<MemberProgress> {
    let peer = peer_address(&peer)?;
    change_members(api, caller, MemberChange::Add { id, peer, learner }).await
}

pub(crate) async fn promote_member(
    api: &Api,
    caller: &Authorized<role::ClusterAdmin>,
    MemberSelect { id }: MemberSelect,
) -> Result<MemberProgress> {
    change_members(api, caller, MemberChange::Promote(id)).await
}

pub(crate) async fn remove_member(
    api: &Api,
    caller: &Authorized<role::ClusterAdmin>,
    MemberSelect { id }: MemberSelect,
) -> Result<MemberProgress> {
    change_members(api, caller, MemberChange::Remove(id)).await
}

pub(crate) async fn replace_member(
    api: &Api,
    caller: &Authorized<role::ClusterAdmin>,
    MemberReplace { id, peer }: MemberReplace,
) -> Result<MemberProgress> {
    let peer = peer.as_deref().map(peer_address).transpose()?;
    change_members(api, caller, MemberChange::Replace { id, peer }).await
}

/// Validates `HOST:PORT`. The spelling is kept, because members compare it with their settings.
fn peer_address(text: &str) -> Result<String> {
    parse::host_port(text)
        .map_err(|error| HttpError::invalid("peer", format!("{text:?} is not HOST:PORT: {error}")))?;
    Ok(parse::trim(text).to_owned())
}

pub(crate) async fn transfer_leader(
    api: &Api,
    caller: &Authorized<role::ClusterAdmin>,
    TransferLeader { to }: TransferLeader,
) -> Result<MemberProgress> {
    change_members(api, caller, MemberChange::TransferLeadership(to)).await
}

/// Takes the next step of a change. Clients repeat the request until it is done.
async fn change_members(api: &Api, caller: &Caller, change: MemberChange) -> Result<MemberProgress> {
    // Tokens of the settings must also work on a member that cannot catch up.
    if caller.is_revocable() {
        current_state(api, caller).await?;
    }
    Ok(api.member().change_members_as(caller.actor(), change).await?)
}

/// Returns the whole state, which includes the hashes of all tokens.
pub(crate) async fn backup(
    api: &Api,
    caller: &Authorized<role::ClusterAdmin>,
    query: ReadQuery,
) -> Result<At<Backup>> {
    let leader_lag = read(api, query.consistency).await?.leader_lag;
    let Some(backup) = api.member().backup() else {
        return Err(HttpError::new(ErrorCode::Internal, "no backup is possible: no cluster"));
    };

    let revision = backup.revision();
    tracing::info!(token = caller.name(), %revision, "sending a backup");

    let after = Some(format!("download of revision {revision}"));
    let event = AuditEvent { kind: "backup".to_owned(), name: String::new(), before: None, after };
    let member = api.member().clone();
    let actor = caller.actor();
    let recording = async move { member.record_event(event, Retention::Backup, actor).await };
    if query.consistency.is_stale() {
        // A stale read must not wait for the leader.
        tokio::spawn(recording);
    } else {
        recording.await;
    }
    Ok(At { revision, leader_lag, value: backup })
}
