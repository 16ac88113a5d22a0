//! One attempt on one node: the rules for waiting and counting that both relays follow.

use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use kenger_types::outcome::Outcome;
use kenger_types::reason;
use tokio::time::Instant;

use super::attempts::Attempts;
use super::client::After;
use super::node::Node;
use super::outcome::{AttemptOutcome, SILENCE_TIMER_MIN};
use super::request_context::RequestContext;
use super::response_head::{self, Responder};
use super::shield::Shield;
use super::websocket::WebSocketWatch;
use crate::clock::unix_now;
use crate::proxy::error::ProxyError;
use crate::proxy::frame::{ClientEnd, NodeError};
use crate::proxy::message::{NodeUrls, Request, ResponseHead, ResponseRules, Site};
use crate::proxy::stall_timer::Awaited;
use crate::proxy::upstream::UpstreamConnection;
use crate::routing::{Endpoint, InFlight, Miss, OtherVersion, PageScanner, Side, Visit};
use crate::tcp_keepalive;

/// After this many reads, other connections of the worker have their turn. One read may have 128 KiB.
pub(super) const READS_PER_TURN: usize = 4;
/// How often the gateway asks the kernel whether a silent node is still reading the request.
const READ_PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// Servers skip an unread request body up to about this size, instead of closing the connection.
const SKIPPED_BODY_BYTES_MAX: u64 = 16 << 10;

/// The reason why there is no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NoResponse {
    ClientGone,
    Error(ProxyError),
}

/// The reason why an attempt has sent nothing to the client.
pub(super) enum Failure {
    /// See [`NodeError::Unprocessed`]. Once the kernel has accepted part of a request, nothing in HTTP/1 proves this: a node
    /// that has sent a FIN may still be reading (RFC 9293, section 3.6.1).
    Unprocessed,
    /// See [`NodeError::Reset`].
    Reset,
    NoResponse(NoResponse),
    /// The [shield](super::shield) withholds the response with this head and its unedited text.
    Withheld(Box<(ResponseHead, Vec<u8>, Option<Miss>)>),
}

impl From<ProxyError> for Failure {
    fn from(error: ProxyError) -> Self {
        Failure::NoResponse(NoResponse::Error(error))
    }
}

impl From<NodeError> for Failure {
    fn from(error: NodeError) -> Self {
        match error {
            NodeError::Unprocessed => Failure::Unprocessed,
            NodeError::Reset => Failure::Reset,
            NodeError::Disconnected => ProxyError::Disconnected.into(),
            NodeError::BadResponse => ProxyError::BadResponse.into(),
            NodeError::Unsendable => {
                ProxyError::BadRequest("the request cannot be sent over HTTP/2; shorten its URL").into()
            }
        }
    }
}

pub(super) struct FailedAttempt {
    pub(super) failure: Failure,
    pub(super) node: Node,
}

/// The side that has failed while a body was forwarded. A malformed body is a failure of its sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failed {
    Sender,
    Receiver,
    /// The node has sent nothing for a long time. An event stream may have no events.
    Silent,
}

pub(super) struct Attempt<'a> {
    pub(super) context: &'a RequestContext<'a>,
    pub(super) attempts: &'a Attempts<'a>,
    pub(super) request: &'a Request,
    pub(super) outcome: &'a AttemptOutcome,
    side: Side,
    pub(super) is_shielded: bool,
    pub(super) is_new_connection: bool,
    /// See [`ResponseRules::is_private`].
    pub(super) is_private: bool,
    /// The node has read nothing for a [`READ_PROBE_INTERVAL`].
    pub(super) has_stopped_reading: bool,
    miss: Option<Miss>,
}

impl<'a> Attempt<'a> {
    pub(super) fn new(
        attempts: &'a Attempts<'a>,
        request: &'a Request,
        outcome: &'a AttemptOutcome,
        side: Side,
    ) -> Self {
        Self {
            context: attempts.context,
            attempts,
            request,
            outcome,
            side,
            is_shielded: false,
            is_new_connection: false,
            is_private: false,
            has_stopped_reading: false,
            miss: None,
        }
    }

    /// Returns the rules for a response that arrives now.
    pub(super) fn rules(&self, has_whole_request: bool) -> ResponseRules {
        let mut rules = self.request.client;
        rules.is_sending = !has_whole_request;
        rules.is_private = self.is_private;
        rules.keeps_connection &= !self.context.client.worker.is_stopping.get();
        rules
    }

