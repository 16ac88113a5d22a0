//! Hashes a password for the route editor, so that only the hash is part of a preview and of its command.

use axum::body::Bytes;
use axum::response::Response;
use kenger_cluster::tls::password;
use tokio::sync::Semaphore;

use crate::access::Caller;
use crate::error::HttpError;
use crate::wire::response;

/// A hash occupies a CPU for a noticeable time, which heartbeats need.
static HASHING: Semaphore = Semaphore::const_new(1);

/// The body is the password as a JSON string. Errors never quote it.
pub(crate) async fn hash_password(caller: Caller, body: Bytes) -> Result<Response, HttpError> {
    caller.check_unscoped()?;
    let text: String =
        serde_json::from_slice(&body).map_err(|_| HttpError::invalid("", "expected a JSON string"))?;

    // The task keeps the permit even if the browser leaves.
    let permit = HASHING.acquire().await;
    let hashed = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        password::hash(&text)
    });
    let hash = hashed.await.map_err(|error| HttpError::unexpected(&error))?;
    Ok(response::ok(hash.map_err(|error| HttpError::invalid("", error))?))
}
