//! The reports of gateways, and waiting until they have applied a change.

use std::collections::BTreeMap;
use std::time::Duration;

use kenger_cluster::state::State as Registry;
use kenger_cluster::state::audit::{AuditEvent, Retention};
use kenger_cluster::{CallerKind, Condition, Reader};
use kenger_types::gateway::{
    Delay, Diagnostics, ForgetOutcome, Gateway, GatewayForget, GatewayReport, NamespaceTraffic, Propagation,
    WithDiagnostics,
};
use kenger_types::limits::{REPORT_MAX_BYTES, REPORT_MAX_VERSIONS};
use kenger_types::{ErrorCode, GatewayName, NamespaceName, Revision, Wait};
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::time::Instant;

use super::{Authorized, Result, role};
use crate::access::Caller;
use crate::access::issued::expired_token;
use crate::api::Api;
use crate::error::HttpError;
use crate::problems;

/// The list waits this long for the gateways that have not reported the current revision.
const LIST_WAIT: Duration = Duration::from_millis(300);

pub(crate) struct Report {
    pub(crate) report: GatewayReport,
    pub(crate) diagnostics: Diagnostics,
}

/// Takes the report of a gateway.
pub(crate) async fn report(
    api: &Api,
    caller: &Authorized<role::Gateway>,
    Report { mut report, mut diagnostics }: Report,
) -> Result<()> {
    diagnostics.ineffective_checks.iter().try_for_each(|check| caller.check(&check.ns))?;
    if diagnostics.ineffective_checks.len() > Diagnostics::INEFFECTIVE_CHECKS_MAX {
        let message = format!("must not have more than {} entries", Diagnostics::INEFFECTIVE_CHECKS_MAX);
        return Err(HttpError::invalid("ineffective_checks", message));
    }

    let with_problems = diagnostics.regressions.keys().chain(diagnostics.failing_addresses.keys());
    report.namespaces.keys().chain(with_problems).try_for_each(|name| caller.check(name))?;
    if report.namespaces.is_empty() {
        // That means all, and cannot be more than the token allows.
        report.namespaces =
            caller.own_namespaces().map(|name| (name.clone(), NamespaceTraffic::default())).collect();
    }
    // One more for all further versions together.
    let has_room = |versions: &BTreeMap<_, _>| versions.len() <= REPORT_MAX_VERSIONS + 1;
    if !report.namespaces.values().all(|traffic| has_room(&traffic.versions) && has_room(&traffic.undrawn)) {
        let message = format!(
            "a report must have at most {REPORT_MAX_VERSIONS} versions of a namespace, and one for all others"
        );
        return Err(HttpError::invalid("namespaces", message));
    }

    if let Some((admin, sender)) = diagnostics.admin.as_mut().zip(caller.address())
        && admin.ip().is_unspecified()
    {
        admin.set_ip(sender.ip());
    }

    for ns in std::mem::take(&mut diagnostics.looked_up).iter().filter(|ns| caller.allows(ns)) {
        api.member().note_caller(ns, CallerKind::Lookup);
    }

    let mut report = WithDiagnostics::from(report);
    report.diagnostics = diagnostics;
    let json = serde_json::to_vec(&report).map_err(|error| HttpError::unexpected(&error))?;
    if json.len() > REPORT_MAX_BYTES {
        let message = format!("a report must have at most {REPORT_MAX_BYTES} bytes, not {}", json.len());
        return Err(HttpError::new(ErrorCode::PayloadTooLarge, message));
    }
    let cluster_id = api.cluster_id()?;
    if report.cluster_id != cluster_id {
        note_other_cluster(api, caller, report.inner).await?;
        return Err(HttpError::invalid("cluster_id", format!("this is cluster {cluster_id}")));
    }

    report.diagnostics.scope = caller.own_namespaces().cloned().collect();
    api.member().report_gateway(report).await?;
    Ok(())
}

/// Records a gateway whose report is about another cluster: clients must wait for it until it follows this one or stops.
async fn note_other_cluster(api: &Api, caller: &Caller, report: GatewayReport) -> Result<()> {
    if report.stopped {
        return Ok(api.member().report_gateway(report.into()).await?);
    }

    let is_replaced = api.member().state().replaced_clusters().contains(&report.cluster_id);
    api.member().note_reader(Reader {
        name: report.gateway,
        process: Some(report.process),
        namespaces: report.namespaces.into_keys().collect(),
        scope: caller.own_namespaces().cloned().collect(),
        revision: Revision(0),
        polls: false,
        foreign_cluster: (!is_replaced).then_some(report.cluster_id),
        rejection: None,
        only_if_known: false,
    });
    Ok(())
}

/// Removes a dead gateway, or by force one that members reject.
pub(crate) async fn forget(
    api: &Api,
    caller: &Authorized<role::ClusterAdmin>,
    GatewayForget { gateway, force, .. }: GatewayForget,
) -> Result<ForgetOutcome> {
    if force {
        check_cannot_return(api, &gateway).await?;
    }
    let mut outcome = api.member().forget_gateway(&gateway, force).await?;
    if outcome.forgotten == 0 && outcome.running > 0 {
        let message = format!("gateway {gateway:?} is still running and may forward requests; stop it first");
        return Err(HttpError::new(ErrorCode::Conflict, message));
    }

    if problems::dismiss_gateway(api.member(), &gateway).await? {
        outcome.forgotten = outcome.forgotten.max(1);
    }
    if outcome.forgotten > 0 {
        let kind = if force { "dead or rejected" } else { "dead" };
        let before = Some(format!("{kind} processes: {}", outcome.forgotten));
        let event = AuditEvent { kind: "gateway".to_owned(), name: gateway.into(), before, after: None };
        api.member().record_event(event, Retention::General, caller.actor()).await;
    }
    Ok(outcome)
}

