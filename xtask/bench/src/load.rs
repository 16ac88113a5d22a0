//! Runs `kengerctl`, and reads the report of `kengerctl bench`.

use std::process::{Child, Command, Stdio};

use serde_json::Value;

use super::lab::{Lab, TOKEN, end_with_this_process, output};

const BENCH: &[&str] = &["bench", "-q", "-o", "json"];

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
    let output = ctl(lab, endpoints, &[BENCH, words, watched].concat())?;
    BenchReport::parse(&output)
}

/// A running `kengerctl bench`, whose operations may fail.
pub(super) struct RunningLoad(Child);

impl RunningLoad {
    pub(super) fn start(lab: &Lab, endpoints: &[String], words: &[&str]) -> Result<Self, String> {
        let mut command = ctl_command(lab, endpoints, &[BENCH, words].concat());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        end_with_this_process(&mut command);
        command.spawn().map(Self).map_err(|error| format!("kengerctl did not start: {error}"))
    }

    pub(super) fn finish(self) -> Result<BenchReport, String> {
        let output = self.0.wait_with_output().map_err(|error| format!("kengerctl: {error}"))?;
        BenchReport::parse(&output.stdout).map_err(|_| String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

/// Runs `kengerctl` and returns its output.
pub(super) fn ctl(lab: &Lab, endpoints: &[String], words: &[&str]) -> Result<Vec<u8>, String> {
    output(&mut ctl_command(lab, endpoints, words))
}

fn ctl_command(lab: &Lab, endpoints: &[String], words: &[&str]) -> Command {
    let mut command = Command::new(&lab.kenger);
    command.args(["ctl", "--endpoints", &endpoints.join(",")]).args(words).env("KENGER_TOKEN", TOKEN);
    command
}

impl BenchReport {
    fn parse(json: &[u8]) -> Result<Self, String> {
        serde_json::from_slice(json)
            .map(Self)
            .map_err(|error| format!("the report of kengerctl bench: {error}"))
    }

    pub(super) fn failed(&self) -> u64 {
        let reasons = self.0["failed"].as_object().into_iter().flatten();
        reasons.filter_map(|(_, count)| count.as_u64()).sum()
    }

    /// Returns the number of operations, including failed ones.
    pub(super) fn attempted(&self) -> u64 {
        self.0["operations"].as_u64().unwrap_or(0) + self.failed()
    }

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
