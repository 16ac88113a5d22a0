//! Downloads backups.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use http::header::{CONTENT_LENGTH, HeaderMap};
use kenger_types::Revision;
use kenger_types::api::{header, path};
use tokio::time::timeout;

use super::answer::{AttemptError, check_response};
use super::failover::{Attempt, Repeat};
use super::progress::Progress;
use super::{Client, Consistency};
use crate::transport::{Chunks, RequestBuilder, TransportError, TransportResponse};
use crate::{Endpoint, EndpointError, Error};

/// The time that a member may take to begin, and between two chunks.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// A download cannot resume, so one that has begun outlasts an outage of this many timeouts.
const OUTAGE_TIMEOUTS_MAX: u32 = 3;

/// The whole state of the registry at one revision, which is being downloaded.
pub struct BackupDownload {
    /// The member that sends it.
    pub endpoint: Endpoint,
    /// The revision of the state.
    pub revision: Revision,
    /// The length of the file.
    pub bytes: u64,
    received: u64,
    /// Of this download, and of all downloads of the call.
    progress: [Progress; 2],
    body: Box<dyn Chunks>,
}

impl Client {
    /// Starts to download a backup from any member. `kenger restore` reads the file.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn backup(&self, consistency: Consistency) -> Result<BackupDownload, Error> {
        self.backup_with(consistency, |download| std::future::ready(Ok(download))).await
    }

    /// Downloads a backup with `receive`, and returns the result of the first download that succeeds.
    ///
    /// If a download breaks or stalls, `receive` is called again with that of another member. A stalled one continues
    /// meanwhile, so each call needs a separate destination.
    ///
    /// The client's timeout does not limit a download. It limits how long no member may send a byte or respond to a health check.
    /// Once a download has begun, they get three times as long.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn backup_with<T, F: Future<Output = Result<T, Error>>>(
        &self,
        consistency: Consistency,
        receive: impl Fn(BackupDownload) -> F,
    ) -> Result<T, Error> {
        let receive = &receive;
        let any_download = &Progress::start();
        let has_begun = &AtomicBool::new(false);
        let send = |attempt| async move {
            let download = self.open_backup(attempt, any_download, consistency).await?;
            has_begun.store(true, Ordering::Relaxed);
            match receive(download).await {
                Err(Error::Unavailable { mut failures }) if failures.len() == 1 => {
                    Err(AttemptError::Unknown(None, failures.remove(0).reason))
                }
                result => Ok(result),
            }
        };
        let outage = async {
            let error = self.until_all_silent(any_download, self.timeout()).await;
            if !has_begun.load(Ordering::Relaxed) {
                return error;
            }
            self.until_all_silent(any_download, self.timeout().saturating_mul(OUTAGE_TIMEOUTS_MAX)).await
        };

        tokio::select! {
            biased;
            received = self.send_repeatedly(Repeat::Read, None, send) => received?.1,
            error = Box::pin(outage) => Err(error),
        }
    }

    async fn open_backup(
        &self,
        attempt: Attempt,
        any_download: &Progress,
        consistency: Consistency,
    ) -> Result<BackupDownload, AttemptError> {
        let Attempt { endpoint, progress, .. } = attempt;
        // The timeout is long, so the wait for the head counts as a stall too.
        progress.record();

        let mut request = RequestBuilder::new(Method::GET, &endpoint, path::BACKUP);
        if consistency == Consistency::Stale {
            request = request.query(&[("consistency", "stale")]);
        }
        let sent = timeout(SILENCE_MAX, self.transport().send(self.add_reason(request))).await;
        let TransportResponse { status, headers, mut body } =
            sent.unwrap_or_else(|_| Err(silent().into()))?;
        let progress = [progress, any_download.clone()];
        progress.iter().for_each(Progress::record);

        if !status.is_success() {
            let text = timeout(SILENCE_MAX, body.next()).await.ok().and_then(Result::ok).flatten();
            check_response(status, &text.unwrap_or_default())?;
        }
        let (Some(bytes), Some(revision)) =
            (number(&headers, CONTENT_LENGTH.as_str()), number(&headers, header::REVISION))
        else {
            return Err(AttemptError::Unexpected("the response is not a backup".to_owned()));
        };
        Ok(BackupDownload { endpoint, revision: Revision(revision), bytes, received: 0, progress, body })
    }
}

impl BackupDownload {
    /// Waits for the next part of the file; `None` at its end.
    ///
    /// # Errors
    /// The connection broke. The backup is incomplete then.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let next = timeout(SILENCE_MAX, self.body.next()).await.unwrap_or_else(|_| Err(silent()));
        let reason = match next {
            Ok(Some(chunk)) => {
                self.received += chunk.len() as u64;
                self.progress.iter().for_each(Progress::record);
                return Ok(Some(chunk));
            }
            Ok(None) if self.received == self.bytes => return Ok(None),
            Ok(None) => "the connection was closed".to_owned(),
            Err(error) => error.into_reason(),
        };
        let reason =
            format!("only {} of {} bytes of the backup arrived: {reason}", self.received, self.bytes);
        let endpoint = self.endpoint.clone();
        Err(Error::Unavailable { failures: vec![EndpointError { endpoint, code: None, reason }] })
    }
}

fn silent() -> TransportError {
    TransportError::Lost(format!("the member sent nothing for {SILENCE_MAX:?}"))
}

fn number(headers: &HeaderMap, name: &str) -> Option<u64> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}
