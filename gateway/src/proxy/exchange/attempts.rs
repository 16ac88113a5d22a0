//! The attempts of one request: picks the node for each, and decides whether there is another one.

use std::sync::Arc;

use tokio::time::Instant;

use super::context::ClientContext;
use super::outcome::AttemptOutcome;
use super::shield::{Shield, WithheldResponse};
use crate::config::ATTEMPTS_MAX;
use crate::proxy::error::{ProxyError, RetryReason};
use crate::proxy::message::Request;
use crate::proxy::upstream::UpstreamConnection;
use crate::routing::{Choice, Endpoint, EndpointId, InFlight, Mark, Route, Serving, Side, Table, VersionPin};

/// The node for the next attempt.
pub(super) struct Picked<'a> {
    pub(super) connection: PickedConnection,
    pub(super) outcome: AttemptOutcome<'a>,
    /// For gateways of other services that are released together with this one.
    pub(super) mark: Option<Mark>,
    /// The node's version in the last rollout. Any further version counts as new.
    pub(super) side: Side,
    /// The node belongs to the canary, and the [`Shield`] is armed.
    pub(super) is_shielded: bool,
}

pub(super) enum PickedConnection {
    /// Over an idle connection.
    Idle(Box<UpstreamConnection>),
    /// Over a new connection.
    New(InFlight),
}

impl Picked<'_> {
    pub(super) fn endpoint(&self) -> &Endpoint {
        match &self.connection {
            PickedConnection::Idle(upstream) => &upstream.usage.endpoint,
            PickedConnection::New(in_flight) => &in_flight.endpoint,
        }
    }
}

pub(super) struct Attempts<'a> {
    context: &'a ClientContext,
    choice: Choice,
    pub(super) pin: Option<VersionPin>,
    endpoints: [Option<EndpointId>; ATTEMPTS_MAX],
    pub(super) count: usize,
    /// Retries that do not count against `attempts_max`.
    free: usize,
    shield: Shield,
    pub(super) withheld: Option<Box<WithheldResponse<'a>>>,
}

impl<'a> Attempts<'a> {
    /// Chooses the version of a request, and picks its first node.
    pub(super) fn begin(
        context: &'a ClientContext,
        request: &Request,
    ) -> Result<(Self, Picked<'a>), ProxyError> {
        let table = context.listener.table.load();
        context.timeout_policy.set(table.policy.timeouts);

        let (choice, pin) = table.choose(&request.head, &mut context.worker.random.borrow_mut());
        let is_shielded = request.is_repeatable
            && table.rollout.as_ref().is_some_and(|rollout| rollout.shields(&choice, &request.head));
        let shield = if is_shielded { Shield::Armed } else { Shield::Off };
        let mut attempts = Self {
            context,
            choice,
            pin,
            endpoints: [None; ATTEMPTS_MAX],
            count: 0,
            free: 0,
            shield,
            withheld: None,
        };

        match table.serving {
            Serving::Unavailable(why) => return Err(ProxyError::NoNode(why)),
            Serving::Panic => context.counters().panic_picks.increment(),
            Serving::Normal => {}
        }
        if table.ignores_split {
            context.counters().split_ignored.increment();
        }

        let route = attempts.pick(&table).ok_or(ProxyError::ConnectFailed)?;
        let picked = attempts.add(&table, route, request, true);
        Ok((attempts, picked))
    }

    /// Picks the node for a retry, if there may be one. `reason` is present if the failure allows an ordinary retry.
    pub(super) fn retry(
        &mut self,
        request: &Request,
        reason: Option<RetryReason>,
        was_shielded: bool,
    ) -> Option<Picked<'a>> {
        self.context.timer.record_progress();
        let table = self.context.listener.table.load();
        if !was_shielded {
            return self.retry_on_next(&table, request, reason?);
        }

