//! The `process_*` metrics of members and gateways, with the names and units of Prometheus's client libraries.

use std::sync::LazyLock;
use std::time::Duration;

use procfs::ProcResult;
use procfs::process::{LimitValue, Process};
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Before Linux 6.2, counting open files means listing them. A sample is reused for this many times the duration of its
/// collection, so that frequent scrapes of a process with many connections cost at most 1% of a core.
const REUSE_FACTOR: u32 = 100;
const REUSE_MAX: Duration = Duration::from_secs(15);

static CACHE: Cache = Cache::new();

/// Read once, because the kernel's value follows steps of the wall clock, which would look like restarts. `None` under
/// systemd's `ProcSubset=pid`.
static BOOT_TIME_SECONDS: LazyLock<Option<u64>> = LazyLock::new(|| procfs::boot_time_secs().ok());

/// Returns the metrics in the text format of Prometheus, or nothing if `/proc` cannot be read. Does not block the runtime.
pub async fn metrics() -> String {
    CACHE
        .get(|| {
            collect().unwrap_or_else(|error| {
                tracing::warn!(target: "kenger::throttled", %error, "cannot read the process metrics");
                String::new()
            })
        })
        .await
}

fn collect() -> ProcResult<String> {
    let process = Process::myself()?;
    let stat = process.stat()?;
    let open_fds = process.fd_count()?;
    let max_fds = match process.limits()?.max_open_files.soft_limit {
        LimitValue::Value(limit) => Some(limit as f64),
        LimitValue::Unlimited => None,
    };

    let seconds = |ticks: u64| ticks as f64 / procfs::ticks_per_second() as f64;
    let start_time = BOOT_TIME_SECONDS.map(|boot_time| boot_time as f64 + seconds(stat.starttime));
    let resident_bytes = stat.rss * procfs::page_size();
    let metrics = [
        ("cpu_seconds_total", "counter", "User and system CPU time", Some(seconds(stat.utime + stat.stime))),
        ("resident_memory_bytes", "gauge", "Resident memory size", Some(resident_bytes as f64)),
        ("virtual_memory_bytes", "gauge", "Virtual memory size", Some(stat.vsize as f64)),
        ("open_fds", "gauge", "Open file descriptors", Some(open_fds as f64)),
        ("max_fds", "gauge", "Maximum number of open file descriptors", max_fds),
        ("start_time_seconds", "gauge", "Start of the process, as Unix time", start_time),
        ("threads", "gauge", "Operating system threads", Some(stat.num_threads as f64)),
    ];

    let lines = metrics.into_iter().filter_map(|(name, kind, help, value)| {
        let name = format!("process_{name}");
        Some(format!("# HELP {name} {help}.\n# TYPE {name} {kind}\n{name} {}\n", value?))
    });
    Ok(lines.collect())
}

struct Sample {
    text: String,
    expires_at: Instant,
}

struct Cache(Mutex<Option<Sample>>);

impl Cache {
    const fn new() -> Self {
        Self(Mutex::const_new(None))
    }

    /// Returns the last sample, or calls `collect` on a blocking thread.
    async fn get(&'static self, collect: impl FnOnce() -> String + Send + 'static) -> String {
        let mut last = self.0.lock().await;
        if let Some(sample) = last.as_ref().filter(|sample| Instant::now() < sample.expires_at) {
            return sample.text.clone();
        }

        // The thread holds the lock, so that a client that disconnects cannot start a second collection.
        let collecting = tokio::task::spawn_blocking(move || {
            let started = Instant::now();
            let text = collect();
            let expires_at = Instant::now() + (started.elapsed() * REUSE_FACTOR).min(REUSE_MAX);
            *last = Some(Sample { text: text.clone(), expires_at });
            text
        });
        collecting.await.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::sync::mpsc;

    use super::*;

    fn value(name: &str) -> f64 {
        let text = collect().unwrap();
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.unwrap_or_else(|| panic!("no {name} in:\n{text}")).parse().unwrap()
    }

    #[test]
    fn the_values_follow_the_process() {
        const MIB: f64 = 1_048_576.0;
        let files_before = value("process_open_fds");
        let memory_before = value("process_resident_memory_bytes");

        let _files: Vec<_> = (0..200).map(|_| File::open("/dev/null").unwrap()).collect();
        let _memory = std::hint::black_box(vec![1_u8; 64 << 20]);

        // The other test opens a few files, too.
        let files = value("process_open_fds");
        let memory = value("process_resident_memory_bytes");
        assert!((180.0..220.0).contains(&(files - files_before)), "{files_before}, then {files}");
        assert!((48.0..80.0).contains(&((memory - memory_before) / MIB)), "{memory_before}, then {memory}");
        assert!(value("process_max_fds") >= files);
        assert!(value("process_virtual_memory_bytes") >= memory);
    }

    #[tokio::test(start_paused = true)]
    async fn an_expensive_sample_is_collected_once_although_its_scrape_is_cancelled() {
        static CACHE: Cache = Cache::new();
        let (started, has_started) = tokio::sync::oneshot::channel();
        let (finish, may_finish) = mpsc::channel();
        let scrape = tokio::spawn(CACHE.get(move || {
            started.send(()).unwrap();
            may_finish.recv().unwrap();
            "first".to_owned()
        }));
        has_started.await.unwrap();
        scrape.abort();
        tokio::time::advance(Duration::from_millis(50)).await;
        finish.send(()).unwrap();

        let next = || CACHE.get(|| "second".to_owned());
        assert_eq!(next().await, "first");
        tokio::time::advance(Duration::from_millis(4_900)).await;
        assert_eq!(next().await, "first");
        tokio::time::advance(Duration::from_millis(200)).await;
        assert_eq!(next().await, "second");
    }
}
