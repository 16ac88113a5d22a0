//! `/api/cluster/*`, `/healthz`, `/readyz` and `/metrics`

use std::time::Duration;

use axum::extract::{RawQuery, State};
use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use kenger_cluster::MemberChange;
use kenger_cluster::state::{Command, Output};
use kenger_types::cluster::{
    ClusterReplaces, Health, MemberAdd, MemberReplace, MemberSelect, TransferLeader,
};
use kenger_types::{ErrorCode, parse};
use serde::Serialize;

use crate::access::Caller;
use crate::api::Api;
use crate::error::HttpError;
use crate::wire::json::Json;
use crate::wire::query::Query;
use crate::wire::response;

/// A member that has not caught up with the leader after this time is not ready.
const CATCH_UP_MAX: Duration = Duration::from_secs(2);

const PROMETHEUS: HeaderValue = HeaderValue::from_static(kenger_types::exposition::CONTENT_TYPE);

pub(crate) async fn status(State(api): State<Api>, RawQuery(query): RawQuery) -> Result<Response, HttpError> {
    Query::parse(query.as_deref(), &[])?;
    Ok(response::ok(api.member().cluster_status().await))
}

/// Records that this cluster replaces another one, so that gateways of the other cluster follow this one.
/// Returns the ids of all replaced clusters.
pub(crate) async fn replaces(
    State(api): State<Api>,
    caller: Caller,
    Json(ClusterReplaces { cluster_id }): Json<ClusterReplaces>,
) -> Result<Response, HttpError> {
    caller.check_unscoped()?;
    api.prepare_read(false).await?;
    if cluster_id == api.cluster_id()? {
        let message = "is the id of this cluster; send the id of the cluster that it replaces";
        return Err(HttpError::invalid("cluster_id", message));
    }
    let command = Command::ReplaceCluster { cluster_id };
    let committed = api.member().propose(command, caller.actor()).await?;
    match &committed.output {
        Output::Replaces(clusters) => Ok(response::ok_at(committed.revision, clusters)),
        other => Err(HttpError::unexpected(other)),
    }
}

pub(crate) async fn add_member(
    State(api): State<Api>,
    caller: Caller,
    Json(MemberAdd { id, peer, learner }): Json<MemberAdd>,
) -> Result<Response, HttpError> {
    let peer = peer_address(&peer)?;
    change_members(&api, &caller, MemberChange::Add { id, peer, learner }).await
}

pub(crate) async fn promote_member(
    State(api): State<Api>,
    caller: Caller,
    Json(MemberSelect { id }): Json<MemberSelect>,
) -> Result<Response, HttpError> {
    change_members(&api, &caller, MemberChange::Promote(id)).await
}

pub(crate) async fn remove_member(
    State(api): State<Api>,
    caller: Caller,
    Json(MemberSelect { id }): Json<MemberSelect>,
) -> Result<Response, HttpError> {
    change_members(&api, &caller, MemberChange::Remove(id)).await
}

pub(crate) async fn replace_member(
    State(api): State<Api>,
    caller: Caller,
    Json(MemberReplace { id, peer }): Json<MemberReplace>,
) -> Result<Response, HttpError> {
    let peer = peer.as_deref().map(peer_address).transpose()?;
    change_members(&api, &caller, MemberChange::Replace { id, peer }).await
}

/// Validates `HOST:PORT`. The spelling is kept, because members compare it with their settings.
fn peer_address(text: &str) -> Result<String, HttpError> {
    parse::host_port(text)
        .map_err(|error| HttpError::invalid("peer", format!("{text:?} is not HOST:PORT: {error}")))?;
    Ok(parse::trim(text).to_owned())
}

pub(crate) async fn transfer_leader(
    State(api): State<Api>,
    caller: Caller,
    Json(TransferLeader { to }): Json<TransferLeader>,
) -> Result<Response, HttpError> {
    change_members(&api, &caller, MemberChange::TransferLeadership(to)).await
}

/// Takes the next step of a change. Clients repeat the request until it is done.
async fn change_members(api: &Api, caller: &Caller, change: MemberChange) -> Result<Response, HttpError> {
    caller.check_unscoped()?;
    Ok(response::ok(api.member().change_members(change).await?))
}

#[derive(Serialize)]
struct Probe {
    status: &'static str,
}

/// Reports that the process runs, and what time it has.
pub(crate) async fn health(State(api): State<Api>) -> Response {
    response::ok(Health { status: "up".to_owned(), time: Some(api.member().wall_clock()) })
}

/// Reports whether the member has caught up with a leader.
pub(crate) async fn ready(State(api): State<Api>) -> Result<Response, HttpError> {
    if api.stopping().is_cancelled() {
        return Err(HttpError::new(ErrorCode::NotReady, "the member is stopping"));
    }
    if let Some(reason) = api.member().waits_for_operator() {
        return Err(HttpError::new(ErrorCode::NotReady, reason));
    }
    if api.member().leadership().leader.is_none() {
        return Err(HttpError::new(ErrorCode::NoLeader, "no leader is known"));
    }
    if !api.member().is_ready() {
        return Err(not_caught_up());
    }
    match tokio::time::timeout(CATCH_UP_MAX, api.member().read_barrier()).await {
        Ok(Ok(())) => Ok(response::ok(Probe { status: "ready" })),
        Ok(Err(e)) => Err(e.into()),
        Err(_) => Err(not_caught_up()),
    }
}

fn not_caught_up() -> HttpError {
    HttpError::new(ErrorCode::NotReady, "the member has not caught up with the leader yet")
}

pub(crate) async fn metrics(State(api): State<Api>) -> Result<Response, HttpError> {
    let text =
        api.metrics().render().map_err(|e| HttpError::new(ErrorCode::Internal, format!("metrics: {e}")))?;
    let mut response = Response::new(text.into());
    response.headers_mut().insert(CONTENT_TYPE, PROMETHEUS);
    Ok(response)
}
