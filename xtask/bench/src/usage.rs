//! Reads memory and load from `/proc`.

use std::fs;

/// Returns the resident memory of a process, in MB (10⁶ bytes).
pub(super) fn resident_mb(pid: u32) -> Result<f64, String> {
    field_mb(&format!("/proc/{pid}/status"), "VmRSS:")
}

/// Formats the resident memory of several processes.
pub(super) fn resident_of_each(pids: &[u32]) -> Result<String, String> {
    let each = pids.iter().map(|pid| Ok(format!("{:.0}", resident_mb(*pid)?)));
    Ok(format!("{} MB resident", each.collect::<Result<Vec<_>, String>>()?.join(", ")))
}

/// Reads a line such as `VmRSS:   1234 kB`.
fn field_mb(path: &str, field: &str) -> Result<f64, String> {
    let text = fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
    let line = text.lines().find_map(|line| line.strip_prefix(field));
    let kib = line.and_then(|line| line.trim().strip_suffix("kB")?.trim().parse::<f64>().ok());
    Ok(kib.ok_or_else(|| format!("{path} has no {field}"))? * 1.024 / 1_000.0)
}

/// Returns the memory of a process, in MB (10⁶ bytes). Memory that it shares with others counts in part.
pub(super) fn proportional_mb(pid: u32) -> Result<f64, String> {
    field_mb(&format!("/proc/{pid}/smaps_rollup"), "Pss:")
}

/// Returns the load average of the last minute.
pub(super) fn load_average() -> String {
    let text = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split(' ').next().unwrap_or("?").to_owned()
}

/// Returns the number of processors that this process may use.
pub(super) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_uses_memory() {
        assert!(resident_mb(std::process::id()).unwrap() > 1.0);
        assert!(proportional_mb(std::process::id()).unwrap() > 0.1);
    }
}
