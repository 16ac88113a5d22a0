//! `/api/upstream/rollout/*`

use axum::extract::{RawQuery, State};
use axum::response::Response;
use kenger_cluster::state::{Command, NamespaceKey, Output, RolloutAction, Schema};
use kenger_types::api::{NamespaceRollouts, RolloutSelect, RolloutStart};
use kenger_types::gateway::GatewayStatus;
use kenger_types::rollout::{Replacement, Rollout};
use kenger_types::{ErrorCode, NamespaceName, Share};

use super::split::check_versions;
use crate::access::Caller;
use crate::api::Api;
use crate::error::HttpError;
use crate::wire::json::Json;
use crate::wire::query::Query;
use crate::wire::response;

/// The old version keeps this share in the last step if a person begins it.
const REST_PERCENT: u16 = 5;

/// Lists the rollouts of each namespace that has any, with the present figures of active ones.
pub(crate) async fn list(
    State(api): State<Api>,
    caller: Caller,
    RawQuery(query): RawQuery,
) -> Result<Response, HttpError> {
    let query = Query::parse(query.as_deref(), &["ns", "consistency"])?;
    let filter = caller.filter(query.namespaces()?)?;
    let stale = query.is_stale()?;
    api.prepare_read(stale).await?;
    let state = api.member().state();
    let shown: Vec<_> =
        state.namespaces().filter(|it| filter.wants(&it.name) && !it.rollouts.is_empty()).cloned().collect();
    let is_active = shown.iter().any(|namespace| namespace.active_rollout().is_some());
    // Without the leader there are no figures.
    let mut figures = if is_active && !stale {
        api.member().rollouts().await.unwrap_or_default()
    } else {
        Default::default()
    };
    let rollouts: Vec<_> = shown
        .iter()
        .map(|namespace| NamespaceRollouts {
            ns: namespace.name.clone(),
            rollouts: namespace.rollouts.iter().rev().map(|rollout| Rollout::clone(rollout)).collect(),
            // The figures of the next step come a second after it has begun.
            now: figures
                .remove(&namespace.name)
                .filter(|now| namespace.active_rollout().is_some_and(|rollout| rollout.step == now.step)),
        })
        .collect();
    Ok(api.mark_stale(stale, response::ok_at(state.revision(), rollouts)))
}

pub(crate) async fn start(
    State(api): State<Api>,
    caller: Caller,
    Json(body): Json<RolloutStart>,
) -> Result<Response, HttpError> {
    let settings = body.settings();
    let RolloutStart { ns, to, from, with, steps, again, replace, if_revision, .. } = body;
    let mut services = vec![Replacement { ns, to, from }];
    services.extend(with);
    for service in &services {
        caller.check(&service.ns)?;
    }
    api.require(Schema::V3).await?;
    if replace {
        for service in &services {
            check_release(&api, &caller, &service.ns).await?;
        }
    }

    api.prepare_read(false).await?;
    for Replacement { ns, from, to } in &services {
        check_versions(&api, ns, |check| check.rollout(from.as_ref(), to))?;
    }

    // A namespace that does not exist has no gateway either.
    let state = api.member().state();
    if !settings.manual && services.iter().all(|service| state.namespace(&service.ns).is_some()) {
        check_gateways(&api, &services).await?;
    }
    let by = caller.name().to_owned();
    propose(&api, Command::StartRollout { services, steps, settings, by, again, replace, if_revision }).await
}

