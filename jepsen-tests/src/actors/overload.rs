//! Notes when the test machine is so overloaded that no member on it is healthy.

use std::time::Duration;

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::recorder::Recorder;
use crate::history::{Micros, Record};

const INTERVAL: Duration = Duration::from_secs(1);
/// The machine is overloaded while the thread of the clients waits for a CPU for more than this share of the time,
const WAITING_PERCENT_MAX: u64 = 40;
/// and this many times longer than it runs. A machine that is merely busy must not excuse the cluster.
const SLOWDOWN_MAX: u64 = 20;

/// Monitors the calling thread until `stop` is cancelled. Notes nothing if the kernel has no scheduler statistics.
pub async fn monitor_overload(recorder: Recorder, stop: CancellationToken) {
    while let Some(before) = ThreadTimes::read() {
        let from = recorder.now();
        let slept = stop.run_until_cancelled(sleep(INTERVAL)).await;
        let Some(after) = slept.and_then(|()| ThreadTimes::read()) else { return };

        let until = recorder.now();
        let waited = after.waiting - before.waiting;
        let ran = after.running - before.running;
        if 100 * waited > WAITING_PERCENT_MAX * (until - from) && waited > SLOWDOWN_MAX * ran {
            recorder.note(Record::Overload(from..until));
        }
    }
}

/// The time that a thread has spent on a CPU, and waiting for one.
struct ThreadTimes {
    running: Micros,
    waiting: Micros,
}

impl ThreadTimes {
    fn read() -> Option<Self> {
        let statistics = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
        let mut nanos = statistics.split(' ').map_while(|field| field.parse::<u64>().ok());
        Some(Self { running: nanos.next()? / 1_000, waiting: nanos.next()? / 1_000 })
    }
}
