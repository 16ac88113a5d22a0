//! Shields clients from a failing canary: a GET or HEAD request that it fails is retried on the stable version.
//!
//! The bound is one such retry per request, not the retry budget: even if the canary fails everything, the stable version gets
//! no more requests than before the rollout. A 5xx response is withheld meanwhile, in case the stable version does not respond.

use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

use kenger_types::outcome::Outcome;
use tokio::time::Instant;

use super::context::WorkerContext;
use super::outcome::AttemptOutcome;
use crate::proxy::message::{Body, BrokenBody, ResponseHead};
use crate::proxy::upstream::UpstreamConnection;

/// The rest of a discarded response is read within these bounds, so that its connection can be reused.
const DRAIN_BYTES_MAX: usize = 256 << 10;
const DRAIN_TIMEOUT: Duration = Duration::from_millis(100);

/// The state of one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shield {
    Off,
    /// A failure of the canary will be retried.
    Armed,
    /// The canary has failed. All further attempts go to the stable version.
    Retrying,
}

/// A 5xx response of the canary of which the client has received nothing.
pub(super) struct WithheldResponse<'a> {
    pub(super) head: ResponseHead,
    /// The head for the client, and the part of the body that arrived in the same read.
    pub(super) bytes: Vec<u8>,
    pub(super) upstream: Box<UpstreamConnection>,
    pub(super) outcome: AttemptOutcome<'a>,
    pub(super) received_at: Instant,
}

impl WithheldResponse<'_> {
    /// Counts the response against the canary, and releases its connection.
    pub(super) fn discard(self, worker: &Rc<WorkerContext>) {
        let Self { mut head, mut upstream, outcome, received_at, .. } = self;
        outcome.finish(Outcome::ServerError, &upstream.usage.endpoint);
        if !head.node_keeps_connection || upstream.stream.has_unsent() {
            return;
        }

        let worker = Rc::clone(worker);
        tokio::task::spawn_local(async move {
            let drained = tokio::time::timeout(DRAIN_TIMEOUT, drain(&worker, &mut upstream, &mut head.body));
            if drained.await == Ok(true) {
                worker.pool.put(upstream, received_at);
            }
        });
    }
}

/// Reads and drops the rest of a body. Returns true if the connection can be reused.
async fn drain(worker: &WorkerContext, upstream: &mut UpstreamConnection, body: &mut Body) -> bool {
    let mut drained_bytes = 0;
    while !body.is_complete() {
        let mut skip = |bytes: &[u8]| match worker.buffers.prepare(|out| body.forward(bytes, out)) {
            Ok((used, _)) => {
                drained_bytes += used;
                (used, drained_bytes <= DRAIN_BYTES_MAX)
            }
            Err(BrokenBody) => (0, false),
        };
        let received = poll_fn(|cx| upstream.stream.poll_receive(cx, &worker.buffers, &mut skip)).await;
        if !matches!(received, Ok(Some(true))) {
            return false;
        }
    }
    upstream.stream.unused().is_empty()
}
