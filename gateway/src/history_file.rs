//! Keeps what the gateway has learned from clients in a file beside its cache, so that a rollout after a restart still knows it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kenger_types::log::THROTTLED;
use kenger_types::{ClusterId, NamespaceName};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::cache_file::{CacheError, Format};
use crate::routing::{Router, Sample};

const FORMAT: Format = Format { name: "kenger-gateway-history 1" };
/// The pause between two writes is at least this, and this many times as long as a write.
const WRITE_INTERVAL_MIN: Duration = Duration::from_secs(10);
const PAUSE_PER_WRITE_TIME: u32 = 100;
/// A replaced process has this time for its last write.
const HANDOVER_WAIT: Duration = Duration::from_millis(500);

type Stored = (Option<ClusterId>, BTreeMap<NamespaceName, Sample>);

/// Loads the file, and then writes it whenever there is something new, for the last time at `stop`.
pub(crate) async fn maintain(
    cache_file: PathBuf,
    router: Arc<Router>,
    has_predecessor: bool,
    stop: CancellationToken,
) {
    let run = async |job: fn(&Path, &Router) -> Result<(), CacheError>| {
        let path = cache_file.with_added_extension("history");
        let router = Arc::clone(&router);
        let job = tokio::task::spawn_blocking(move || {
            job(&path, &router).inspect_err(|error| {
                tracing::warn!(target: THROTTLED, file = %path.display(), %error, "cannot use the history of requests");
            })
        });
        matches!(job.await, Ok(Ok(())))
    };

    if has_predecessor {
        sleep(HANDOVER_WAIT).await;
    }
    let mut changes = router.registry_changed();
    while !router.is_ready() {
        if stop.run_until_cancelled(changes.changed()).await.is_none() {
            return;
        }
    }
    run(load).await;

    let mut written = None;
    let mut pause = WRITE_INTERVAL_MIN;
    let mut is_last = false;
    while !is_last {
        is_last = stop.run_until_cancelled(sleep(pause)).await.is_none();
        let began = Instant::now();
        let sampled: u64 = router.tables(|_| true).values().map(|table| table.history.progress()).sum();
        let progress = Some((sampled, router.position()));
        if progress != written && run(store).await {
            written = progress;
        }
        pause = WRITE_INTERVAL_MIN.max(began.elapsed() * PAUSE_PER_WRITE_TIME);
    }
}

fn load(path: &Path, router: &Router) -> Result<(), CacheError> {
    let own = FORMAT.load::<Stored>(path)?.filter(|(cluster, _)| *cluster == cluster_id(router));
    for (name, stored) in own.into_iter().flat_map(|(_, samples)| samples) {
        let Some(table) = router.table(&name) else { continue };
        let mut sample = table.history.lock();
        sample.paths.restore(stored.paths);
        sample.names = stored.names;
        sample.pages = stored.pages;
        sample.urls.restore(stored.urls);
        if let Some(rule) = &table.load().replay {
            sample.urls.retain(rule);
        }
    }
    Ok(())
}

fn store(path: &Path, router: &Router) -> Result<(), CacheError> {
    let samples = router.tables(|_| true).into_iter().map(|(name, table)| {
        let sample = table.history.lock();
        (
            name,
            Sample {
                paths: sample.paths.snapshot(),
                urls: sample.urls.clone(),
                names: sample.names.clone(),
                pages: sample.pages.clone(),
            },
        )
    });
    let stored: Stored = (cluster_id(router), samples.collect());
    FORMAT.store(path, &stored)
}

fn cluster_id(router: &Router) -> Option<ClusterId> {
    router.position().map(|(cluster_id, _)| cluster_id)
}
