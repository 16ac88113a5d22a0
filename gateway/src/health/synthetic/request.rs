//! Sends one synthetic check. Reads the response with the parser of the data plane, so that a broken body is noticed.

use std::sync::Arc;
use std::time::Duration;

use kenger_judge::Attempt;
use kenger_types::HealthPath;
use kenger_types::outcome::Outcome;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::config::{Timeouts, UpstreamConfig};
use crate::dial::Dialer;
use crate::head::RequestHead;
use crate::health::probe::request_head;
use crate::proxy::{Body, ResponseHead, ResponseRules, read_response};
use crate::routing::{Endpoint, PublicOrigin, final_outcome};

const PRODUCT: &str = "kenger-rollout-check";
/// A longer body counts as complete.
const BODY_BYTES_MAX: usize = 1 << 20;
/// So does a stream that still delivers data after this time.
const STREAM_DURATION_MAX: Duration = Duration::from_secs(5);
const READ_BYTES: usize = 16 << 10;

/// The `Host` header of a check. Each is tried in turn while the service rejects the request.
#[derive(Debug, Clone, Copy)]
pub(super) enum HostChoice {
    /// That of the policy, or else the node's address. It comes first, because no client can influence it.
    HealthCheck,
    /// That of a client's successful request to the stable version, if there was one.
    Public,
    Localhost,
}

impl HostChoice {
    pub(super) fn next(self) -> Self {
        match self {
            Self::HealthCheck => Self::Public,
            Self::Public => Self::Localhost,
            Self::Localhost => Self::HealthCheck,
        }
    }

    pub(super) fn request_head(
        self,
        path: &HealthPath,
        health_host: &str,
        origin: Option<&PublicOrigin>,
    ) -> RequestHead {
        match (self, origin) {
            (Self::HealthCheck, _) => request_head(path, health_host, PRODUCT),
            (Self::Public, None) | (Self::Localhost, _) => request_head(path, "localhost", PRODUCT),
            (Self::Public, Some(origin)) => {
                let mut head = request_head(path, &origin.host, PRODUCT);
                head.push_line(b"X-Forwarded-Proto", if origin.is_https { b"https" } else { b"http" });
                head
            }
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct CheckReport {
    pub(super) outcome: Outcome,
    pub(super) status: Option<u16>,
    pub(super) duration: Duration,
}

pub(super) struct Check {
    endpoint: Arc<Endpoint>,
    head: RequestHead,
    attempt: Attempt,
    timeouts: Timeouts,
    began: Instant,
    silent_since: Instant,
    status: Option<u16>,
    /// Present once the check has ended.
    report: Option<CheckReport>,
}

impl Check {
    pub(super) fn new(
        endpoint: Arc<Endpoint>,
        head: RequestHead,
        attempt: Attempt,
        timeouts: Timeouts,
    ) -> Self {
        let now = Instant::now();
        Self { endpoint, head, attempt, timeouts, began: now, silent_since: now, status: None, report: None }
    }

    /// Sends the request and reads the response. The future may be dropped at any time.
    pub(super) async fn send(&mut self, dialer: &Dialer, config: &UpstreamConfig) -> CheckReport {
        let mut received = Vec::with_capacity(READ_BYTES);
        let responded = timeout(self.timeouts.response, self.read_head(dialer, config, &mut received)).await;
        let Ok(Some((stream, head))) = responded else { return self.end(Outcome::NoResponse) };

        self.status = Some(head.status);
        self.attempt.record_head(head.status);
        let transfer = self.read_body(stream, head.body, received).await;
        self.end(transfer)
    }

    /// Counts the outcome. A check that has not ended has timed out.
    pub(super) fn finish(mut self) -> CheckReport {
        let timed_out = if self.status.is_some() { Outcome::StalledBody } else { Outcome::NoResponse };
        let report = self.report.unwrap_or_else(|| self.end(timed_out));
        self.attempt.finish(report.outcome, &self.endpoint.authority);
        report
    }

    fn end(&mut self, transfer: Outcome) -> CheckReport {
        self.end_silence();
        let outcome = final_outcome(self.status, transfer);
        *self.report.insert(CheckReport { outcome, status: self.status, duration: self.began.elapsed() })
    }

    fn end_silence(&mut self) {
        self.attempt.record_silence(self.silent_since.elapsed());
        self.silent_since = Instant::now();
    }

    /// Leaves the beginning of the body in `received`. The parser limits the size of the head.
    async fn read_head(
        &self,
        dialer: &Dialer,
        config: &UpstreamConfig,
        received: &mut Vec<u8>,
    ) -> Option<(TcpStream, ResponseHead)> {
        let mut stream = self.endpoint.connect(dialer, self.timeouts.connect).await.ok()?;
        stream.write_all(&[self.head.as_bytes(), b"\r\n"].concat()).await.ok()?;

        // The rules only affect the head for the client, and there is no client.
        let rules = ResponseRules::OF_UNREADABLE;
        while stream.read_buf(received).await.ok()? > 0 {
            let (used, head) = read_response(received, config, rules, false, &mut Vec::new()).ok()?;
            received.drain(..used);
            if let Some(head) = head {
                return Some((stream, head));
            }
        }
        None
    }

    async fn read_body(&mut self, mut stream: TcpStream, mut body: Body, mut received: Vec<u8>) -> Outcome {
        let began = Instant::now();
        let mut body_bytes = 0;
        loop {
            self.end_silence();
            let Ok((used, _)) = body.forward(&received, &mut Vec::new()) else { return Outcome::BrokenBody };
            body_bytes += used;
            if body.is_complete() || body_bytes >= BODY_BYTES_MAX || began.elapsed() >= STREAM_DURATION_MAX {
                return Outcome::Success;
            }

            received.clear();
            match timeout(self.timeouts.response, stream.read_buf(&mut received)).await {
                Ok(Ok(0)) if body.end(&mut Vec::new()).is_ok() => return Outcome::Success,
                Ok(Ok(0) | Err(_)) => return Outcome::BrokenBody,
                Ok(Ok(_)) => {}
                Err(_) => return Outcome::StalledBody,
            }
        }
    }
}
