//! Sends one synthetic check, and reads the whole response, so that a broken body is noticed.
//!
//! For a gRPC server, the path names a method that is called with an empty message. A TCP node only has to accept the connection.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use kenger_judge::Attempt;
use kenger_outbound::check::{GrpcHealth, grpc_request_body};
use kenger_types::HealthPath;
use kenger_types::outcome::Outcome;
use kenger_types::policy::{GrpcService, Protocol};
use tokio::time::{Instant, timeout, timeout_at};

use super::forwarding::Forwarding;
use crate::config::GRPC_CHECK_PATH;
use crate::config::{Timeouts, UpstreamConfig};
use crate::dial::Dialer;
use crate::fault::is_html_for_asset;
use crate::health::client::{Call, Connection, Request, Response};
use crate::proxy::grpc;
use crate::routing::Endpoint;

/// A longer body counts as complete.
const BODY_BYTES_MAX: usize = 1 << 20;
/// So does a stream that still delivers data after this time.
const STREAM_DURATION_MAX: Duration = Duration::from_secs(5);

/// Returns the call that checks `path` on a gRPC server. `service` is that of the policy's health check.
pub(super) fn grpc_call(path: &HealthPath, service: Option<&GrpcService>) -> Call {
    let is_health_check = *path == *GRPC_CHECK_PATH;
    let body = grpc_request_body(service.filter(|_| is_health_check).map_or("", GrpcService::as_str));
    Call { path: path.clone(), body, is_required: is_health_check || service.is_some() }
}

/// What a node has responded.
#[derive(Debug, Clone)]
pub(super) struct Reply {
    pub(super) outcome: Outcome,
    pub(super) status: Option<u16>,
    pub(super) duration: Duration,
    pub(super) headers: Headers,
    pub(super) body: Bytes,
    /// The body was read to its end, and is not compressed.
    pub(super) is_whole: bool,
}

impl Reply {
    pub(super) fn is_throttled(&self) -> bool {
        self.status == Some(429)
    }

    /// Returns whether the status promises content, but the body has only whitespace.
    pub(super) fn is_blank(&self) -> bool {
        self.status == Some(200) && self.is_whole && !self.has_content()
    }

    pub(super) fn has_content(&self) -> bool {
        self.outcome == Outcome::Success && !self.body.trim_ascii().is_empty()
    }

    pub(super) fn has_failed(&self) -> bool {
        !matches!(self.outcome, Outcome::Success | Outcome::Redirect | Outcome::ClientError)
    }
}

#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the headers are independent")]
pub(super) struct Headers {
    /// The status is 200, and the body is HTML.
    pub(super) is_html: bool,
    pub(super) content_type: Vec<u8>,
    /// `X-Content-Type-Options`.
    pub(super) type_options: Vec<u8>,
    pub(super) is_marked_failed: bool,
    pub(super) sets_cookie: bool,
    /// The request has an `Origin`, which may read the response (WHATWG Fetch, "CORS check").
    pub(super) allows_caller: bool,
    pub(super) location: Option<String>,
    /// Zero if there is none.
    pub(super) retry_after: Duration,
}

impl Headers {
    fn of(response: &Response, request: &Request) -> Self {
        let text = |name| response.values(name).next().and_then(|value| str::from_utf8(value).ok());
        let date = |name| httpdate::parse_http_date(text(name)?).ok();
        // Seconds or a date (RFC 9110, section 10.2.3).
        let seconds = text("retry-after").and_then(|seconds| seconds.parse().ok()).map(Duration::from_secs);
        let retry_after = seconds.or_else(|| date("retry-after")?.duration_since(date("date")?).ok());
        // Of several values, browsers use the last.
        let content_type = response.values("content-type").last().unwrap_or_default();

        Self {
            is_html: is_html_for_asset(response.status, content_type),
            content_type: content_type.to_vec(),
            type_options: response.values("x-content-type-options").next().unwrap_or_default().to_vec(),
            is_marked_failed: response.is_marked_failed,
            sets_cookie: response.values("set-cookie").next().is_some(),
            allows_caller: request
                .head
                .values("origin")
                .zip(response.values("access-control-allow-origin").next())
                .any(|(own, allowed)| allowed == own || allowed == b"*"),
            location: text("location").map(str::to_owned),
            retry_after: retry_after.unwrap_or_default(),
        }
    }
}

pub(super) struct Check<'a> {
    endpoint: &'a Endpoint,
    request: Request,
    forwarding: Forwarding<'a>,
    /// Gets the status and the latency. The caller counts the outcome.
    attempt: Option<&'a mut Attempt>,
    timeouts: Timeouts,
    began: Instant,
    silent_since: Instant,
    status: Option<u16>,
    headers: Headers,
    body: Vec<u8>,
    is_whole: bool,
    /// The outcome and the duration, once the check has ended.
    end: Option<(Outcome, Duration)>,
}

