//! The report of a benchmark, as text or JSON.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::Serialize;

use super::usage::Usage;
use super::worker::{Latencies, Totals};

/// The result of one benchmark.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    /// The name of the benchmark.
    pub(crate) bench: &'static str,
    /// The parameters by name. A flag that was given has the value 1.
    pub(crate) setting: BTreeMap<&'static str, u64>,
    /// The duration.
    pub(crate) seconds: f64,
    /// The number of successful operations.
    pub(crate) operations: u64,
    /// Successful operations per second.
    pub(crate) per_second: f64,
    /// The number of failed operations by reason.
    pub(crate) failed: BTreeMap<String, u64>,
    /// The measured step, for people.
    pub(crate) latency_of: &'static str,
    /// The duration of that step.
    pub(crate) latency_ms: Quantiles,
    /// The resources that the members used.
    pub(crate) members: Vec<MemberCost>,
    /// Other results by name.
    pub(crate) also: BTreeMap<&'static str, f64>,
}

/// A distribution in milliseconds.
#[derive(Debug, Serialize)]
pub(crate) struct Quantiles {
    mean: f64,
    p50: f64,
    p90: f64,
    p99: f64,
    p999: f64,
    max: f64,
}

/// The resources that one member used.
#[derive(Debug, Serialize)]
pub(crate) struct MemberCost {
    /// The endpoint or process id.
    member: String,
    /// Syncs to disk per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    syncs_per_second: Option<f64>,
    /// Operations per sync.
    #[serde(skip_serializing_if = "Option::is_none")]
    operations_per_sync: Option<f64>,
    /// The average number of busy processors.
    #[serde(skip_serializing_if = "Option::is_none")]
    cores: Option<f64>,
    /// CPU time per operation in microseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    cpu_us_per_operation: Option<f64>,
}

impl Report {
    /// Creates the report of a run with `per_request` operations in each request.
    pub(crate) fn of_run(bench: &'static str, totals: &Totals, per_request: u64, usage: &Usage) -> Self {
        let Totals { latencies, succeeded, failed, elapsed } = totals;
        Self::new(bench, succeeded * per_request, *elapsed, "request", latencies, usage, failed.clone())
    }

    /// Creates a report from separate results.
    pub(crate) fn new(
        bench: &'static str,
        operations: u64,
        elapsed: Duration,
        latency_of: &'static str,
        latencies: &Latencies,
        usage: &Usage,
        failed: BTreeMap<String, u64>,
    ) -> Self {
        let seconds = elapsed.as_secs_f64();
        let ms = |us: u64| us as f64 / 1_000.0;
        Self {
            bench,
            setting: BTreeMap::new(),
            seconds,
            operations,
            per_second: operations as f64 / seconds,
            failed,
            latency_of,
            latency_ms: Quantiles {
                mean: latencies.mean() / 1_000.0,
                p50: ms(latencies.value_at_quantile(0.5)),
                p90: ms(latencies.value_at_quantile(0.9)),
                p99: ms(latencies.value_at_quantile(0.99)),
                p999: ms(latencies.value_at_quantile(0.999)),
                max: ms(latencies.max()),
            },
            members: costs(usage, operations, seconds),
            also: BTreeMap::new(),
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let setting: Vec<String> =
            self.setting.iter().map(|(name, value)| format!("{name} {value}")).collect();
        writeln!(out, "{}: {}", self.bench, setting.join(", "))?;
        let (operations, seconds) = (self.operations, self.seconds);
        writeln!(out, "  {operations} in {seconds:.2} s = {:.0} per second", self.per_second)?;
        let q = &self.latency_ms;
        writeln!(
            out,
            "  {}: p50 {:.2} ms, p90 {:.2} ms, p99 {:.2} ms, p99.9 {:.2} ms, max {:.2} ms",
            self.latency_of, q.p50, q.p90, q.p99, q.p999, q.max
        )?;
        for (name, value) in &self.also {
            writeln!(out, "  {}: {value:.0}", name.replace('_', " "))?;
        }
        for (reason, count) in &self.failed {
            writeln!(out, "  FAILED {count}: {reason}")?;
        }
        for member in &self.members {
            let parts = [
                member.syncs_per_second.map(|n| format!("{n:.0} syncs per second")),
                member.operations_per_sync.map(|n| format!("{n:.1} operations per sync")),
                member.cores.map(|n| format!("{n:.2} cores")),
                member.cpu_us_per_operation.map(|n| format!("{n:.1} µs of CPU per operation")),
            ];
            let parts: Vec<String> = parts.into_iter().flatten().collect();
            writeln!(out, "  {}: {}", member.member, parts.join(", "))?;
        }
        Ok(())
    }
}

fn costs(usage: &Usage, operations: u64, seconds: f64) -> Vec<MemberCost> {
    let operations = operations as f64;
    let ratio = |of: f64, to: f64| (to > 0.0).then(|| of / to);
    let syncs = usage.syncs.iter().map(|(member, syncs)| MemberCost {
        member: member.clone(),
        syncs_per_second: ratio(*syncs, seconds),
        // The ratio is meaningless if there are almost no syncs.
        operations_per_sync: ratio(operations, *syncs).filter(|_| *syncs >= seconds),
        cores: None,
        cpu_us_per_operation: None,
    });
    let cpu = usage.cpu.iter().map(|(pid, cpu)| MemberCost {
        member: format!("process {pid}"),
        syncs_per_second: None,
        operations_per_sync: None,
        cores: ratio(*cpu, seconds),
        cpu_us_per_operation: ratio(cpu * 1e6, operations),
    });
    syncs.chain(cpu).collect()
}
