//! Far more readers than one member can serve. They need its Consul adapter, and are not recorded in the history.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use reqwest::{Client, Method, RequestBuilder};
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::harness::{Cluster, MemberId, http_client};

/// The number of readers of each path. With its own number for `{n}`, a reader shares no rendering. `{index}` is that of its
/// last response.
const READERS: [(usize, &str); 10] = [
    (1_000, "/v1/kv/storm/?recurse&index={index}"),
    (300, "/v1/kv/storm/?recurse&stale&dc={n}&index={index}"),
    (50, "/v1/health/state/any?stale&dc={n}"),
    (50, "/api/config/list?consistency=stale"),
    (50, "/api/config/watch"),
    (50, "/api/upstream/watch"),
    (50, "/api/upstream/node/list"),
    (50, "/api/upstream/sync?consistency=stale"),
    (20, "/api/cluster/backup?consistency=stale"),
    (20, "/ui/"),
];
const OPEN_FILES: u64 = 4_096;
const KEYS: usize = 500;
const CONCURRENT_WRITES: usize = 50;
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// Between two changes, and between two requests of a reader.
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub struct Storm {
    client: Client,
    url: String,
    token: String,
    responses: Arc<AtomicU64>,
}

impl Storm {
    /// # Errors
    /// This process may not open enough files.
    pub fn raise_file_limit() -> Result<(), String> {
        let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).map_err(|error| error.to_string())?;
        if hard < OPEN_FILES {
            return Err(format!(
                "the limit of open files is {hard} (`ulimit -Hn`); a storm needs {OPEN_FILES}"
            ));
        }
        setrlimit(Resource::RLIMIT_NOFILE, hard, hard).map_err(|error| error.to_string())
    }

    /// Writes the keys that the readers will watch.
    ///
    /// # Errors
    /// A write has failed.
    pub async fn prepare(cluster: &Cluster, member: MemberId) -> reqwest::Result<Self> {
        let storm = Self {
            client: http_client().build()?,
            url: cluster.api(member).url,
            token: cluster.settings().token.clone(),
            responses: Arc::default(),
        };
        stream::iter(0..KEYS)
            .map(Ok)
            .try_for_each_concurrent(CONCURRENT_WRITES, |key| storm.put(key, 0))
            .await?;
        Ok(storm)
    }

    /// Reads and changes a key until the guard is dropped. It has a dedicated thread, so that it delays no other client.
    pub fn start(&self) -> DropGuard {
        let stop = CancellationToken::new();
        let storm = Self { client: http_client().build().unwrap(), ..self.clone() };
        let running = stop.clone().run_until_cancelled_owned(storm.run());
        std::thread::spawn(|| {
            tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(running)
        });
        stop.drop_guard()
    }

    /// Returns the number of successful reads.
    pub fn responses(&self) -> u64 {
        self.responses.load(Ordering::Relaxed)
    }

    async fn run(self) {
        for (count, path) in READERS {
            for number in 0..count {
                tokio::spawn(self.clone().keep_reading(path.replace("{n}", &number.to_string())));
                // Clients of a real cluster do not start in the same instant.
                sleep(Duration::from_millis(1)).await;
            }
        }
        for value in 1.. {
            let _ = self.put(0, value).await;
            sleep(PAUSE).await;
        }
    }

    async fn keep_reading(self, path: String) {
        let mut index = "0".to_owned();
        loop {
            if self.read(&path, &mut index).await.is_ok() {
                self.responses.fetch_add(1, Ordering::Relaxed);
            }
            sleep(PAUSE).await;
        }
    }

    async fn read(&self, path: &str, index: &mut String) -> reqwest::Result<()> {
        let request = self.request(Method::GET, &path.replace("{index}", index));
        let mut response = request.send().await?.error_for_status()?;
        if let Some(header) = response.headers().get("x-consul-index") {
            *index = header.to_str().unwrap().to_owned();
        }
        // A subscriber reconnects for another snapshot.
        while response.chunk().await?.is_some() && !path.ends_with("/watch") {}
        Ok(())
    }

    async fn put(&self, key: usize, value: u64) -> reqwest::Result<()> {
        let request = self.request(Method::PUT, &format!("/v1/kv/storm/{key}")).body(format!("{value:0100}"));
        request.timeout(WRITE_TIMEOUT).send().await?.error_for_status().map(drop)
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.client.request(method, format!("{}{path}", self.url)).bearer_auth(&self.token)
    }
}
