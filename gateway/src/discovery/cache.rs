//! Keeps the last known state of the registry in a file, so that a gateway can start without the registry.
//!
//! The first line of the file has the format and the checksum of the rest, which is JSON. The file is written
//! under a temporary name and then renamed, so that there is always a complete one. A damaged file, or one
//! with another format, is not used.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kenger_types::feed::{FeedExtension, SnapshotEvent};
use kenger_types::{Extended, NamespaceName, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::status::FeedStatus;
use crate::clock::wall_clock_now;
use crate::routing::{LocalStop, Router};

const FORMAT: &str = "kenger-gateway-cache 1";
pub(super) const RELEASE: &str = env!("CARGO_PKG_VERSION");
const BYTES_MAX: u64 = 512 << 20;
const TEMPORARY_SUFFIX: &str = ".tmp";
/// Shortest pause before each write.
const WRITE_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The pause after a write is at least this many times as long as the write, so that a large cache does not
/// keep the disk busy.
const PAUSE_PER_WRITE_TIME: u32 = 20;

/// The content of a cache file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cached {
    /// The wall-clock time of the write. Only used to display the age of the cache.
    pub(crate) saved_at: Timestamp,
    /// The namespaces that the gateway followed. The snapshot does not show whether others exist. Empty in files of releases
    /// 0.1 and 0.2: they may have no splits, but weights that express them, so that the gateway needs a new snapshot.
    #[serde(default, rename = "followed_with_splits")]
    pub(crate) followed: BTreeSet<NamespaceName>,
    /// The gateway followed routes, and therefore all namespaces. Since release 0.4.
    #[serde(default)]
    pub(crate) has_routes: bool,
    pub(crate) snapshot: Extended<SnapshotEvent, FeedExtension>,
    /// The release that wrote the snapshot; empty before 0.4. Another release may have dropped extensions that it does not know.
    #[serde(default)]
    pub(crate) release: String,
    /// Since release 0.4. Earlier releases ignore it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) local_stops: Vec<LocalStop>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum CacheError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the file is larger than {BYTES_MAX} bytes")]
    TooLarge,
    #[error("the file does not begin with `{FORMAT}`: it has another format, or is not a cache")]
    Format,
    #[error("the file is damaged: its checksum is wrong")]
    Checksum,
    #[error("the content is not valid: {0}")]
    Body(#[from] serde_json::Error),
}

/// Reads a cache file. Returns `None` if it does not exist.
pub(crate) fn load(path: &Path) -> Result<Option<Cached>, CacheError> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let mut bytes = Vec::new();
    file.take(BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > BYTES_MAX {
        return Err(CacheError::TooLarge);
    }
    let end = memchr::memchr(b'\n', &bytes).ok_or(CacheError::Format)?;
    let (line, body) = (&bytes[..end], &bytes[end + 1..]);
    let checksum =
        std::str::from_utf8(line).ok().and_then(|line| line.strip_prefix(FORMAT)?.strip_prefix(' '));
    let checksum =
        u32::from_str_radix(checksum.ok_or(CacheError::Format)?, 16).map_err(|_| CacheError::Format)?;
    if crc32c::crc32c(body) != checksum {
        return Err(CacheError::Checksum);
    }
    Ok(Some(serde_json::from_slice(body)?))
}

/// Replaces a cache file.
pub(crate) fn store(path: &Path, cached: &Cached) -> Result<(), CacheError> {
    let body = serde_json::to_vec(cached)?;
    let temporary = temporary_path(path);
    let replaced = write_file(&temporary, &body).and_then(|()| fs::rename(&temporary, path));
    if let Err(error) = replaced {
        // On a full disk, an incomplete file would take the space that the next write needs.
        let _ = fs::remove_file(&temporary);
        return Err(error.into());
    }
    // Without this, the rename may be lost in a power failure.
    File::open(directory_of(path))?.sync_all()?;
    Ok(())
}

fn write_file(path: &Path, body: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    writeln!(file, "{FORMAT} {:08x}", crc32c::crc32c(body))?;
    file.write_all(body)?;
    file.sync_all()
}

/// The name has the process id, because a gateway that is being replaced may still write while its successor
/// does.
fn temporary_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{}{TEMPORARY_SUFFIX}", std::process::id()));
    name.into()
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Creates the directory, and deletes temporary files of gateways that were killed while they wrote.
fn prepare_directory(path: &Path) -> io::Result<()> {
    fs::create_dir_all(directory_of(path))?;
    let Some(name) = path.file_name() else { return Ok(()) };
    for entry in fs::read_dir(directory_of(path))? {
        let entry = entry?.file_name();
        let rest = entry.as_encoded_bytes().strip_prefix(name.as_encoded_bytes());
        if rest.is_some_and(|rest| rest.starts_with(b".") && rest.ends_with(TEMPORARY_SUFFIX.as_bytes())) {
            fs::remove_file(directory_of(path).join(&entry))?;
        }
    }
    Ok(())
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
    if let Err(error) = prepare_directory(&path) {
        tracing::warn!(file = %path.display(), %error, "the directory of the cache cannot be used");
    }
    let mut pause = WRITE_INTERVAL_MIN;
    loop {
        let changed = async {
            let _ = changes.changed().await;
            tokio::time::sleep(pause).await;
        };
        tokio::select! {
            () = stop.cancelled() => return write(&path, &router, &status).await,
            () = router.canary_stopped.notified() => {}
            () = changed => {}
        }
        changes.mark_unchanged();
        let began = Instant::now();
        write(&path, &router, &status).await;
        pause = (began.elapsed() * PAUSE_PER_WRITE_TIME).max(WRITE_INTERVAL_MIN);
    }
}

/// Writes the cache. An error is only logged and counted, because the gateway can serve without a cache.
async fn write(path: &Path, router: &Arc<Router>, status: &FeedStatus) {
    let (target, router) = (path.to_owned(), Arc::clone(router));
    let stored = tokio::task::spawn_blocking(move || {
        let local_stops = router.local_stops();
        match router.copy() {
            Some(copy) => {
                let followed = router.fixed_namespaces();
                store(
                    &target,
                    &Cached {
                        saved_at: wall_clock_now(),
followed, has_routes: router.routes().is_some(),
                        snapshot: copy.into_snapshot(),
                        release: RELEASE.to_owned(),
                        local_stops,
                    },
                )
            }
            None if local_stops.is_empty() => Ok(()),
            // An incomplete state must not be cached, but a stop must be.
            None => load(&target)?.map_or(Ok(()), |cached| store(&target, &Cached { local_stops, ..cached })),
        }
    });
    match stored.await {
        Ok(Ok(())) => status.cache_writes.increment(),
        Ok(Err(error)) => {
            status.cache_write_errors.increment();
            tracing::warn!(file = %path.display(), %error, "the cache cannot be written");
        }
        Err(error) => tracing::error!(%error, "the task that writes the cache has panicked"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{node, snapshot};

    fn cached() -> Cached {
        let snapshot = snapshot(10, &["demo"], vec![node("demo", 1, 100)]).into();
        let followed = BTreeSet::from(["demo".parse().unwrap()]);
        Cached {
            saved_at: Timestamp::from_unix_ms(1_234),
            release: String::new(),
followed, has_routes: false, snapshot,
            local_stops: vec![LocalStop {
                rollout: kenger_types::Revision(9),
                reason: "v2 fails".to_owned(),
            }],
        }
    }

    #[test]
    fn a_stored_cache_replaces_the_file_and_is_loaded() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cache");
        assert!(load(&path).unwrap().is_none());
        fs::write(&path, "something else").unwrap();
        store(&path, &cached()).unwrap();
        assert_eq!(load(&path).unwrap(), Some(cached()));
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1, "no temporary file is left");
    }

    #[test]
    fn temporary_files_of_killed_gateways_are_deleted() {
        let directory = tempfile::tempdir().unwrap();
        prepare_directory(&directory.path().join("new/cache")).unwrap();
        assert!(directory.path().join("new").is_dir());
        let names = ["cache", "cache.17.tmp", "cache2.17.tmp", "other"];
        names.iter().for_each(|name| fs::write(directory.path().join(name), "").unwrap());
        prepare_directory(&directory.path().join("cache")).unwrap();
        let exists = names.map(|name| directory.path().join(name).exists());
        assert_eq!(exists, [true, false, true, true]);
    }

    #[test]
    fn a_cache_of_an_earlier_release_is_loaded() {
        let mut body = serde_json::to_value(cached()).unwrap();
        body.as_object_mut().unwrap().remove("followed_with_splits").unwrap();
        body.as_object_mut().unwrap().remove("local_stops").unwrap();
        body.as_object_mut().unwrap().remove("release").unwrap();
body.as_object_mut().unwrap().remove("has_routes").unwrap();
let read: Cached = serde_json::from_value(body).unwrap();
        assert_eq!(read, Cached { followed: BTreeSet::new(), local_stops: Vec::new(), ..cached() });
    }

    #[test]
    fn a_cache_with_a_damaged_or_missing_byte_is_not_used() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cache");
        store(&path, &cached()).unwrap();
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
