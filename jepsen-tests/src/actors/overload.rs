//! Notes when the test machine is so overloaded that no member on it is healthy.

use std::time::Duration;

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::recorder::Recorder;
use crate::history::{Micros, Record};

const INTERVAL: Duration = Duration::from_secs(1);
/// The machine is overloaded while the thread of the clients waits for a CPU for more than this share of the time.
const WAITING_PERCENT_MAX: u64 = 75;

/// Monitors the calling thread until `stop` is cancelled. Notes nothing if the kernel has no scheduler statistics.
pub async fn monitor_overload(recorder: Recorder, stop: CancellationToken) {
    while let Some(waited_before) = time_waited_for_cpu() {
        let from = recorder.now();
        if stop.run_until_cancelled(sleep(INTERVAL)).await.is_none() {
            return;
        }

        let until = recorder.now();
        let waited = time_waited_for_cpu().map_or(0, |total| total - waited_before);
        if 100 * waited > WAITING_PERCENT_MAX * (until - from) {
            recorder.note(Record::Overload(from..until));
        }
    }
}

fn time_waited_for_cpu() -> Option<Micros> {
    let statistics = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    let nanos: u64 = statistics.split(' ').nth(1)?.parse().ok()?;
    Some(nanos / 1_000)
}
