//! The command `gateway`, and the option `--wait`.

use std::collections::BTreeSet;
use std::time::Duration;

use kenger_sdk::Client;
use kenger_types::gateway::{
    Delay, Gateway, GatewayForget, GatewayStatus, Ingress, Propagation, WithDiagnostics,
};
use kenger_types::policy::Policy;
use kenger_types::resource::Kind;
use kenger_types::route::{GroupName, Route, RouteKey};
use kenger_types::{GatewayName, NamespaceName, Wait};

use crate::args::{GatewayCommand, WaitOption};
use crate::error::CommandError;
use crate::output::{Output, Table, abbreviated, age, count};

/// Maximum time for the request that only decides about a hint.
const HINT_TIMEOUT: Duration = Duration::from_secs(1);

/// `gateway list` names this many namespaces of a gateway, and all with `-o wide`.
const NAMESPACES_SHOWN_MAX: usize = 8;

pub(super) async fn run(
    client: &Client,
    command: GatewayCommand,
    output: Output,
) -> Result<(), CommandError> {
    match command {
        GatewayCommand::List => list(client, output).await,
        GatewayCommand::Forget { name, force } => forget(client, name, force, output).await,
    }
}

async fn forget(client: &Client, name: GatewayName, force: bool, output: Output) -> Result<(), CommandError> {
    let mut request = GatewayForget::new(name.clone());
    request.force = force;
    let outcome = client.forget_gateway(&request).await?;
    if outcome.forgotten == 0 {
        return Err(CommandError::NotFound(format!(
            "the registry knows no gateway {name:?}; `kengerctl gateway list` lists all"
        )));
    }

    output.done(&outcome, || match outcome.running {
        0 => format!("gateway {name:?} forgotten"),
        running => format!("some processes of gateway {name:?} forgotten; {running} still running"),
    })
}

async fn list(client: &Client, output: Output) -> Result<(), CommandError> {
    let gateways = client.gateways().await?;
    let if_empty = "the registry knows no gateways; they report within ten seconds after their start";
    output.list(&gateways, if_empty, || text(&gateways, output.is_wide()))?;

    for gateway in &gateways {
        if let Some(rejection) = gateway.diagnostics.rejection() {
            output.remark(&format!("{} {rejection}", gateway.name));
        }
    }
    remark_omissions(&gateways, output);
    let checks: BTreeSet<_> =
        gateways.iter().flat_map(|gateway| &gateway.diagnostics.ineffective_checks).collect();
    for check in checks {
        output.remark(&format!("namespace {:?}: {check}", check.ns));
    }
    Ok(())
}

pub(super) fn remark_omissions(gateways: &[WithDiagnostics<Gateway>], output: Output) {
    for omission in gateways.iter().filter_map(|gateway| gateway.diagnostics.omission(&gateway.name)) {
        output.remark(&format!("warning: {omission}"));
    }
}

fn text(gateways: &[WithDiagnostics<Gateway>], is_wide: bool) -> String {
    let titles = [
        "GATEWAY",
        "STATUS",
        ">REVISION",
        ">LAG",
        ">REQUESTS/S",
        "NAMESPACES",
        ">HEARD",
        ">UPTIME",
        "VERSION",
    ];
    let shown_max = if is_wide { usize::MAX } else { NAMESPACES_SHOWN_MAX };
    let mut table = Table::new(&titles);
    for gateway in gateways {
        let names: Vec<&str> = gateway.namespaces.keys().map(AsRef::as_ref).collect();
        let rate = gateway.requests_per_second.map_or_else(String::new, |rate| format!("{rate:.1}"));
        // Revision 0: the gateway has applied nothing of this cluster's history.
        let if_known = |number: u64| if gateway.revision.0 == 0 { String::new() } else { number.to_string() };
        table.row(vec![
            gateway.name.to_string(),
            status(gateway).to_owned(),
            if_known(gateway.revision.0),
            if_known(gateway.lag),
            rate,
            if names.is_empty() { "all".to_owned() } else { abbreviated(&names, shown_max) },
            age(gateway.heard_ms_ago / 1_000),
            gateway.uptime_seconds.map_or_else(String::new, age),
            gateway.version.clone().unwrap_or_default(),
        ]);
    }
    table.render()
}

fn status(gateway: &WithDiagnostics<Gateway>) -> &'static str {
    match gateway.status {
        _ if gateway.diagnostics.cut_off.is_some() => "cut off",
        _ if gateway.diagnostics.foreign_cluster.is_some() => "rejects this cluster",
        GatewayStatus::Reporting => "reporting",
        GatewayStatus::Silent => "silent",
        GatewayStatus::Unable => "unable to report",
    }
}

/// Waits until every gateway of a namespace routes by the present state of the registry, if the option is set.
pub(super) async fn confirm(
    client: &Client,
    option: WaitOption,
    ns: &NamespaceName,
    output: Output,
) -> Result<(), CommandError> {
    if !option.wait {
        return Ok(());
    }
    let propagation = client.wait_for_gateways(None, Some(ns), Wait::at_most(client.timeout())).await?;
    check_complete(client, &propagation).await?;

    match propagation.gateways {
        0 => output.remark(&format!("no gateway serves the namespace {ns:?}")),
        gateways => output.remark(&format!("in effect on {}", count(gateways, "gateway"))),
    }
    Ok(())
}