/// Fails if the next request of a rejected gateway would add it again.
async fn check_cannot_return(api: &Api, name: &GatewayName) -> Result<()> {
    api.prepare_read(false).await?;
    let gateways = api.member().gateways().await?;
    let mut causes =
        gateways.iter().filter(|it| it.name == *name).filter_map(|it| it.diagnostics.cut_off.as_ref());
    if causes.any(|cause| expired_token(api.member(), cause).is_some()) {
        let message = format!(
            "gateway {name:?} would return, because its token has only expired; first revoke the token that \
             `kengerctl gateway list` names"
        );
        return Err(HttpError::new(ErrorCode::Conflict, message));
    }
    Ok(())
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct ListQuery {
    /// Asks all gateways for a new report first.
    #[serde(default)]
    pub(crate) refresh: bool,
}

/// Lists the gateways that serve a namespace of the caller.
pub(crate) async fn list(
    api: &Api,
    caller: &Authorized<role::Read>,
    ListQuery { refresh }: ListQuery,
) -> Result<Vec<WithDiagnostics<Gateway>>> {
    if refresh {
        api.member().refresh_gateways().await?;
    }
    // Otherwise the list would show the state of up to ten seconds ago.
    let newest = Condition {
        revision: api.member().state().revision(),
        namespace: None,
        draining: None,
        is_for_routes: false,
    };
    let _ = api.member().gateway_delays(newest, LIST_WAIT).await;
    let mut gateways = api.member().gateways().await?;
    restrict(&mut gateways, &api.member().state(), caller);
    Ok(gateways)
}

/// Removes what the caller may not see: gateways, namespaces and nodes that its token is not valid for.
pub(crate) fn restrict(gateways: &mut Vec<WithDiagnostics<Gateway>>, state: &Registry, caller: &Caller) {
    if !caller.is_scoped() {
        return;
    }
    gateways.retain_mut(|WithDiagnostics { inner: gateway, diagnostics, .. }| {
        diagnostics.ineffective_checks.retain(|check| caller.allows(&check.ns));
        diagnostics.regressions.retain(|name, _| caller.allows(name));
        diagnostics.failing_addresses.retain(|name, _| caller.allows(name));
        diagnostics.scope.retain(|name| caller.allows(name));
        if let Some(rates) = &mut diagnostics.requests_per_minute {
            rates.retain(|name, _| caller.allows(name));
        }
        let serves_all = gateway.namespaces.is_empty();
        gateway.namespaces.retain(|name, _| caller.allows(name));
        gateway.nodes.retain(|node| state.node_by_id(node.id).is_some_and(|node| caller.allows(&node.ns)));
        diagnostics.coded_problems.retain(|id, _| gateway.nodes.iter().any(|node| node.id == *id));
        diagnostics
            .streaming_nodes
            .retain(|id| state.node_by_id(*id).is_some_and(|node| caller.allows(&node.ns)));
        serves_all || !gateway.namespaces.is_empty()
    });
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct WaitQuery {
    /// Default: the current revision.
    pub(crate) revision: Option<Revision>,
    /// Only the gateways of this namespace.
    pub(crate) ns: Option<NamespaceName>,
    /// For a change of routes: only the gateways whose token is valid for `ns`, or without it for all namespaces.
    #[serde(default)]
    pub(crate) routes: bool,
    /// Default: responds immediately.
    pub(crate) wait: Option<Wait>,
}

/// Waits until all gateways route by a revision, by default the current one.
pub(crate) async fn wait(
    api: &Api,
    caller: &Authorized<role::Read>,
    WaitQuery { revision, ns: namespace, routes, wait }: WaitQuery,
) -> Result<Propagation> {
    match &namespace {
        Some(name) if !routes => caller.check_read(name)?,
        _ => caller.check_unscoped()?,
    }
    api.prepare_read(false).await?;
    let newest = api.member().state().revision();
    let revision = revision.unwrap_or(newest);
    if revision > newest {
        let message = format!("{revision} does not exist yet; the registry is at {newest}");
        return Err(HttpError::invalid("revision", message));
    }

    let condition =
        || Condition { revision, namespace: namespace.clone(), draining: None, is_for_routes: routes };
    let (gateways, waiting_for) = until_met(api, condition, wait).await;
    Ok(Propagation::new(revision, gateways, waiting_for))
}

/// Waits until all gateways meet the condition. Returns how many do, and the others.
pub(super) async fn until_met(
    api: &Api,
    condition: impl Fn() -> Condition,
    wait: Option<Wait>,
) -> (u64, Vec<Delay>) {
    let deadline = Instant::now() + wait.map(Wait::get).unwrap_or_default();
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        let (done, delays) = match api.member().gateway_delays(condition(), left).await {
            Ok(answer) => answer,
            // The change was made. So the caller learns that it must wait longer, and not that nothing was done.
            Err(error) => {
                let gateway = GatewayName::lossy("all gateways");
                (0, vec![Delay { gateway, reason: error.to_string() }])
            }
        };
        if delays.is_empty() || Instant::now() >= deadline || api.stopping.is_cancelled() {
            return (done, delays);
        }
    }
}
