//! Keeps the served certificates and their keys in a file, so that HTTPS works after a restart without the registry.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kenger_types::certificate::{Certificate, CertificateKey};
use kenger_types::log::THROTTLED;
use kenger_types::resource::Resource;
use serde::{Deserialize, Serialize};

use super::index::{Entry, Index, Key};
use super::store::CertificateStore;
use crate::cache_file::{CacheError, Format};

const FORMAT: Format = Format { name: "kenger-gateway-keys 1" };
const RETRY_WAIT: Duration = Duration::from_secs(10);

#[derive(Serialize, Deserialize)]
struct Cached {
    certificate: Resource<Certificate>,
    key: CertificateKey,
}

fn path_beside(cache_file: &Path) -> PathBuf {
    cache_file.with_added_extension("keys")
}

/// Logs and skips whatever is unusable: it is fetched again.
pub(crate) fn load(cache_file: &Path) -> Vec<Entry> {
    let path = path_beside(cache_file);
    let warn = |error: String| tracing::warn!(file = %path.display(), error, "cannot use cached keys");

    let cached: Option<Vec<Cached>> =
        FORMAT.load(&path).map_err(|error| warn(error.to_string())).unwrap_or_default();
    let parse =
        |Cached { certificate, key }| Some(Entry { certificate, key: Key::parse(key).map_err(warn).ok()? });
    cached.into_iter().flatten().filter_map(parse).collect()
}

/// Writes the file after each change since the store was created.
pub(crate) async fn write_on_change(cache_file: PathBuf, store: Arc<CertificateStore>) {
    let path = path_beside(&cache_file);
    let mut changes = store.changes.clone();

    while changes.changed().await.is_ok() {
        let index = store.index();
        let target = path.clone();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || write(&target, &index)).await {
            store.cache_write_errors.increment();
            tracing::warn!(target: THROTTLED, file = %path.display(), %error, "cannot cache the keys; after a restart, HTTPS needs the registry");
            tokio::time::sleep(RETRY_WAIT).await;
            changes.mark_changed();
        }
    }
}

fn write(path: &Path, index: &Index) -> Result<(), CacheError> {
    let cached =
        |entry: &Entry| Cached { certificate: entry.certificate.clone(), key: entry.key.pem.clone() };
    FORMAT.store(path, &index.entries.iter().map(cached).collect::<Vec<_>>())
}
