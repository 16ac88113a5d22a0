//! Measures the CPU time of one operation, and compares it between two sizes.

use std::time::Duration;

use crate::Plan;
use crate::clock::now;
use crate::load::median;
use crate::saturation::cpu_ns;
use crate::table::Row;

/// An operation is repeated for this time in each round.
const WINDOW: Duration = Duration::from_millis(100);

pub(super) struct Cost {
    pub(super) what: String,
    /// What grows, such as `1000 nodes`.
    pub(super) size: String,
    pub(super) cpu_us: f64,
    /// The name and CPU time of another product.
    pub(super) peer: Option<(&'static str, f64)>,
}

impl Cost {
    pub(super) fn new(what: impl Into<String>, size: impl Into<String>, cpu_us: f64) -> Self {
        Self { what: what.into(), size: size.into(), cpu_us, peer: None }
    }
}

/// Returns the median CPU time that a process needs for an operation. Each call of `operation` gets a new number.
pub(super) fn time_process(
    pid: u32,
    plan: &Plan,
    operation: impl FnMut(usize) -> Result<(), String>,
) -> Result<f64, String> {
    time(|| cpu_us(pid), plan, operation)
}

/// As [`time_process`], with a function that reads the CPU time in microseconds.
pub(super) fn time(
    read_us: impl Fn() -> Result<f64, String>,
    plan: &Plan,
    mut operation: impl FnMut(usize) -> Result<(), String>,
) -> Result<f64, String> {
    // The first call may fill a cache.
    operation(0)?;
    let mut calls = 1;

    let mut rounds = Vec::new();
    for _ in 0..plan.rounds {
        let first = calls;
        let before_us = read_us()?;
        let end = now() + WINDOW;
        while calls == first || now() < end {
            operation(calls)?;
            calls += 1;
        }
        rounds.push((read_us()? - before_us) / (calls - first) as f64);
    }
    Ok(median(rounds))
}

pub(super) fn cpu_us(pid: u32) -> Result<f64, String> {
    cpu_ns(pid).map(|ns| ns as f64 / 1e3).map_err(|error| format!("process {pid}: {error}"))
}

pub(super) fn row(usual: &Cost, large: &Cost) -> Row {
    let growth = |usual_us: f64, large_us: f64| {
        format!("{} → {} (× {:.1})", duration(usual_us), duration(large_us), large_us / usual_us)
    };

    let mut row = Row::new(usual.what.as_str(), growth(usual.cpu_us, large.cpu_us));
    if let Some(((name, usual_us), (_, large_us))) = usual.peer.zip(large.peer) {
        row = row.compared_with(format!("{name} {}", growth(usual_us, large_us)), large_us / large.cpu_us);
    }
    row.conditions(format!("CPU time with {}, and with {}", usual.size, large.size))
}

fn duration(us: f64) -> String {
    match us {
        ..10.0 => format!("{us:.2} µs"),
        ..1e3 => format!("{us:.0} µs"),
        _ => format!("{:.1} ms", us / 1e3),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_the_growth_of_both_products_and_their_ratio_at_the_large_size() {
        let cost =
            |size, ours, theirs| Cost { peer: Some(("etcd", theirs)), ..Cost::new("list", size, ours) };
        let row = row(&cost("10 keys", 50.0, 100.0), &cost("100 keys", 500.0, 1_500.0));

        assert_eq!(row.ours, "50 µs → 500 µs (× 10.0)");
        assert_eq!(row.theirs, "etcd 100 µs → 1.5 ms (× 15.0)");
        assert_eq!(row.ratio, "3.00");
    }
}
