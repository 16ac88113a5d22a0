//! Measures how much write and heartbeat throughput TLS costs.
//!
//! Members of this build always encrypt between each other. Only a comparison with a build from before TLS
//! includes that cost, along with every other change since.

use std::path::Path;

use crate::Plan;
use crate::lab::Lab;
use crate::load::{BenchReport, bench, median, quantile};
use crate::members::Members;
use crate::table::Row;

/// Runs are short, so that those of one round share the machine's other load.
const RUN_TIME: &str = "2s";

struct Load {
    name: &'static str,
    arguments: &'static [&'static str],
    /// The goal for throughput with TLS, relative to plaintext.
    ratio_min: f64,
}

const LOADS: [Load; 2] = [
    Load { name: "writes", arguments: &["register", "--clients", "64"], ratio_min: 0.9 },
    Load { name: "heartbeats", arguments: &["heartbeat", "--connections", "64"], ratio_min: 0.8 },
];

pub(crate) fn run(lab: &Lab, plan: &Plan) -> Result<Vec<Row>, String> {
    // Each variant has a new cluster, so that all have the same history. Only the first has TLS clients.
    let mut variants: Vec<(&str, &Path)> = vec![("TLS", &lab.kenger), ("plaintext clients", &lab.kenger)];
    variants.extend(plan.other.as_deref().map(|other| ("other build", other)));
    let labs =
        variants.iter().map(|(name, kenger)| lab.nested(name, kenger)).collect::<Result<Vec<_>, _>>()?;
    let clusters = labs.iter().map(Members::start).collect::<Result<Vec<_>, _>>()?;
    let pin_file = labs[0].path("member-1/pin").display().to_string();

    let mut rows = Vec::new();
    for load in &LOADS {
        let mut runs = vec![Vec::new(); clusters.len()];
        for round in 0..plan.tls_rounds {
            for index in (0..clusters.len()).map(|turn| (round + turn) % clusters.len()) {
                let trust: &[&str] = if index == 0 { &["--pin-file", &pin_file] } else { &[] };
                let arguments = [load.arguments, &["--duration", RUN_TIME], trust].concat();
                runs[index].push(bench(
                    lab,
                    &clusters[index].endpoints(),
                    &clusters[index].pids(),
                    &arguments,
                )?);
            }
        }

        let baselines = variants.iter().zip(&runs).skip(1);
        rows.extend(baselines.map(|((name, _), baseline)| compare(load, &runs[0], name, baseline)));
    }

    if plan.other.is_none() {
        rows.push(Row::skipped("TLS between members", "needs `--other` with a build of release 0.3"));
    }
    Ok(rows)
}

fn compare(load: &Load, tls: &[BenchReport], name: &str, baseline: &[BenchReport]) -> Row {
    let rate = |runs: &[BenchReport]| median(runs.iter().map(BenchReport::per_second));
    let cpu_us = |runs: &[BenchReport]| median(runs.iter().map(BenchReport::cpu_us));
    let ratios = || tls.iter().zip(baseline).map(|(tls, baseline)| tls.per_second() / baseline.per_second());

    Row::new(format!("{} over TLS", load.name), format!("{:.0}/s", rate(tls)))
        .compared_with(format!("{name} {:.0}/s", rate(baseline)), median(ratios()))
        .cpu(format!("{:.0} µs for each, all members; {name} {:.0} µs", cpu_us(tls), cpu_us(baseline)))
        .conditions(format!(
            "goal {:.2}; 64 connections; median ratio of {} interleaved rounds of {RUN_TIME}, quartiles {:.2} and {:.2}",
            load.ratio_min,
            tls.len(),
            quantile(ratios(), 0.25),
            quantile(ratios(), 0.75),
        ))
}