    /// Ready when the wait for the response head is over. `is_reading` returns whether the node has read on since the last call.
    pub(super) fn poll_head_timeout(
        &mut self,
        cx: &mut Context<'_>,
        awaits_client: bool,
        mut is_reading: impl FnMut() -> bool,
    ) -> Poll<ProxyError> {
        let timer = self.context.timer;
        let mut poll_stalled = |limit| loop {
            ready!(timer.poll_stalled(limit, cx));
            if !is_reading() {
                return Poll::Ready(());
            }
            timer.record_progress();
        };

        timer.set_awaited(if awaits_client { Awaited::RequestBody } else { Awaited::Other });
        if !awaits_client && !self.has_stopped_reading {
            self.has_stopped_reading = poll_stalled(READ_PROBE_INTERVAL).is_ready();
        }
        ready!(poll_stalled(self.context.response_timeout.get()));
        Poll::Ready(if awaits_client { ProxyError::ClientBodyTimeout } else { ProxyError::ResponseTimeout })
    }

    /// Returns whether TCP keepalive would reveal a vanished node sooner than the response timeout.
    pub(super) fn needs_keepalive(&self) -> bool {
        self.context.response_timeout.get() > tcp_keepalive::DETECTION_TIME
    }

    /// Charges the time until the next poll to the node. During a rollout, schedules a poll for when its silence must be reported.
    pub(super) fn await_node(&self, cx: &mut Context<'_>, client: &dyn ClientEnd, endpoint: &Endpoint) {
        let timer = self.context.timer;
        let Some(silence) = self.outcome.await_node(timer.last_progress()) else { return };
        if timer.poll_stalled(silence, cx).is_ready() {
            cx.waker().wake_by_ref();
        }

        // The client's last bytes are still forwarded, but nobody waits for the response.
        if timer.last_progress().elapsed() >= SILENCE_TIMER_MIN && client.has_left(cx) {
            self.outcome.finish(Outcome::Abandoned, endpoint);
        }
    }

    /// Records the arrival of the response head.
    pub(super) fn record_head(&self, endpoint: &Arc<Endpoint>, head: &ResponseHead, now: Instant) {
        endpoint.record_success(self.is_new_connection);
        endpoint.record_response_time(self.context.client.worker.index, now);
        if self.is_new_connection {
            self.context.client.worker.pool.record_first_response(endpoint, head.keep_alive);
        }
        self.outcome.record_head(now);
        if head.is_marked_failed && Outcome::of_status(head.status) != Outcome::ServerError {
            self.outcome.fail(reason::marked_failed(), endpoint);
        }
    }

    /// Counts the status of a response that is not gRPC.
    pub(super) fn record_status(&self, endpoint: &Endpoint, status: u16) {
        endpoint.count_response(self.context.client.worker.index, status);
        // How a miss counts depends on its retry.
        if self.miss.is_none() {
            self.outcome.record_status(status);
        }
    }

    /// Returns whether the node's connection stays open. A node that rejects a large body may close it without notice, and the next
    /// request would race with that. A login needs the connection after its 401.
    pub(super) fn node_keeps_connection(&self, head: &ResponseHead) -> bool {
        let is_small = || self.request.body_bytes.is_some_and(|bytes| bytes <= SKIPPED_BODY_BYTES_MAX);
        // Such a request has `Connection: close`.
        let closes = self.request.asks_upgrade && self.request.body_bytes != Some(0);
        head.node_keeps_connection && !closes && (head.status < 400 || self.is_private || is_small())
    }

    /// Returns whether another response may be better for the client. Must precede [`Attempt::record_status`].
    #[inline]
    pub(super) fn withholds(&mut self, status: u16, text: &[u8]) -> bool {
        let Attempts { pin, shield, destination, .. } = self.attempts;
        destination.table.home.learn(&self.request.head, status, text);
        if self.attempts.is_sampled {
            self.learn_url(status, text);
        }
        if matches!(status, 302 | 303) {
            self.outcome.record_redirect(&self.request.head, text);
        }
        if let Some(pin) = pin {
            let can_retry = *shield != Shield::Retrying && (self.request.is_repeatable || pin.keeps_body());
            self.miss = pin.inspect(self.side, status, text).filter(|_| can_retry);

            // Only a success replaces the miss of a read. A write that is no miss has run, so its response always does.
            let is_read_retry = matches!(shield, Shield::Seeking(_)) && self.request.is_repeatable;
            if self.miss.is_some() || (is_read_retry && !pin.replaces_miss(status)) {
                return true;
            }
        }
        self.is_shielded && Outcome::of_status(status) == Outcome::ServerError
    }

