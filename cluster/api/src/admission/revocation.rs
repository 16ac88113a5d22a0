//! Rechecks a caller that was authenticated a while ago, or against a state that lacked a revocation.

use crate::access::{Caller, RequestKind};
use crate::api::Api;
use crate::error::HttpError;

/// The leader trusts the member that forwards a write, so a member that was cut off must catch up first.
/// Heartbeats do not wait for that: their clients need a prompt 503 to fail over.
pub(crate) async fn check_before_write(
    api: &Api,
    caller: &Caller,
    kind: RequestKind,
) -> Result<(), HttpError> {
    if kind == RequestKind::Heartbeat || !caller.is_revocable() {
        return Ok(());
    }

    if !api.member().is_ready() {
        let _permit = api.limits.reserve(kind, caller)?;
        Box::pin(api.member().read_barrier()).await?;
    }
    if caller.expires() {
        api.authenticator.require_cluster_time().await?;
    }
    api.authenticator.verify(caller)
}

/// Cancels a long poll when its token ends, and withholds a response that was read from a later state than the
/// revocation.
pub(crate) async fn guard_read<T>(
    api: &Api,
    caller: &Caller,
    kind: RequestKind,
    handler: impl Future<Output = Result<T, HttpError>>,
) -> Result<T, HttpError> {
    let response = if kind == RequestKind::Poll {
        let mut watch = api.authenticator.watch(caller.clone());
        tokio::select! {
            biased;
            error = watch.ended() => return Err(error),
            response = handler => response?,
        }
    } else {
        handler.await?
    };

    // The handler may have waited for the first leader since this member's start.
    if caller.expires() {
        api.member().learn_cluster_time().await;
    }
    if caller.is_revocable() {
        api.authenticator.verify(caller)?;
    }
    Ok(response)
}