impl<'a> Check<'a> {
    pub(super) fn new(
        endpoint: &'a Endpoint,
        request: Request,
        forwarding: Forwarding<'a>,
        attempt: Option<&'a mut Attempt>,
        timeouts: Timeouts,
    ) -> Self {
        let now = Instant::now();
        Self {
            endpoint,
            request,
            forwarding,
            attempt,
            timeouts,
            began: now,
            silent_since: now,
            status: None,
            headers: Headers::default(),
            body: Vec::new(),
            is_whole: false,
            end: None,
        }
    }

    /// Sends the request and reads the response. The future may be dropped at any time.
    pub(super) async fn send(&mut self, dialer: &Dialer, config: &UpstreamConfig) -> (Outcome, Duration) {
        let transfer = Box::pin(self.exchange(dialer, config)).await.unwrap_or(Outcome::NoResponse);
        self.end(transfer)
    }

    /// A check that has not ended has timed out.
    pub(super) fn into_reply(mut self) -> Reply {
        let timed_out = if self.status.is_some() { Outcome::StalledBody } else { Outcome::NoResponse };
        let (outcome, duration) = self.end.unwrap_or_else(|| self.end(timed_out));
        let Self { status, headers, body, is_whole, .. } = self;
        Reply { outcome, status, duration, headers, body: body.into(), is_whole }
    }

    fn end(&mut self, transfer: Outcome) -> (Outcome, Duration) {
        self.end_silence();
        *self.end.insert((Outcome::of_request(self.status, transfer), self.began.elapsed()))
    }

    fn end_silence(&mut self) {
        if let Some(attempt) = &mut self.attempt {
            attempt.record_silence(self.silent_since.elapsed());
        }
        self.silent_since = Instant::now();
    }

    fn record_status(&mut self, status: u16) {
        self.status = Some(status);
        if let Some(attempt) = &mut self.attempt {
            attempt.record_head(status);
        }
    }

    /// Returns how the transfer of the response has ended, or `None` if there is no response.
    async fn exchange(&mut self, dialer: &Dialer, config: &UpstreamConfig) -> Option<Outcome> {
        let Self { endpoint, timeouts, .. } = *self;
        let tcp = endpoint.connect(dialer, timeouts.connect.min(timeouts.response)).await.ok()?;
        if endpoint.transport.protocol == Protocol::Tcp {
            self.record_status(200);
            return Some(Outcome::Success);
        }

        self.forwarding.write(&mut self.request.head, tcp.local_addr().ok()?.ip().to_canonical());
        let request = &self.request;
        let responding = async {
            Connection::open(tcp, &endpoint.transport, &endpoint.host).await?.send(request, config).await
        };
        let responding = timeout(timeouts.response, responding);
        let mut response = count_silence(self.attempt.as_deref_mut(), responding).await.ok()?.ok()?;
        self.headers = Headers::of(&response, request);
        if !response.is_of_call {
            self.record_status(response.status);
            return Some(self.read_body(&mut response).await);
        }

        // A head with status 200 would count as a success, whatever `grpc-status` follows.
        let outcome = self.read_body(&mut response).await;
        if !matches!(outcome, Outcome::ServerError | Outcome::ClientError) || response.status != 200 {
            self.record_status(response.status);
        }
        Some(outcome)
    }

    async fn read_body(&mut self, response: &mut Response) -> Outcome {
        let began = Instant::now();
        while self.body.len() < BODY_BYTES_MAX && began.elapsed() < STREAM_DURATION_MAX {
            self.end_silence();
            let reading = timeout(self.timeouts.response, response.read(&mut self.body));
            match count_silence(self.attempt.as_deref_mut(), reading).await {
                Ok(Ok(true)) => {}
                Ok(Ok(false)) if response.is_of_call => {
                    return self.call_outcome(response.grpc_status, &self.body);
                }
                Ok(Ok(false)) => {
                    self.is_whole = response.values("content-encoding").next().is_none();
                    break;
                }
                Ok(Err(_)) => return Outcome::BrokenBody,
                Err(_) => return Outcome::StalledBody,
            }
        }
        Outcome::Success
    }

    fn call_outcome(&self, status: Option<u8>, body: &[u8]) -> Outcome {
        if self.request.call.as_ref().is_some_and(|call| call.path == *GRPC_CHECK_PATH)
            && GrpcHealth::of_reply(status, body) != GrpcHealth::Serving
        {
            return Outcome::ServerError;
        }
        grpc::outcome(status.map(|code| code.to_string()).as_deref().map(str::as_bytes))
    }
}

/// Counts a wait while it lasts, as for a client's request. The judge recognizes a stall of both versions by that.
async fn count_silence<T>(attempt: Option<&mut Attempt>, wait: impl Future<Output = T>) -> T {
    let began = Instant::now();
    let mut wait = pin!(wait);
    let Some(attempt) = attempt else { return wait.await };
    while let Some(bound) = attempt.next_bound() {
        match timeout_at(began + bound, &mut wait).await {
            Ok(result) => return result,
            Err(_) => attempt.record_silence(bound),
        }
    }
    wait.await
}
