//! `rollout/start`

use kenger_cluster::RolloutPlan;
use kenger_cluster::state::{NamespaceRecord, State as Registry};
use kenger_types::api::{RolloutDetails, RolloutRequest};
use kenger_types::inventory::ROLLBACK;
use kenger_types::review::{Change, Terms};
use kenger_types::rollout::{AUTO_ROLLOUT_AUTHOR, Rollout};
use kenger_types::{ErrorCode, Extended};

use super::release::{check_release, last_rollout};
use crate::access::Caller;
use crate::api::Api;
use crate::error::HttpError;
use crate::operations::review::make;
use crate::operations::versions::Versions;
use crate::operations::{At, Authorized, Result, Reviewed, role};

type Started = At<Reviewed<Extended<Rollout, RolloutDetails>>>;

pub(crate) async fn start(
    api: &Api,
    caller: &Authorized<role::Admin>,
    Change { mut request, terms }: Change<RolloutRequest>,
) -> Result<Started> {
    for service in request.services() {
        caller.check(&service.ns)?;
    }
    if request.replace {
        for service in request.services() {
            check_release(api, caller, &service.ns).await?;
        }
    }

    // A new cluster has no schema until then.
    api.member().wait_for_first_revision().await;
    api.prepare_read(false).await?;
    let mut state = api.member().state();
    trim_versions(&state, &mut request);

    if !is_started_automatically(&state, &request) {
        match begin(api, caller, &state, request.clone(), &terms).await {
            Err(error)
                if matches!(error.error().error, ErrorCode::Conflict | ErrorCode::RevisionMismatch) =>
            {
                // The leader may have been faster by a moment.
                api.prepare_read(false).await?;
                state = api.member().state();
                if !is_started_automatically(&state, &request) {
                    return Err(error);
                }
            }
            result => return result,
        }
    }

    // The caller asks for what the leader has begun. Only its own settings are a reason to begin again.
    if let Some(namespace) = state.namespace(&request.ns).filter(|_| has_no_settings(&request)) {
        return Ok(At::new(state.revision(), describe(namespace)?.into()));
    }
    request.replace = true;
    begin(api, caller, &state, request, &terms).await
}

fn trim_versions(state: &Registry, request: &mut RolloutRequest) {
    let others = request.with.iter_mut().map(|service| (&service.ns, &mut service.to, &mut service.from));
    for (ns, to, from) in others.chain([(&request.ns, &mut request.to, &mut request.from)]) {
        for version in from.iter_mut().chain([to]) {
            Versions { state, ns }.trim_version(version);
        }
    }
}

/// Returns whether the request meets active rollouts, and all of them are automatic ones to the requested versions.
fn is_started_automatically(state: &Registry, request: &RolloutRequest) -> bool {
    let services = request.services();
    let mut matches = services
        .iter()
        .filter_map(|service| {
            let active = state.namespace(&service.ns)?.active_rollout()?;
            let is_same = active.to == service.to && service.from.iter().all(|from| *from == active.from);
            Some(is_same && active.by == AUTO_ROLLOUT_AUTHOR)
        })
        .peekable();
    matches.peek().is_some() && matches.all(|is_match| is_match)
}

fn has_no_settings(request: &RolloutRequest) -> bool {
    let mut plain = RolloutRequest::new(request.ns.clone(), request.to.clone());
    plain.from.clone_from(&request.from);
    plain.again = request.again;
    plain == *request
}

async fn begin(
    api: &Api,
    caller: &Caller,
    state: &Registry,
    request: RolloutRequest,
    terms: &Terms,
) -> Result<Started> {
    // Never `NotReady`: the client would try the next member, and an old one only reports an unknown field.
    let conflict = |reason| HttpError::coded(ErrorCode::Conflict, reason);
    let mut plan = RolloutPlan::new(state, request).map_err(conflict)?;
    if caller.has_reason(ROLLBACK) {
        plan.mark_as_rollback();
    }

    let mut gateways = Vec::new();
    let mut callers = Vec::new();
    if plan.needs_gateways() {
        api.member().refresh_gateways().await?;
        gateways = api.member().gateways().await?;
        callers = api.member().callers(&plan.namespaces()).await;
    }

    let command = plan.into_command(&gateways, &callers, caller.name()).map_err(conflict)?;
    let made = make(api, caller, command, terms).await?;
    let rollout = describe(made.namespace()?)?;
    Ok(made.respond(rollout))
}

fn describe(namespace: &NamespaceRecord) -> Result<Extended<Rollout, RolloutDetails>> {
    let mut extension = RolloutDetails::new(namespace.rollout_options.clone(), None);
    extension.rollback = namespace.rollout_is_rollback;
    Ok(Extended { inner: last_rollout(namespace)?, extension })
}
