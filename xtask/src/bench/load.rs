//! Runs `kengerctl`, and reads the report of `kengerctl bench`.

use std::process::Command;

use serde_json::Value;

use super::lab::{Lab, output};
use super::members::TOKEN;

/// The report of one run.
#[derive(Debug, Clone)]
pub(super) struct BenchReport(Value);

/// Runs `kengerctl bench` with these arguments. Fails if an operation of the load failed. The report includes
/// the processor time of the processes `pids`.
pub(super) fn bench(
    lab: &Lab,
    endpoints: &[String],
    pids: &[u32],
    words: &[&str],
) -> Result<BenchReport, String> {
    let pids = pids.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
    let watched: &[&str] = if pids.is_empty() { &[] } else { &["--pids", &pids] };
    let output = ctl(lab, endpoints, &[&["bench", "-q", "-o", "json"], words, watched].concat())?;
    serde_json::from_slice(&output)
        .map(BenchReport)
        .map_err(|error| format!("kengerctl bench {}: {error}", words.join(" ")))
}

/// Runs `kengerctl` and returns its output.
pub(super) fn ctl(lab: &Lab, endpoints: &[String], words: &[&str]) -> Result<Vec<u8>, String> {
    let mut command = Command::new(&lab.kenger);
    command.arg("ctl").args(words).args(["--endpoints", &endpoints.join(",")]).env("KENGER_TOKEN", TOKEN);
    output(&mut command)
}

impl BenchReport {
    /// Returns operations per second.
    pub(super) fn per_second(&self) -> f64 {
        self.0["per_second"].as_f64().unwrap_or(f64::NAN)
    }

    pub(super) fn latency_ms(&self, quantile: &str) -> f64 {
        self.0["latency_ms"][quantile].as_f64().unwrap_or(f64::NAN)
    }

    /// Returns another number of the report.
    pub(super) fn also(&self, name: &str) -> f64 {
        self.0["also"][name].as_f64().unwrap_or(f64::NAN)
    }

    /// Returns a number of each member, without members that do not report it.
    fn of_members(&self, key: &str) -> Vec<f64> {
        let members = self.0["members"].as_array().map_or(&[][..], Vec::as_slice);
        members.iter().filter_map(|member| member[key].as_f64()).collect()
    }

    /// Returns syncs per second, of the member with the most.
    pub(super) fn syncs_per_second(&self) -> f64 {
        self.of_members("syncs_per_second").into_iter().fold(f64::NAN, f64::max)
    }

    /// Returns how many processors each member kept busy.
    pub(super) fn cores(&self) -> Vec<f64> {
        self.of_members("cores")
    }

    /// Returns the processor time of all members for one operation, in microseconds.
    pub(super) fn cpu_us(&self) -> f64 {
        self.of_members("cpu_us_per_operation").into_iter().sum()
    }
}

/// Returns the median. For an even count, this is the smaller of the two numbers in the middle.
pub(super) fn median(numbers: impl IntoIterator<Item = f64>) -> f64 {
    quantile(numbers, 0.5)
}

/// Returns a percentile by nearest rank.
pub(super) fn quantile(numbers: impl IntoIterator<Item = f64>, quantile: f64) -> f64 {
    let mut numbers: Vec<f64> = numbers.into_iter().collect();
    numbers.sort_by(f64::total_cmp);
    let rank = (quantile * numbers.len() as f64).ceil() as usize;
    numbers.get(rank.max(1) - 1).copied().unwrap_or(f64::NAN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_numbers_that_were_measured() {
        let numbers = || (1..=20).map(f64::from);
        assert_eq!((median(numbers()), quantile(numbers(), 0.99)), (10.0, 20.0));
        assert_eq!(median([3.0, 1.0, 2.0]), 2.0);
        assert!(median([]).is_nan());
    }
}