/// As [`confirm`], for the routes of these groups. `targets` are their namespaces before and after the change.
pub(super) async fn confirm_routes(
    client: &Client,
    option: WaitOption,
    groups: &BTreeSet<GroupName>,
    targets: &BTreeSet<NamespaceName>,
    output: Output,
) -> Result<(), CommandError> {
    if !option.wait || groups.is_empty() {
        return Ok(());
    }
    let propagation = wait_for_routes(client, targets).await?;
    check_complete(client, &propagation).await?;

    let mut gateways = client.gateways().await?;
    gateways.retain(|gateway| gateway.revision >= propagation.revision);
    for group in groups {
        let flag = if group.is_default() { String::new() } else { format!(" --group {group}") };
        output.remark(&match serving(&gateways, group).count() {
            0 => format!("no gateway serves the group {group:?}; start one with `kenger gateway --http :80 --https :443{flag}`"),
            number => format!("in effect on {} of the group {group:?}", count(number as u64, "gateway")),
        });
    }
    Ok(())
}

/// Returns the listeners of the live gateways that serve the routes of a group.
pub(super) fn serving<'a>(
    gateways: &'a [WithDiagnostics<Gateway>],
    group: &GroupName,
) -> impl Iterator<Item = &'a Ingress> {
    let live = gateways.iter().filter(|gateway| gateway.status == GatewayStatus::Reporting);
    live.filter_map(|gateway| gateway.diagnostics.ingress.as_ref())
        .filter(move |ingress| ingress.group == *group)
}

/// Waits for the gateways whose token is valid for all namespaces, or for one of `targets`. Others cannot delay the change.
pub(super) async fn wait_for_routes(
    client: &Client,
    targets: &BTreeSet<NamespaceName>,
) -> Result<Propagation, CommandError> {
    let limit = Wait::at_most(client.timeout());
    let mut propagation = client.wait_for_routes(None, None, limit).await?;
    for ns in targets {
        if propagation.complete {
            propagation = client.wait_for_routes(Some(propagation.revision), Some(ns), limit).await?;
        }
    }
    Ok(propagation)
}

async fn check_complete(client: &Client, propagation: &Propagation) -> Result<(), CommandError> {
    if propagation.complete {
        return Ok(());
    }
    let limit = Wait::at_most(client.timeout());
    let what = format!("the change was made, but after {:.0?} it is not in effect on", limit.get());
    Err(unconfirmed(client, &what, &propagation.waiting_for).await)
}

/// What `--wait` waits for after a change of several objects.
#[derive(Default)]
pub(super) struct Affected {
    pub(super) namespaces: BTreeSet<NamespaceName>,
    groups: BTreeSet<GroupName>,
    route_targets: BTreeSet<NamespaceName>,
}

impl Affected {
    /// `targets` are the namespaces that the resource refers to, before and after the change.
    pub(super) fn add_resource(
        &mut self,
        kind: &str,
        name: &str,
        targets: impl Iterator<Item = NamespaceName>,
    ) {
        match kind {
            Route::NAME => {
                self.groups.extend(name.parse().map(|key: RouteKey| key.group));
                self.route_targets.extend(targets);
            }
            Policy::NAME => self.namespaces.extend(name.parse::<NamespaceName>()),
            _ => {}
        }
    }

    pub(super) async fn confirm(
        &self,
        client: &Client,
        option: WaitOption,
        output: Output,
    ) -> Result<(), CommandError> {
        for ns in &self.namespaces {
            confirm(client, option, ns, output).await?;
        }
        confirm_routes(client, option, &self.groups, &self.route_targets, output).await
    }
}

/// Fails if a gateway of one of these namespaces is cut off or rejects this cluster, and therefore ignores their rollout.
pub(super) async fn check_rollout_is_followed(
    client: &Client,
    namespaces: &[&NamespaceName],
) -> Result<(), CommandError> {
    let mut gateways = client.gateways().await?;
    gateways.retain(|gateway| {
        gateway.namespaces.is_empty() || namespaces.iter().any(|ns| gateway.namespaces.contains_key(*ns))
    });

    let rejecting: Vec<_> = gateways
        .iter()
        .filter_map(|it| Some(Delay { gateway: it.name.clone(), reason: it.diagnostics.rejection()? }))
        .collect();
    if rejecting.is_empty() {
        Ok(())
    } else {
        Err(unconfirmed(client, "the rollout has no effect on", &rejecting).await)
    }
}

/// Returns the error that names the gateways.
pub(super) async fn unconfirmed(client: &Client, what: &str, gateways: &[Delay]) -> CommandError {
    let mut lines = vec![what.to_owned()];
    lines.extend(gateways.iter().map(|Delay { gateway, reason }| format!("{gateway}: {reason}")));

    // The registry names a remedy for a silent gateway, but not for one that died only seconds ago.
    let listed = tokio::time::timeout(HINT_TIMEOUT, client.gateways()).await;
    let listed = listed.ok().and_then(Result::ok).unwrap_or_default();
    let is_silent = |delay: &Delay| {
        listed.iter().any(|it| it.name == delay.gateway && it.status == GatewayStatus::Silent)
    };
    if !gateways.iter().all(is_silent) {
        lines.push("if a gateway is dead, remove it with `kengerctl gateway forget NAME`".to_owned());
    }
    CommandError::Unconfirmed(lines.join("\n  "))
}

#[cfg(test)]
mod tests {
    use serde_json::{Map, json};

    use super::*;

    #[test]
    fn only_the_wide_list_names_all_of_many_namespaces() {
        let gateway = |count: usize| {
            let namespaces: Map<_, _> =
                (0..count).map(|number| (format!("ns-{number:03}"), json!({"versions": {}}))).collect();
            let fields = json!({
                "name": "edge", "status": "reporting", "revision": 1, "lag": 0, "heard_ms_ago": 0, "namespaces": namespaces,
            });
            [serde_json::from_value(fields).unwrap()]
        };

        assert!(text(&gateway(1_000), false).contains(",ns-007,+992 "));
        assert!(text(&gateway(1_000), true).contains(",ns-999 "));
        assert!(text(&gateway(8), false).contains(",ns-007 "));
    }
}
