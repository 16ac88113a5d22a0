//! Counts a gRPC call by its `grpc-status`, which usually follows a head with status 200.
//!
//! A rollout counts a response as successful from its head on, because a stream may never end. For gRPC, that is postponed
//! until the status is known or the call has become a stream. A stream that fails later counts as a broken body, which takes
//! its success back.

use std::task::Context;
use std::time::Duration;

use kenger_types::outcome::Outcome;
use tokio::time::Instant;

use super::attempt::Attempt;
use crate::head::fields;
use crate::proxy::frame::Frame;
use crate::proxy::http2::grpc;
use crate::proxy::message::{MediaType, ResponseHead};
use crate::routing::Endpoint;

/// A call that is still open this long after its response head counts as a stream.
const STREAM_AFTER: Duration = Duration::from_secs(1);
const OK: u16 = 200;
/// Outlier detection counts a failed call like this status.
const INTERNAL_SERVER_ERROR: u16 = 500;

pub(super) struct GrpcCall {
    /// `None` once the call counts as a stream.
    stream_at: Option<Instant>,
    /// By the status in the head of a trailers-only response.
    outcome_of_head: Outcome,
}

impl GrpcCall {
    /// Returns `None` if the response is not gRPC.
    pub(super) fn begin(
        attempt: &Attempt<'_>,
        head: &ResponseHead,
        text: &[u8],
        now: Instant,
    ) -> Option<Self> {
        (head.status == OK && grpc::is_grpc(MediaType::of(text).as_bytes())).then(|| {
            let status = fields(text).find(|(name, _)| name.eq_ignore_ascii_case(b"grpc-status"));
            let outcome_of_head = classify(attempt, status.map(|(_, value)| value));
            Self { stream_at: Some(now + STREAM_AFTER), outcome_of_head }
        })
    }

    /// Must be called whenever the relay begins to wait.
    pub(super) fn await_end(&mut self, cx: &mut Context<'_>, attempt: &Attempt<'_>) {
        if attempt.outcome.is_metered()
            && self.stream_at.take_if(|at| attempt.context.poll_deadline(*at, cx).is_ready()).is_some()
        {
            attempt.outcome.record_status(OK);
        }
    }

    /// Counts a complete call.
    pub(super) fn finish(self, attempt: &Attempt<'_>, endpoint: &Endpoint, last: &Frame) {
        let status = last.trailers.as_ref().and_then(|trailers| trailers.get(grpc::STATUS));
        let outcome =
            status.map_or(self.outcome_of_head, |status| classify(attempt, Some(status.as_bytes())));
        let equivalent = if outcome == Outcome::ServerError { INTERNAL_SERVER_ERROR } else { OK };
        endpoint.count_response(attempt.context.client.worker.index, equivalent);

        let outcome = match (outcome, self.stream_at) {
            (Outcome::ServerError | Outcome::ClientError, Some(_)) => outcome,
            (Outcome::ServerError, None) => Outcome::BrokenBody,
            (Outcome::ClientError, None) => Outcome::Interrupted,
            _ => {
                attempt.outcome.record_status(OK);
                outcome
            }
        };
        attempt.outcome.finish(outcome, endpoint);
    }
}

/// Also notes the status for the access log.
fn classify(attempt: &Attempt<'_>, status: Option<&[u8]>) -> Outcome {
    attempt
        .context
        .record
        .grpc_status
        .set(status.and_then(|status| str::from_utf8(status).ok()?.parse().ok()));
    grpc::outcome(status)
}