        // One dead node is no reason to change the client's version.
        if reason == Some(RetryReason::Connect) {
            return self
                .retry_on_next(&table, request, RetryReason::Connect)
                .or_else(|| self.retry_on_stable(&table, request));
        }
        self.retry_on_stable(&table, request).or_else(|| self.retry_on_next(&table, request, reason?))
    }

    fn retry_on_next(&mut self, table: &Table, request: &Request, reason: RetryReason) -> Option<Picked<'a>> {
        let route = self.pick(table)?;
        self.may_retry(reason, &route.endpoint).then(|| self.add(table, route, request, false))
    }

    fn retry_on_stable(&mut self, table: &Table, request: &Request) -> Option<Picked<'a>> {
        let route = self.pick_stable(table)?;
        self.shield = Shield::Retrying;
        self.free += 1;
        self.context.counters().retries[RetryReason::CanaryFailed as usize].increment();
        Some(self.add(table, route, request, true))
    }

    /// Decides whether the request may be sent to this node. Takes the retry from the budget unless it is free.
    fn may_retry(&mut self, reason: RetryReason, next: &Endpoint) -> bool {
        let worker = &self.context.worker;
        let is_free = reason == RetryReason::Connect && !next.is_unreachable();
        let free = self.free + usize::from(is_free);
        if self.count >= ATTEMPTS_MAX || self.count - free >= worker.config.upstream.attempts_max {
            return false;
        }
        self.free = free;

        let counters = self.context.counters();
        let is_granted = is_free || worker.retry_budget.borrow_mut().withdraw(Instant::now());
        if is_granted { &counters.retries[reason as usize] } else { &counters.retries_over_budget }
            .increment();
        is_granted
    }

    /// Picks a node that was not tried yet, by weight.
    fn pick<'t>(&self, table: &'t Table) -> Option<&'t Route> {
        if self.shield == Shield::Retrying {
            return self.pick_stable(table);
        }
        table.pick(&mut self.context.worker.random.borrow_mut(), &self.choice, |endpoint| {
            self.has_tried(endpoint)
        })
    }

    fn pick_stable<'t>(&self, table: &'t Table) -> Option<&'t Route> {
        table.pick_side(&mut self.context.worker.random.borrow_mut(), Side::Old, |endpoint| {
            self.has_tried(endpoint)
        })
    }

    fn has_tried(&self, endpoint: &Endpoint) -> bool {
        self.endpoints.contains(&Some(endpoint.id))
    }

    /// Begins an attempt. It counts as in flight while `table` is still held, see `ServedNamespace::has_settled`.
    fn add(&mut self, table: &Table, route: &Route, request: &Request, uses_pool: bool) -> Picked<'a> {
        let ClientContext { worker, listener, timer, .. } = self.context;
        let Route { endpoint, version, side, .. } = route;
        let is_drawn = self.count == 0 && !table.ignores_split && self.choice.is_drawn();
        if let Some(slot) = self.endpoints.get_mut(self.count) {
            *slot = Some(endpoint.id);
        }
        self.count += 1;

        let idle = if uses_pool { worker.pool.take(endpoint.id, request.is_repeatable) } else { None };
        let new = || PickedConnection::New(InFlight::new(Arc::clone(endpoint), worker.index));
        let connection = idle.map_or_else(new, PickedConnection::Idle);
        endpoint.counters[worker.index].requests.increment();

        let traffic = &listener.table.traffic;
        let counters = traffic.of(*version, worker.index, is_drawn);
        let place = self.choice.place().filter(|_| is_drawn);
        let user = place.and_then(|place| Some((place, traffic.bad_users(*version)?)));
        let rollout = table.rollout.as_ref().filter(|_| is_drawn);
        let metered =
            rollout.and_then(|rollout| rollout.begin(worker.index, &self.choice, (*side)?, &request.head));

        Picked {
            connection,
            outcome: AttemptOutcome::begin(timer.last_progress(), counters, user, metered),
            mark: table.mark(route, place),
            side: side.unwrap_or(Side::New),
            is_shielded: self.shield == Shield::Armed && *side == Some(Side::New),
        }
    }
}
