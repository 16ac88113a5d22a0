//! Limits of concurrent requests, separate for each kind: heartbeats are served while lists pile up.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use kenger_cluster::read_pool::DOWNLOADS_MAX;
use kenger_cluster::turns::{Turn, Turns};
use kenger_types::ErrorCode;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::caller::Caller;
use super::quota::{Quota, Reservation};
use crate::error::HttpError;
use crate::token::TokenHash;

const HEARTBEATS_MAX: usize = 8_192;
/// Reports of direct callers per second, and in flight. During an election, they leave half of the permits to heartbeats.
const CALL_REPORTS_MAX: usize = HEARTBEATS_MAX / 2;
const WRITES_MAX: usize = 4_096;
/// A token for some namespaces must not fill the leader's queue of proposals, even through five members.
const SCOPED_PROPOSALS_MAX: usize = 1_024;
/// The nodes in the pending heartbeats of such tokens. A follower queues as many for the leader.
const SCOPED_HEARTBEAT_NODES_MAX: usize = 100_000;
const READS_MAX: usize = 1_024;
const POLLS_MAX: usize = 20_000;
const WATCH_STREAMS_MAX: usize = 20_000;
/// Memory for the bodies of requests that are not answered yet.
const BODIES_MAX_BYTES: usize = 256 << 20;
/// Large bodies of one token that are parsed concurrently. Each may take 60 MB meanwhile.
const PARSES_MAX: usize = 2;
/// As [`BODIES_MAX_BYTES`], for adapters. It is separate because their token may be in the body, so that anyone can use it up.
const ADAPTER_BODIES_MAX_BYTES: usize = 64 << 20;
/// Heartbeats and health checks are smaller than this, and work even then.
const ADAPTER_BODY_ALLOWANCE_BYTES: usize = 4 << 10;

/// The kind of a request. Each has a limit of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// Health, readiness and metrics: unlimited, because an overloaded member must answer them.
    Probe,
    Heartbeat,
    Write,
    /// Lists, and the beginning of a watch stream.
    Read,
    /// May wait for an event, for as long as the client asks.
    Poll,
}

pub(crate) struct RequestLimits {
    heartbeats: Arc<Quota>,
    writes: Arc<Quota>,
    reads: Arc<Quota>,
    polls: Arc<Quota>,
    watch_streams: Arc<Quota>,
    bodies: Arc<Quota>,
    adapter_bodies: Arc<Quota>,
    heartbeat_nodes: Arc<Quota>,
    call_reports: Arc<Quota>,
    /// Keeps the reservation of each report for a second.
    recent_call_reports: Mutex<VecDeque<(Instant, Arc<Reservation>)>>,
    proposals: Turns<Option<TokenHash>>,
    config_writes: Turns<Option<TokenHash>>,
    parses: Turns<Option<TokenHash>>,
    backups: Turns<()>,
}

impl RequestLimits {
    /// `connections_max` is the limit of the listener.
    pub(crate) fn new(connections_max: usize) -> Self {
        Self {
            heartbeats: Quota::new(HEARTBEATS_MAX),
            writes: Quota::new(WRITES_MAX),
            reads: Quota::new(READS_MAX),
            // Polls and streams occupy a connection for long: an eighth of all remains for other requests.
            polls: Quota::new(POLLS_MAX.min(connections_max / 4)),
            watch_streams: Quota::new(WATCH_STREAMS_MAX.min(connections_max / 8 * 5)),
            bodies: Quota::new(BODIES_MAX_BYTES),
            adapter_bodies: Quota::new(ADAPTER_BODIES_MAX_BYTES),
            heartbeat_nodes: Quota::new(SCOPED_HEARTBEAT_NODES_MAX),
            call_reports: Quota::new(CALL_REPORTS_MAX),
            recent_call_reports: Mutex::default(),
            proposals: Turns::new(SCOPED_PROPOSALS_MAX),
            config_writes: Turns::new(1),
            parses: Turns::new(PARSES_MAX),
            backups: Turns::new(DOWNLOADS_MAX),
        }
    }

    pub(crate) fn of(&self, kind: RequestKind) -> Option<&Arc<Quota>> {
        match kind {
            RequestKind::Probe => None,
            RequestKind::Heartbeat => Some(&self.heartbeats),
            RequestKind::Write => Some(&self.writes),
            RequestKind::Read => Some(&self.reads),
            RequestKind::Poll => Some(&self.polls),
        }
    }

    /// Reserves a place for a request of this kind; probes need none.
    pub(crate) fn reserve(
        &self,
        kind: RequestKind,
        caller: &Caller,
    ) -> Result<Option<Reservation>, HttpError> {
        self.of(kind).map(|quota| reserve(quota, caller)).transpose()
    }

