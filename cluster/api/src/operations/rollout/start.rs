//! `rollout/start`: checks that the rollout can reach a verdict, and plans its steps.

use std::collections::BTreeMap;

use kenger_cluster::state::{Command, Schema, State as Registry};
use kenger_types::api::{RolloutDetails, RolloutRequest};
use kenger_types::gateway::{Gateway, GatewayStatus, WithDiagnostics};
use kenger_types::policy::Policy;
use kenger_types::rollout::{Replacement, Rollout, Steps};
use kenger_types::rollout_options::RolloutOptions;
use kenger_types::{ErrorCode, Extended, NamespaceName, NodeStatus, Share, rollout_plan, traffic};

use super::release::{change, check_release, last_rollout};
use crate::api::Api;
use crate::error::HttpError;
use crate::operations::split::check_versions;
use crate::operations::{At, Authorized, Result, role};

pub(crate) async fn start(
    api: &Api,
    caller: &Authorized<role::Admin>,
    mut request: RolloutRequest,
) -> Result<At<Extended<Rollout, RolloutDetails>>> {
    caller.check(&request.ns)?;
    for service in &request.with {
        caller.check(&service.ns)?;
    }

    api.prepare_read(false).await?;
    let state = api.member().state();
    request
        .apply_defaults(|ns| {
            state.resource::<Policy>(ns.as_str()).map(|it| it.value.rollout).unwrap_or_default()
        })
        .map_err(|error| HttpError::new(ErrorCode::Conflict, error.to_string()))?;

    let settings = request.settings();
    let options = request.options();
    let RolloutRequest { ns, to, from, with, mut steps, again, replace, if_revision, .. } = request;
    let mut services = vec![Replacement { ns, to, from }];
    services.extend(with);
    if replace {
        for service in &services {
            check_release(api, caller, &service.ns).await?;
        }
    }

    check_members(api, &options).await?;
    for Replacement { ns, from, to } in &services {
        check_versions(api, ns, |check| check.rollout(from.as_ref(), to))?;
    }

    // A missing namespace has no gateway either, and `apply` has the better error for it.
    let needs_gateways = !settings.manual || !options.checks.is_empty();
    if needs_gateways && services.iter().all(|service| state.namespace(&service.ns).is_some()) {
        api.member().refresh_gateways().await?;
        let gateways = api.member().gateways().await?;
        for service in &services {
            check_gateways(&gateways, &service.ns, &options)?;
        }
        // The steps of a manual rollout do not wait for requests, so low traffic is no reason to skip one.
        if !settings.manual {
            steps.get_or_insert_with(|| plan(&state, &gateways, &services));
        }
    }

    let steps = steps.unwrap_or_default();
    let by = caller.name().to_owned();
    let command =
        Command::StartRollout { services, steps, settings, by, again, replace, if_revision, options };
    let (revision, namespace) = change(api, caller, command).await?;

    let extension = RolloutDetails::new(namespace.rollout_options.clone(), None);
    Ok(At::new(revision, Extended { inner: last_rollout(&namespace)?, extension }))
}

/// Fails if a member could not store the options.
async fn check_members(api: &Api, options: &RolloutOptions) -> Result<()> {
    if *options == RolloutOptions::default() || api.member().supports(Schema::V4).await {
        return Ok(());
    }

    // Not `NotReady`: the client would try the next member, and an old one only reports an unknown field.
    let flags = options.flags().join(" ");
    let message =
        format!("a member still runs a release before 0.4; upgrade all members, or start without `{flags}`");
    Err(HttpError::new(ErrorCode::Conflict, message))
}

/// Fails if no gateway can provide the evidence about a namespace.
fn check_gateways(
    gateways: &[WithDiagnostics<Gateway>],
    ns: &NamespaceName,
    options: &RolloutOptions,
) -> Result<()> {
    let serving = || gateways.iter().filter(|gateway| gateway.namespaces.contains_key(ns));
    let reporting = || serving().filter(|gateway| gateway.status == GatewayStatus::Reporting);
    if reporting().any(|gateway| options.checks.is_empty() || !gateway.predates_0_4()) {
        return Ok(());
    }

    let message = match serving().find_map(|it| Some((&it.name, it.diagnostics.rejection()?))) {
        Some((name, rejection)) => format!("gateway {name} {rejection}"),
        None if !options.checks.is_empty() => format!(
            "`--check` needs a gateway of release 0.4 or later, but none reports for {ns}; upgrade or start one, see \
             `kengerctl gateway list`"
        ),
        None => format!(
            "no gateway reports figures for {ns}, so that nobody would notice a failure; start a gateway for \
             {ns}, see `kengerctl gateway list`, or start a manual rollout (`--manual`)"
        ),
    };
    Err(HttpError::new(ErrorCode::Conflict, message))
}

/// Chooses the steps for the service with the fewest requests, and for the one with the smallest canary.
fn plan(state: &Registry, gateways: &[WithDiagnostics<Gateway>], services: &[Replacement]) -> Steps {
    // Unknown traffic is not low traffic: a gateway may not have reported to a new leader yet.
    let mut unmeasured =
        gateways.iter().filter(|it| it.status == GatewayStatus::Reporting && it.version.is_none());
    if unmeasured.any(|gateway| services.iter().any(|service| gateway.namespaces.contains_key(&service.ns))) {
        return Steps::default();
    }

    let rates = services.iter().map(|service| traffic::requests_per_second(gateways, &service.ns));
    let capacity = services.iter().filter_map(|service| capacity(state, service)).min();
    rollout_plan::steps_within(rates.fold(f64::INFINITY, f64::min), capacity.unwrap_or(Share::ALL))
}

/// Returns the share that the online canary nodes can take, or `None` if there are none yet.
fn capacity(state: &Registry, service: &Replacement) -> Option<Share> {
    let namespace = state.namespace(&service.ns)?;
    let mut weights = BTreeMap::<&str, u64>::new();
    for node in state.nodes_of(namespace.id).filter(|node| node.status == NodeStatus::Online) {
        *weights.entry(node.metadata.version().unwrap_or_default()).or_default() +=
            u64::from(node.weight().get());
    }

    let canary = weights.remove(service.to.as_str()).filter(|weight| *weight > 0)?;
    weights.retain(|version, _| match &service.from {
        Some(from) => from.as_str() == *version,
        None => namespace.split.as_ref().is_none_or(|split| split.shares.of(version) > Share::NONE),
    });
    Some(rollout_plan::capacity(canary, weights.into_values().max()?))
}
