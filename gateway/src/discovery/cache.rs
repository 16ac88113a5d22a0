//! Keeps the last known state of the registry in a file, so that a gateway can start without the registry.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kenger_types::feed::SnapshotEvent;
use kenger_types::{NamespaceName, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::status::FeedStatus;
use crate::cache_file::{CacheError, Format};
use crate::clock::wall_clock_now;
use crate::routing::{CacheScope, EndedNodes, LocalStop, Router};

const FORMAT: Format = Format { name: "kenger-gateway-cache 1" };
pub(super) const RELEASE: &str = env!("CARGO_PKG_VERSION");
/// Longest pause before a failed write is retried.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);
/// Shortest pause before each write.
const WRITE_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The pause after a write is at least this many times as long as the write, so that a large cache does not
/// keep the disk busy.
const PAUSE_PER_WRITE_TIME: u32 = 20;

/// The content of a cache file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cached {
    /// The wall-clock time of the write.
    pub(crate) saved_at: Timestamp,
    /// Empty in files of releases 0.1 and 0.2: they may have no splits, but weights that express them, so that the gateway
    /// needs a new snapshot.
    #[serde(default)]
    followed_with_splits: BTreeSet<NamespaceName>,
    /// Since release 0.4.
    #[serde(default)]
    has_routes: bool,
    /// Since release 0.4.
    #[serde(default)]
    has_all_namespaces: bool,
    pub(crate) snapshot: SnapshotEvent,
    /// The release that wrote the snapshot; empty before 0.4. Another release may have dropped extensions that it does not know.
    #[serde(default)]
    pub(crate) release: String,
    /// Since release 0.4. Earlier releases ignore it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) local_stops: Vec<LocalStop>,
    #[serde(flatten)]
    pub(crate) ended_nodes: EndedNodes,
}

impl Cached {
    pub(crate) fn scope(&self) -> CacheScope {
        CacheScope {
            namespaces: self.followed_with_splits.clone(),
            has_routes: self.has_routes,
            has_all_namespaces: self.has_all_namespaces,
        }
    }
}

/// Reads a cache file. Returns `None` if it does not exist.
pub(crate) fn load(path: &Path) -> Result<Option<Cached>, CacheError> {
    FORMAT.load(path)
}

/// Writes the cache after each change of the registry's state, with pauses; immediately after a local stop of a canary; and once
/// more when `stop` is cancelled. Only this task writes the file, because two writes at the same time would damage it.
pub(crate) async fn write_on_change(
    path: PathBuf,
    mut changes: watch::Receiver<()>,
    router: Arc<Router>,
    status: Arc<FeedStatus>,
    stop: CancellationToken,
) {
    let mut pause = WRITE_INTERVAL_MIN;
    loop {
        let changed = async {
            let _ = changes.changed().await;
            tokio::time::sleep(pause).await;
        };
        tokio::select! {
            () = stop.cancelled() => {
                write(&path, &router, &status).await;
                return;
            }
            () = router.canary_stopped.notified() => {}
            () = changed => {}
        }
        changes.mark_unchanged();
        let began = Instant::now();
        if write(&path, &router, &status).await {
            pause = (began.elapsed() * PAUSE_PER_WRITE_TIME).max(WRITE_INTERVAL_MIN);
        } else {
            // The disk may have room again long before the next change.
            changes.mark_changed();
            pause = (pause * 2).min(RETRY_PAUSE_MAX);
        }
    }
}

/// Writes the cache. An error is logged and counted, and returns false: the gateway can serve without a cache.
async fn write(path: &Path, router: &Arc<Router>, status: &FeedStatus) -> bool {
    let (target, router) = (path.to_owned(), Arc::clone(router));
    let stored = tokio::task::spawn_blocking(move || {
        let local_stops = router.local_stops();
        let cached = match router.copy() {
            Some(copy) => Some(Cached {
                saved_at: wall_clock_now(),
                followed_with_splits: router.fixed_namespaces(),
                has_routes: router.routes().is_some(),
                has_all_namespaces: router.follows_all_namespaces(),
                snapshot: copy.into_snapshot(),
                release: RELEASE.to_owned(),
                local_stops,
                ended_nodes: router.ended_nodes(),
            }),
            None if local_stops.is_empty() => None,
            // An incomplete state must not be cached, but a stop must be.
            None => load(&target)?.map(|cached| Cached { local_stops, ..cached }),
        };
        cached.map_or(Ok(()), |cached| FORMAT.store(&target, &cached))
    });
    match stored.await {
        Ok(Ok(())) => {
            status.cache_writes.increment();
            return true;
        }
        Ok(Err(error)) => {
            status.cache_write_errors.increment();
            tracing::warn!(file = %path.display(), %error, "the cache cannot be written");
        }
        Err(error) => tracing::error!(%error, "the task that writes the cache has panicked"),
    }
    false
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::tests::{node, snapshot};

    fn cached() -> Cached {
        let snapshot = snapshot(10, &["demo"], vec![node("demo", 1, 100)]);
        Cached {
            saved_at: Timestamp::from_unix_ms(1_234),
            release: String::new(),
            followed_with_splits: ["demo".parse().unwrap()].into(),
            has_routes: false,
            has_all_namespaces: false,
            snapshot,
            ended_nodes: EndedNodes::default(),
            local_stops: vec![LocalStop::new(
                kenger_types::Revision(9),
                kenger_types::reason::canary_failed(),
            )],
        }
    }

    #[test]
    fn a_stored_cache_replaces_the_file_and_is_loaded() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cache");
        assert!(load(&path).unwrap().is_none());
        fs::write(&path, "something else").unwrap();
        FORMAT.store(&path, &cached()).unwrap();
        assert_eq!(load(&path).unwrap(), Some(cached()));
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1, "no temporary file is left");
    }

    #[test]
    fn a_cache_of_an_earlier_release_is_loaded() {
        let mut body = serde_json::to_value(cached()).unwrap();
        body.as_object_mut().unwrap().remove("followed_with_splits").unwrap();
        body.as_object_mut().unwrap().remove("local_stops").unwrap();
        body.as_object_mut().unwrap().remove("release").unwrap();
        body.as_object_mut().unwrap().remove("has_routes").unwrap();
        body.as_object_mut().unwrap().remove("has_all_namespaces").unwrap();
        let read: Cached = serde_json::from_value(body).unwrap();
        assert_eq!(
            read,
            Cached { followed_with_splits: BTreeSet::new(), local_stops: Vec::new(), ..cached() }
        );
    }

    #[test]
    fn a_cache_with_a_damaged_or_missing_byte_is_not_used() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cache");
        FORMAT.store(&path, &cached()).unwrap();
        let whole = fs::read(&path).unwrap();
        for index in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[index] ^= 1;
            fs::write(&path, &damaged).unwrap();
            assert!(load(&path).is_err(), "byte {index}");
            fs::write(&path, &whole[..index]).unwrap();
            assert!(load(&path).is_err(), "cut at {index}");
        }
    }
}