/// Fails if no gateway reports about one of the namespaces, because then nothing can be decided.
async fn check_gateways(api: &Api, services: &[Replacement]) -> Result<(), HttpError> {
    api.member().refresh_gateways().await?;
    let gateways = api.member().gateways().await?;
    let reports = |ns: &NamespaceName| {
        let mut reporting = gateways.iter().filter(|gateway| gateway.status == GatewayStatus::Reporting);
        reporting.any(|gateway| gateway.namespaces.contains_key(ns))
    };
    let Some(ns) = services.iter().map(|service| &service.ns).find(|ns| !reports(ns)) else { return Ok(()) };
    let mut serving = gateways.iter().filter(|gateway| gateway.namespaces.contains_key(ns));
    if let Some((name, rejection)) = serving.find_map(|it| Some((&it.name, it.diagnostics.rejection()?))) {
        return Err(HttpError::new(ErrorCode::Conflict, format!("gateway {name} {rejection}")));
    }
    let message = format!(
        "no gateway reports figures for {ns}, so that nobody would notice a failure; start a gateway for \
         {ns}, see `kengerctl gateway list`, or start a manual rollout (`--manual`)"
    );
    Err(HttpError::new(ErrorCode::Conflict, message))
}

pub(crate) async fn pause(
    api: State<Api>,
    caller: Caller,
    body: Json<RolloutSelect>,
) -> Result<Response, HttpError> {
    steer(api, caller, body, RolloutAction::Pause).await
}

pub(crate) async fn resume(
    api: State<Api>,
    caller: Caller,
    body: Json<RolloutSelect>,
) -> Result<Response, HttpError> {
    steer(api, caller, body, RolloutAction::Run).await
}

pub(crate) async fn promote(
    api: State<Api>,
    caller: Caller,
    body: Json<RolloutSelect>,
) -> Result<Response, HttpError> {
    let rest = Share::percent(REST_PERCENT);
    let action =
        if body.0.full { RolloutAction::AdvanceToLast { rest } } else { RolloutAction::Advance { rest } };
    steer(api, caller, body, action).await
}

pub(crate) async fn abort(
    api: State<Api>,
    caller: Caller,
    body: Json<RolloutSelect>,
) -> Result<Response, HttpError> {
    steer(api, caller, body, RolloutAction::Abort).await
}

async fn steer(
    State(api): State<Api>,
    caller: Caller,
    Json(RolloutSelect { ns, full }): Json<RolloutSelect>,
    action: RolloutAction,
) -> Result<Response, HttpError> {
    caller.check(&ns)?;
    if full && !matches!(action, RolloutAction::AdvanceToLast { .. }) {
        return Err(HttpError::invalid("full", "is only for promote"));
    }
    api.require(Schema::V3).await?;
    check_release(&api, &caller, &ns).await?;
    let reason = match action {
        RolloutAction::Run => String::new(),
        RolloutAction::Pause => format!("paused by {}", caller.name()),
        RolloutAction::Abort => format!("aborted by {}", caller.name()),
        _ => format!("promoted by {}", caller.name()),
    };
    // Without them, the record would keep the figures of an earlier step.
    let figures = api.member().rollouts().await.unwrap_or_default();
    let state = api.member().state();
    let evidence = figures.iter().filter_map(|(name, now)| Some((state.namespace(name)?.id, now.evidence)));
    let (key, evidence) = (NamespaceKey::Name(ns), evidence.collect());
    propose(&api, Command::SteerRollout { key, seen: None, action, reason, evidence }).await
}

/// Fails if the active rollout belongs to a release with a namespace that the caller may not change.
async fn check_release(api: &Api, caller: &Caller, ns: &NamespaceName) -> Result<(), HttpError> {
    api.prepare_read(false).await?;
    let state = api.member().state();
    let active = state.namespace(ns).and_then(|namespace| namespace.active_rollout());
    active.into_iter().flat_map(|rollout| &rollout.with).try_for_each(|other| caller.check(other))
}

/// Returns the rollout after the change.
async fn propose(api: &Api, command: Command) -> Result<Response, HttpError> {
    let committed = api.member().propose(command).await?;
    match &committed.output {
        Output::Namespace(namespace) => Ok(response::ok_at(
            committed.revision,
            namespace.rollouts.last().map(|rollout| Rollout::clone(rollout)),
        )),
        other => Err(HttpError::unexpected(other)),
    }
}
