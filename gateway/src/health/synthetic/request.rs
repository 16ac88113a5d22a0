//! Sends one synthetic check, and reads the whole response, so that a broken body is noticed.
//!
//! For a gRPC server, the path names a method that is called with an empty message. A TCP node only has to accept the connection.

use std::sync::Arc;
use std::time::Duration;

use kenger_judge::Attempt;
use kenger_types::HealthPath;
use kenger_types::outcome::Outcome;
use kenger_types::policy::{GrpcService, Protocol};
use tokio::time::{Instant, timeout};

use crate::config::{Timeouts, UpstreamConfig};
use crate::dial::Dialer;
use crate::grpc_health::{self, GrpcHealth};
use crate::head::RequestHead;
use crate::health::client::{Call, Connection, Request, Response, request_head};
use crate::proxy::grpc;
use crate::routing::{Endpoint, PublicOrigin, final_outcome};

const PRODUCT: &str = "kenger-rollout-check";
/// A longer body counts as complete.
const BODY_BYTES_MAX: usize = 1 << 20;
/// So does a stream that still delivers data after this time.
const STREAM_DURATION_MAX: Duration = Duration::from_secs(5);

/// Returns the call that checks `path` on a gRPC server. `service` is that of the policy's health check.
pub(super) fn grpc_call(path: &HealthPath, service: Option<&GrpcService>) -> Call {
    let is_health_check = *path == *grpc_health::PATH;
    let body = grpc_health::request_body(service.filter(|_| is_health_check));
    Call { path: path.clone(), body, is_required: is_health_check || service.is_some() }
}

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
    request: Request,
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
        request: Request,
        attempt: Attempt,
        timeouts: Timeouts,
    ) -> Self {
        let now = Instant::now();
        Self {
            endpoint,
            request,
            attempt,
            timeouts,
            began: now,
            silent_since: now,
            status: None,
            report: None,
        }
    }

    /// Sends the request and reads the response. The future may be dropped at any time.
    pub(super) async fn send(&mut self, dialer: &Dialer, config: &UpstreamConfig) -> CheckReport {
        let transfer = self.exchange(dialer, config).await.unwrap_or(Outcome::NoResponse);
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

    fn record_status(&mut self, status: u16) {
        self.status = Some(status);
        self.attempt.record_head(status);
    }

    /// Returns how the transfer of the response has ended, or `None` if there is no response.
    async fn exchange(&mut self, dialer: &Dialer, config: &UpstreamConfig) -> Option<Outcome> {
        let Self { endpoint, request, timeouts, .. } = &*self;
        let tcp = endpoint.connect(dialer, timeouts.connect.min(timeouts.response)).await.ok()?;
        if endpoint.transport.protocol == Protocol::Tcp {
            self.record_status(200);
            return Some(Outcome::Success);
        }

        let responding = async {
            Connection::open(tcp, &endpoint.transport, &endpoint.host).await?.send(request, config).await
        };
        let mut response = timeout(timeouts.response, responding).await.ok()?.ok()?;
        if !response.is_of_call() {
            self.record_status(response.status());
            return Some(self.read_body(&mut response).await);
        }

        // A head with status 200 would count as a success, whatever `grpc-status` follows.
        let outcome = self.read_body(&mut response).await;
        if !matches!(outcome, Outcome::ServerError | Outcome::ClientError) || response.status() != 200 {
            self.record_status(response.status());
        }
        Some(outcome)
    }

    async fn read_body(&mut self, response: &mut Response) -> Outcome {
        let began = Instant::now();
        let mut body = Vec::new();
        while body.len() < BODY_BYTES_MAX && began.elapsed() < STREAM_DURATION_MAX {
            self.end_silence();
            match timeout(self.timeouts.response, response.read(&mut body)).await {
                Ok(Ok(true)) => {}
                Ok(Ok(false)) if response.is_of_call() => {
                    return self.call_outcome(response.grpc_status(), &body);
                }
                Ok(Ok(false)) => break,
                Ok(Err(_)) => return Outcome::BrokenBody,
                Err(_) => return Outcome::StalledBody,
            }
        }
        Outcome::Success
    }

    fn call_outcome(&self, status: Option<u8>, body: &[u8]) -> Outcome {
        if self.request.call.path == *grpc_health::PATH
            && GrpcHealth::of_reply(status, body) != GrpcHealth::Serving
        {
            return Outcome::ServerError;
        }
        grpc::outcome(status.map(|code| code.to_string()).as_deref().map(str::as_bytes))
    }
}
