//! Fetches missing keys from the registry.

use std::sync::Arc;
use std::time::Duration;

use kenger_sdk::Client;
use kenger_types::ErrorCode;
use kenger_types::certificate::Fingerprint;
use tokio::time::{Instant, sleep};

use super::index::Key;
use super::store::{Cause, CertificateStore, FetchError};

/// The pause after a failed fetch doubles between these bounds. The first is short, because a follower may just lag.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// Longest wait for keys before the gateway accepts from inherited sockets.
const STARTUP_WAIT_MAX: Duration = Duration::from_secs(10);
const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Runs as long as the gateway. Calls `report` when the registry should learn the result of a fetch.
pub(crate) async fn fetch_keys(store: Arc<CertificateStore>, client: Client, report: impl Fn()) {
    let mut listing = store.listing();
    let mut backoff = BACKOFF_MIN;
    loop {
        listing.mark_unchanged();
        let status = store.status();
        let mut has_failed = false;

        if !status.missing.is_empty() {
            let (keys, error) = fetch(&client, &status.missing).await;
            has_failed = error.is_some();
            store.fetch_errors.add(has_failed.into());
            store.record_fetch(&keys, error.clone());
            if !keys.is_empty() || error != status.error {
                log(keys.len(), error.as_ref());
                report();
            }
        }

        let jittered = backoff.mul_f64(0.5 + fastrand::f64() / 2.0);
        tokio::select! {
            Ok(()) = listing.changed() => backoff = BACKOFF_MIN,
            () = sleep(jittered), if has_failed => backoff = BACKOFF_MAX.min(backoff * 2),
            else => return,
        }
    }
}

/// Waits until some version of every certificate can be served, except those that the previous process lacked, too. Returns `false` if that fails; the log says why.
pub(crate) async fn wait_for_keys(store: &CertificateStore) -> bool {
    let deadline = Instant::now() + STARTUP_WAIT_MAX;
    loop {
        let status = store.status();
        let cause = status.error.map(|error| error.cause);
        if status.unserved == 0 || (cause == Some(Cause::NoKey) && store.has_loaded_cache) {
            return true;
        }
        if cause == Some(Cause::Denied) || Instant::now() >= deadline {
            return false;
        }
        sleep(STARTUP_POLL_INTERVAL).await;
    }
}

/// Returns the keys that have arrived, and why the others have not.
async fn fetch(client: &Client, missing: &[Fingerprint]) -> (Vec<Arc<Key>>, Option<FetchError>) {
    let received = match client.certificate_keys(missing).await {
        Ok(received) => received,
        Err(error) => {
            let cause = match error.code() {
                Some(ErrorCode::PermissionDenied | ErrorCode::Unauthenticated) => Cause::Denied,
                _ => Cause::Other,
            };
            return (Vec::new(), Some(FetchError { message: error.to_string(), cause }));
        }
    };

    // Checking thousands of RSA keys takes long enough to delay the feed.
    let parse = move || received.into_iter().map(Key::parse).collect::<Vec<_>>();
    let parsed = tokio::task::spawn_blocking(parse).await.unwrap_or_default();

    // One unusable key does not hold back the others.
    let keys: Vec<_> = parsed.iter().flatten().cloned().collect();
    let absent = missing.iter().find(|wanted| keys.iter().all(|key| key.pem.fingerprint != **wanted));
    let message = parsed.into_iter().rev().find_map(Result::err).or_else(|| {
        Some(format!("the registry has no key for certificate {}; see `kengerctl cert list`", absent?))
    });
    (keys, message.map(|message| FetchError { message, cause: Cause::NoKey }))
}

fn log(fetched: usize, error: Option<&FetchError>) {
    match error {
        None => tracing::info!(count = fetched, "serving new certificates"),
        Some(FetchError { message, cause: Cause::Denied }) => tracing::error!(
            error = message,
            "this gateway may not fetch certificate keys, so it cannot serve new certificates; give it a token from \
             `kengerctl token create NAME --role gateway --keys`"
        ),
        Some(FetchError { message, .. }) => {
            tracing::warn!(error = message, "cannot fetch certificate keys; retrying");
        }
    }
}
