//! The command `top`: requests by version, as the gateways report them.

use std::collections::BTreeMap;

use kenger_sdk::Client;
use kenger_types::NamespaceName;
use kenger_types::gateway::GatewayStatus;
use kenger_types::name::version_label;
use kenger_types::traffic::{LastReports, VersionRate, is_unmeasured};
use serde::Serialize;
use tokio::time::Instant;

use super::find_namespace;
use super::gateway::remark_omissions;
use crate::args::TopArgs;
use crate::error::CommandError;
use crate::output::{Output, Table, count};

pub(super) async fn run(client: &Client, args: TopArgs, output: Output) -> Result<(), CommandError> {
    let namespaces = args.ns.concat();
    for ns in &namespaces {
        find_namespace(client, ns, false).await?;
    }
    let started = Instant::now();
    let mut last = LastReports::default();
    let gateways = client.refreshed_gateways().await?;
    last.update(&gateways, started.elapsed());
    let mut ticks = tokio::time::interval_at(started + args.interval, args.interval);
    for _ in 0..args.count.unwrap_or(u64::MAX) {
        ticks.tick().await;
        let gateways = client.refreshed_gateways().await?;
        let rates = last.update(&gateways, started.elapsed());
        let unknown: Vec<_> = namespaces.iter().filter(|ns| is_unmeasured(&gateways, &rates, ns)).collect();
        let shown = rates.into_iter().filter(|(ns, _)| namespaces.is_empty() || namespaces.contains(ns));
        let shown: Vec<_> = shown.flat_map(|(ns, versions)| rows(ns, versions)).collect();
        let reporting = gateways.iter().filter(|gateway| gateway.status == GatewayStatus::Reporting).count();
        let source = format!("from {}; direct calls are not measured", count(reporting as u64, "gateway"));
        output.screen(&shown, || text(&shown, &unknown) + &source)?;
        remark_omissions(&gateways, output);
    }
    Ok(())
}

/// The requests to the nodes of one version in the last interval.
#[derive(Debug, PartialEq, Serialize)]
struct Row {
    ns: NamespaceName,
    version: String,
    requests_per_second: f64,
    /// Percentages of all requests: without a response or with a status of 500 or more; with a status of 400 to 499.
    failed_percent: f64,
    refused_percent: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    p50_ms: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    p99_ms: Option<f64>,
}

fn rows(ns: NamespaceName, versions: BTreeMap<String, VersionRate>) -> impl Iterator<Item = Row> {
    versions.into_iter().map(move |(version, rate)| Row {
        ns: ns.clone(),
        version,
        requests_per_second: (rate.per_second * 10.0).round() / 10.0,
        failed_percent: rate.failed_percent(),
        refused_percent: rate.refused_percent(),
        p50_ms: rate.quantile_ms(0.5),
        p99_ms: rate.quantile_ms(0.99),
    })
}

/// `unknown`: the requested namespaces whose traffic no gateway measures.
fn text(versions: &[Row], unknown: &[&NamespaceName]) -> String {
    let titles = ["NAMESPACE", "VERSION", ">REQUESTS/S", ">SHARE", ">FAILED", ">REFUSED", ">P50", ">P99"];
    let mut table = Table::new(&titles);
    let mut totals = BTreeMap::<_, f64>::new();
    for row in versions {
        *totals.entry(&row.ns).or_default() += row.requests_per_second;
    }

    for row in versions {
        let all = totals[&row.ns];
        let share =
            if all > 0.0 { format!("{:.1}%", row.requests_per_second * 100.0 / all) } else { String::new() };
        let ms = |time: Option<f64>| time.map_or_else(String::new, |ms| format!("{ms:.1}ms"));
        let part = |percent: f64| {
            if row.requests_per_second > 0.0 { format!("{percent:.2}%") } else { String::new() }
        };
        table.row([
            row.ns.to_string(),
            version_label(&row.version).to_owned(),
            format!("{:.1}", row.requests_per_second),
            share,
            part(row.failed_percent),
            part(row.refused_percent),
            ms(row.p50_ms),
            ms(row.p99_ms),
        ]);
    }
    for ns in unknown {
        table.row([ns.as_str(), "", "unknown", "", "", "", "", ""].map(str::to_owned));
    }
    table.render()
}
