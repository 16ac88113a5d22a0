//! One call to a node, and its outcome.

use std::error::Error;
use std::io;
use std::sync::Arc;

use http::HeaderMap;
use kenger_types::Node;
use kenger_types::outcome::{OUTCOME_HEADER, Outcome, is_marked_failed};

use super::counter::Counted;
use super::unreachable::Unreachable;

/// One call to a node, from [`Discovery::call`](super::Discovery::call). Dropping it unfinished counts as a failure.
#[derive(Debug)]
#[must_use = "a call that is dropped unfinished counts as a failure"]
pub struct Call {
    node: Arc<Node>,
    /// `None` outside of a rollout, and after the call has been counted.
    counted: Option<Counted>,
    unreachable: Arc<Unreachable>,
    status: Option<u16>,
}

impl Call {
    pub(super) fn new(node: Arc<Node>, counted: Option<Counted>, unreachable: Arc<Unreachable>) -> Self {
        Self { node, counted, unreachable, status: None }
    }

    /// Returns the node to call.
    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Records the head of the response; `Kenger-Outcome: failure` makes the call a failure. [End](Call::end) it after the body.
    pub fn record_response(&mut self, status: u16, headers: &HeaderMap) {
        self.status = Some(status);
        self.unreachable.record_response(&self.node);
        self.counted.iter().for_each(|counted| counted.record_head(status));
        if headers.get_all(OUTCOME_HEADER).iter().any(|value| is_marked_failed(value.as_bytes())) {
            self.count(Outcome::ServerError, false);
        }
    }

    /// Records that no connection was made. The view then avoids the node for some seconds.
    pub fn record_connect_error(&mut self, error: &(dyn Error + 'static)) {
        let mut causes = std::iter::successors(Some(error), |error| (*error).source());
        let is_refusal = causes.any(|cause| {
            cause.downcast_ref::<io::Error>().is_some_and(|it| it.kind() == io::ErrorKind::ConnectionRefused)
        });

        self.unreachable.record_failure(&self.node);
        // A caller that is cut off must count against both versions alike.
        self.count(Outcome::NoResponse, is_refusal || self.unreachable.reaches_others());
    }

    /// Ends a call whose recorded response is complete, or no longer needed.
    pub fn end(mut self) {
        let transfer = if self.status.is_some() { Outcome::Success } else { Outcome::NoResponse };
        self.count(Outcome::of_request(self.status, transfer), false);
    }

    /// Ends the call with a status alone. For another protocol than HTTP, pass 200, 400 or 500.
    pub fn finish(mut self, status: u16) {
        self.record_response(status, &HeaderMap::new());
        self.end();
    }

    fn count(&mut self, outcome: Outcome, is_rerouted: bool) {
        if let Some(counted) = self.counted.take() {
            counted.end(outcome, is_rerouted);
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let failure = if self.status.is_some() { Outcome::BrokenBody } else { Outcome::NoResponse };
        self.count(Outcome::of_request(self.status, failure), false);
    }
}