    #[cold]
    fn learn_url(&self, status: u16, text: &[u8]) {
        let destination = &self.attempts.destination;
        let Ok(target) = str::from_utf8(self.request.head.method_and_target().1) else { return };
        let visit = Visit {
            request: self.request.received(),
            target,
            is_restricted: self.request.is_privileged
                || destination.route.as_ref().is_some_and(|route| route.spec.is_restricted()),
            status,
            response: text,
            duration: self.outcome.began.elapsed(),
            at: unix_now(),
        };

        let mut sample = destination.table.history.lock();
        let table = destination.table.load();
        sample.names.learn(&visit);
        if table.rollout.is_none() || self.side == Side::Old {
            sample.learn_from_stable(&visit, table.replays(target));
        }
    }

    #[cold]
    pub(super) fn withhold(&self, mut head: ResponseHead, text: &[u8]) -> Failure {
        head.node_keeps_connection = self.node_keeps_connection(&head);
        Failure::Withheld(Box::new((head, text.to_vec(), self.miss)))
    }

    pub(super) fn page_scanner(&self, text: &[u8]) -> Option<PageScanner> {
        self.attempts.pin.as_ref()?.scanner(self.side, text)
    }

    pub(super) fn edit_head(&self, endpoint: &Endpoint, head: &ResponseHead, text: &mut Vec<u8>) {
        if head.has_url {
            self.rewrite_urls(endpoint, text);
        }

        let responder = Responder {
            pin: self.attempts.pin.as_ref(),
            side: self.side,
            session: self.attempts.session_node(),
        };
        response_head::edit(self.context, Some(self.request), Some(responder), head.status, text);
    }

    #[cold]
    fn rewrite_urls(&self, endpoint: &Endpoint, text: &mut Vec<u8>) {
        let urls = NodeUrls {
            public: Site { is_https: self.request.origin.is_https, authority: self.request.host() },
            node: Site {
                is_https: endpoint.transport.protocol.is_tls(),
                authority: endpoint.authority.as_bytes(),
            },
            sent_host: self.request.head.values("host").next().unwrap_or_default(),
            prefix: self.attempts.destination.stripped_prefix(),
            is_exact: self.attempts.destination.strips_exact_path,
        };
        urls.rewrite(text);
    }

    /// Makes this response the one that the client gets. No retry is possible afterwards.
    pub(super) fn commit(&self, endpoint: &Endpoint, status: u16, now: Instant) {
        let class = Outcome::of_status(status);
        if let Some(mut withheld) = self.attempts.withheld.take() {
            match &mut withheld.miss {
                Some(miss) => miss.other = OtherVersion::Served,
                None => withheld.outcome.record_retry(class == Outcome::ServerError),
            }
            withheld.discard(&self.context.client.worker);
        }

        self.context.count_response(status, now);
        if matches!(class, Outcome::ClientError | Outcome::ServerError) {
            self.outcome.finish(class, endpoint);
        }
    }

    /// Hands the node's connection over after an upgrade.
    pub(super) fn tunnel(&self, mut upstream: Box<UpstreamConnection>) -> After {
        upstream.usage.mark_as_stream();
        let node = &upstream.usage.endpoint.authority;
        let watch = self.outcome.take_metered().map(|attempt| Box::new(WebSocketWatch::new(attempt, node)));
        After::Tunnel(upstream, watch)
    }

    fn has_opened_websocket(&self) -> bool {
        self.outcome.is_upgrade()
            && self.request.head.values("upgrade").any(|protocol| protocol.eq_ignore_ascii_case(b"websocket"))
    }

    /// Counts how the response body has ended.
    pub(super) fn finish(&self, usage: &InFlight, transferred: Result<(), Failed>) {
        let transfer = match transferred {
            // The tunnel decides.
            Ok(()) if self.has_opened_websocket() => return,
            Ok(()) => Outcome::Success,
            Err(Failed::Receiver) => Outcome::Abandoned,
            Err(Failed::Silent) => Outcome::StalledBody,
            Err(Failed::Sender) => {
                usage.fail();
                Outcome::BrokenBody
            }
        };
        self.outcome.finish(transfer, &usage.endpoint);
    }
}
