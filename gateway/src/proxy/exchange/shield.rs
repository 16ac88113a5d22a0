//! Shields clients from a failing canary: a GET or HEAD request that it fails is retried on the stable version.
//!
//! The bound is one such retry per request, not the retry budget: even if the canary fails everything, the stable version gets
//! no more requests than before the rollout. A 5xx response is withheld meanwhile, in case the stable version does not respond.
//!
//! A [`Miss`] of either version is withheld and retried on the other one in the same way.

use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

use kenger_types::outcome::Outcome;
use tokio::time::Instant;

use super::context::WorkerContext;
use super::node::{Http1Node, Node};
use super::outcome::AttemptOutcome;
use crate::proxy::frame::BodySource;
use crate::proxy::message::ResponseHead;
use crate::routing::{Blame, Miss, Side};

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
    /// The other version has responded with a [`Miss`]. All further attempts go to this one.
    Seeking(Side),
}

impl Shield {
    /// Returns the version that has taken the request over, if any.
    pub(super) fn detour(self) -> Option<Side> {
        match self {
            Shield::Off | Shield::Armed => None,
            Shield::Retrying => Some(Side::Old),
            Shield::Seeking(side) => Some(side),
        }
    }
}

/// A response of which the client has received nothing.
pub(super) struct WithheldResponse {
    pub(super) head: ResponseHead,
    /// The head for the client, before any edits.
    pub(super) text: Vec<u8>,
    /// Present until it is counted.
    pub(super) miss: Option<Miss>,
    pub(super) node: Node,
    pub(super) outcome: AttemptOutcome,
    pub(super) side: Side,
    pub(super) received_at: Instant,
}

impl WithheldResponse {
    /// Counts a miss, once the result of its retry is known.
    pub(super) fn count_miss(&mut self) {
        let Some(miss) = self.miss.take() else { return };
        match miss.blame() {
            Blame::Excused => self.outcome.dismiss(),
            Blame::Status(status) => self.outcome.record_status(status),
            Blame::Fault(fault) => self.outcome.fail(fault, &self.node.end().usage().endpoint),
        }
    }

    /// Counts the response, and releases its connection.
    pub(super) fn discard(mut self, worker: &Rc<WorkerContext>) {
        self.count_miss();
        let Self { head, mut node, outcome, received_at, .. } = self;
        outcome.finish(Outcome::of_status(head.status), &node.end().usage().endpoint);
        let Node::Http1(mut node) = node else { return };
        if !head.node_keeps_connection || node.upstream.stream.has_unsent() {
            return;
        }

        let worker = Rc::clone(worker);
        tokio::task::spawn_local(async move {
            if tokio::time::timeout(DRAIN_TIMEOUT, drain(&mut node)).await == Ok(true) {
                worker.pool.put(node.upstream, received_at);
            }
        });
    }
}

/// Reads and drops the rest of a body. Returns true if the connection can be reused.
async fn drain(node: &mut Http1Node) -> bool {
    let mut drained_bytes = 0;
    while !node.is_complete() && drained_bytes <= DRAIN_BYTES_MAX {
        let Ok(frame) = poll_fn(|cx| node.poll_frame(cx)).await else { return false };
        drained_bytes += frame.data.len();
    }
    node.is_complete() && node.upstream.stream.unused().is_empty()
}
