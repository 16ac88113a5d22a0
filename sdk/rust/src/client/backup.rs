//! Downloads backups.

use std::time::Duration;

use bytes::Bytes;
use http::Method;
use http::header::{CONTENT_LENGTH, HeaderMap};
use kenger_types::Revision;
use kenger_types::api::{header, path};
use tokio::time::timeout;

use super::answer::{AttemptError, check_response};
use super::failures::{Failures, into_error};
use super::{Client, Consistency};
use crate::transport::{Chunks, RequestBuilder, TransportError, TransportResponse};
use crate::{Endpoint, EndpointError, Error};

/// The time that a member may take to begin, and between two chunks.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The whole state of the registry at one revision, which is being downloaded.
pub struct BackupDownload {
    /// The member that sends it.
    pub endpoint: Endpoint,
    /// The revision of the state.
    pub revision: Revision,
    /// The length of the file.
    pub bytes: u64,
    received: u64,
    body: Box<dyn Chunks>,
}

impl Client {
    /// Starts to download a backup from any member. `kenger restore` reads the file.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn backup(&self, consistency: Consistency) -> Result<BackupDownload, Error> {
        let mut failures = Failures::default();
        for endpoint in self.order() {
            match self.open_backup(&endpoint, consistency).await {
                Ok(download) => return Ok(download),
                Err(AttemptError::Refused(error, reason)) => {
                    return Err(Error::refused(endpoint, error, reason));
                }
                Err(error) => failures.push((endpoint, error)),
            }
        }
        Err(into_error(failures, self.endpoints()))
    }

    async fn open_backup(
        &self,
        endpoint: &Endpoint,
        consistency: Consistency,
    ) -> Result<BackupDownload, AttemptError> {
        let mut request = RequestBuilder::new(Method::GET, endpoint, path::BACKUP);
        if consistency == Consistency::Stale {
            request = request.query(&[("consistency", "stale")]);
        }
        let sent = timeout(SILENCE_MAX, self.transport().send(self.add_reason(request))).await;
        let TransportResponse { status, headers, mut body } =
            sent.unwrap_or_else(|_| Err(silent().into()))?;
        if !status.is_success() {
            let text = body.next().await.ok().flatten().unwrap_or_default();
            check_response(status, &text)?;
        }
        let (Some(bytes), Some(revision)) =
            (number(&headers, CONTENT_LENGTH.as_str()), number(&headers, header::REVISION))
        else {
            return Err(AttemptError::Unexpected("the response is not a backup".to_owned()));
        };
        let (endpoint, revision) = (endpoint.clone(), Revision(revision));
        Ok(BackupDownload { endpoint, revision, bytes, received: 0, body })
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