    /// Reserves a place for a watch stream. The stream holds it until it ends.
    pub(crate) fn reserve_watch_stream(&self, caller: &Caller) -> Result<Reservation, HttpError> {
        reserve(&self.watch_streams, caller)
    }

    /// Reserves room for the nodes of a batch of heartbeats, if the caller's token is limited to some namespaces.
    pub(crate) fn reserve_heartbeat_nodes(
        &self,
        caller: &Caller,
        nodes: usize,
    ) -> Result<Reservation, HttpError> {
        let mut reservation = self.heartbeat_nodes.reserve_nothing(caller);
        (!caller.is_scoped() || reservation.grow(nodes)).then_some(reservation).ok_or_else(too_many)
    }

    /// Counts the report of a direct caller until the result is dropped, and at least for a second.
    pub(crate) fn reserve_call_report(&self, caller: &Caller) -> Result<Arc<Reservation>, HttpError> {
        let now = Instant::now();
        let mut recent = self.recent_call_reports.lock();
        while recent.front().is_some_and(|(at, _)| now - *at >= Duration::from_secs(1)) {
            recent.pop_front();
        }

        let reservation = Arc::new(reserve(&self.call_reports, caller)?);
        recent.push_back((now, Arc::clone(&reservation)));
        Ok(reservation)
    }

    /// Waits while a token for some namespaces has too many proposals in flight.
    pub(crate) async fn proposal_turn(&self, caller: &Caller) -> Option<Turn> {
        if caller.is_scoped() { Some(self.proposals.take(caller.token_hash()).await) } else { None }
    }

    /// Waits for the token's other writes of the configuration.
    pub(crate) async fn config_turn(&self, caller: &Caller) -> Turn {
        self.config_writes.take(caller.token_hash()).await
    }

    /// Waits while too many large bodies of the token are being parsed.
    pub(crate) async fn parse_turn(&self, caller: &Caller) -> Turn {
        self.parses.take(caller.token_hash()).await
    }

    /// Waits while too many backups are being sent. Each occupies a thread of the read pool.
    pub(crate) async fn backup_turn(&self) -> Turn {
        self.backups.take(()).await
    }

    /// Returns a reservation of no memory, which grows while a body arrives.
    pub(crate) fn reserve_body(&self, caller: &Caller) -> Reservation {
        self.bodies.reserve_nothing(caller)
    }

    /// As [`Self::reserve_body`], for a request to an adapter.
    pub(crate) fn reserve_adapter_body(&self) -> Reservation {
        self.adapter_bodies.reserve_nothing(&Caller::default()).with_allowance(ADAPTER_BODY_ALLOWANCE_BYTES)
    }

    pub(crate) fn watch_streams(&self) -> Arc<Quota> {
        Arc::clone(&self.watch_streams)
    }
}

fn reserve(quota: &Arc<Quota>, caller: &Caller) -> Result<Reservation, HttpError> {
    quota.reserve_one(caller).ok_or_else(too_many)
}

fn too_many() -> HttpError {
    let message = "too many requests of this kind are in progress; try again, or ask another member";
    HttpError::new(ErrorCode::TooManyRequests, message)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::access::testing::scoped;
    use crate::token::Role;

    #[tokio::test(start_paused = true)]
    async fn reports_of_calls_have_a_rate_that_one_token_cannot_use_up() {
        let limits = RequestLimits::new(1_000);
        let [shop, pay] = ["shop", "pay"].map(|ns| scoped(ns, Role::Register));
        let accepted = |caller| std::iter::from_fn(|| limits.reserve_call_report(caller).ok()).count();

        assert_eq!(accepted(&shop), CALL_REPORTS_MAX * 8 / 9);
        assert!(accepted(&pay) > 0);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(accepted(&shop), CALL_REPORTS_MAX * 8 / 9);
    }

    #[test]
    fn a_token_for_one_namespace_leaves_room_in_the_queues_of_heartbeats_and_proposals() {
        let limits = RequestLimits::new(1_000);
        let [shop, pay] = ["shop", "pay"].map(|ns| scoped(ns, Role::Register));

        let batches: Vec<_> =
            std::iter::from_fn(|| limits.reserve_heartbeat_nodes(&shop, 5_000).ok()).collect();
        let turns: Vec<_> = std::iter::from_fn(|| limits.proposal_turn(&shop).now_or_never()).collect();
        assert_eq!((batches.len(), turns.len()), (17, SCOPED_PROPOSALS_MAX));

        for other in [pay, Caller::default()] {
            assert!(limits.reserve_heartbeat_nodes(&other, 5_000).is_ok());
            assert!(limits.proposal_turn(&other).now_or_never().is_some());
        }
    }
}
