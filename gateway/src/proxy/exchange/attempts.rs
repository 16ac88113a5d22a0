//! The attempts of one request: picks the node for each, and decides whether there is another one.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kenger_types::outcome::Outcome;
use tokio::time::Instant;

use super::outcome::{Account, AttemptOutcome};
use super::request_context::RequestContext;
use super::shield::{Shield, WithheldResponse};
use crate::config::ATTEMPTS_MAX;
use crate::head::RequestHead;
use crate::proxy::dispatch::Destination;
use crate::proxy::error::{ProxyError, RetryReason};
use crate::routing::{
    Backend, Choice, Endpoint, EndpointId, InFlight, Mark, NoNodeReason, NodeKey, Serving, Session, Side,
    Table, VersionPin,
};

/// Longest wait for a connection while there are nodes that were not tried. It limits the delay of the first
/// requests to a machine that has just failed.
const CONNECT_PATIENCE: Duration = Duration::from_millis(500);

/// The node for the next attempt.
pub(super) struct Picked<C> {
    /// The result of the caller's `claim`, see [`Attempts::begin`].
    pub(super) connection: C,
    pub(super) outcome: AttemptOutcome,
    /// For gateways of other services that are released together with this one.
    pub(super) mark: Option<Mark>,
    /// The node's version in the last rollout. Any further version counts as new.
    pub(super) side: Side,
    /// The node belongs to the canary, and the [`Shield`] is armed.
    pub(super) is_shielded: bool,
}

pub(super) struct Attempts<'a> {
    pub(super) context: &'a RequestContext<'a>,
    pub(super) destination: Rc<Destination>,
    choice: Choice,
    pub(super) pin: Option<VersionPin>,
    session: Option<Session>,
    /// The node of the latest attempt.
    node_key: NodeKey,
    endpoints: [Option<EndpointId>; ATTEMPTS_MAX],
    count: usize,
    /// Retries that do not count against `attempts_max`.
    free: usize,
    /// The namespace's history learns from the latest attempt.
    pub(super) is_sampled: bool,
    pub(super) shield: Shield,
    pub(super) withheld: Cell<Option<Box<WithheldResponse>>>,
}

impl<'a> Attempts<'a> {
    pub(super) fn new(context: &'a RequestContext<'a>, destination: Rc<Destination>) -> Self {
        Self {
            context,
            destination,
            choice: Choice::Random,
            pin: None,
            session: None,
            node_key: NodeKey::default(),
            endpoints: [None; ATTEMPTS_MAX],
            count: 0,
            free: 0,
            is_sampled: false,
            shield: Shield::Off,
            withheld: Cell::new(None),
        }
    }

    /// Chooses the version of a request, and picks its first node. `claim` must count the attempt as in flight; its flag
    /// allows an idle connection.
    pub(super) fn begin<C>(
        &mut self,
        head: &RequestHead,
        is_repeatable: bool,
        claim: impl Fn(&Arc<Endpoint>, bool) -> C,
    ) -> Result<Picked<C>, ProxyError> {
        let client = self.context.client;
        let table = self.destination.table.load();
        self.choose(&table, head);
        if is_repeatable && table.rollout.as_ref().is_some_and(|rollout| rollout.shields(&self.choice, head))
        {
            self.shield = Shield::Armed;
        }

        match table.serving {
            Serving::Unavailable(why) if !table.serves_by_rule(&self.choice) => {
                return Err(ProxyError::NoNode(why));
            }
            Serving::Panic => client.counters().panic_picks.increment(),
            Serving::Normal | Serving::Unavailable(_) => {}
        }
        client.worker.retry_budget.borrow_mut().deposit();
        if table.ignores_split {
            client.counters().split_ignored.increment();
        }

        let backend =
            self.pick_logged_in(&table).or_else(|| self.pick(&table)).ok_or(ProxyError::ConnectFailed)?;
        if !self.may_send(backend, head) {
            return Err(ProxyError::NoNode(NoNodeReason::OnlyRejected));
        }
        Ok(self.add(&table, backend, head, claim(&backend.endpoint, true)))
    }

    /// Makes the decisions that hold for all attempts in one namespace.
    fn choose(&mut self, table: &Table, head: &RequestHead) {
        self.context.set_timeouts(table.policy.timeouts, self.destination.timeout);

        let random = &mut self.context.client.worker.random.borrow_mut();
        self.session = table.session(head, random);
        (self.choice, self.pin) = table.choose(head, self.session.as_mut(), random);
        if let Some(rollout) = &table.rollout
            && self.pin.is_none()
            && self.session.is_none()
        {
            rollout.withdraw_untracked(&mut self.choice);
        }
    }

    /// Returns the session with the node on which it continues. A detour to the other version of a rollout moves no session.
    pub(super) fn session_node(&self) -> Option<(&Session, NodeKey)> {
        let session = self.session.as_ref()?;
        let is_detour = self.shield.detour().is_some() || self.pin.as_ref().is_some_and(VersionPin::is_asset);
        (!is_detour).then_some((session, self.node_key))
    }

    /// Sends further attempts to the route's current destination. Returns whether its namespace is still the same.
    pub(super) fn follow(&mut self, destination: Rc<Destination>, head: &RequestHead) -> bool {
        let is_same = Arc::ptr_eq(&destination.table, &self.destination.table);
        self.context.set_destination(&destination);
        self.destination = destination;

        if !is_same {
            self.shield = Shield::Off;
            self.choose(&self.destination.table.load(), head);
        }
        is_same
    }

    /// Picks the node for a retry, if there may be one. `reason` is present if the failure allows an ordinary retry.
    pub(super) fn retry<C>(
        &mut self,
        head: &RequestHead,
        reason: Option<RetryReason>,
        was_shielded: bool,
        claim: impl Fn(&Arc<Endpoint>, bool) -> C,
    ) -> Option<Picked<C>> {
        self.context.timer.record_progress();
        let table = self.destination.table.load();
        let backend = if !was_shielded {
            self.retry_on_next(&table, reason?)
        } else if reason == Some(RetryReason::Connect) {
            // One dead node is no reason to change the client's version.
            self.retry_on_next(&table, RetryReason::Connect).or_else(|| self.retry_on_stable(&table))
        } else {
            self.retry_on_stable(&table).or_else(|| self.retry_on_next(&table, reason?))
        };
        let backend = backend.filter(|backend| self.may_send(backend, head))?;

        let uses_idle = was_shielded && self.shield == Shield::Retrying;
        Some(self.add(&table, backend, head, claim(&backend.endpoint, uses_idle)))
    }

    /// Picks a node of `side`, after a miss of the other version.
    pub(super) fn seek<C>(
        &mut self,
        head: &RequestHead,
        side: Side,
        claim: impl Fn(&Arc<Endpoint>, bool) -> C,
    ) -> Option<Picked<C>> {
        self.context.timer.record_progress();
        let table = self.destination.table.load();
        let backend = self.begin_detour(&table, Shield::Seeking(side), RetryReason::VersionSkew)?;
        self.may_send(backend, head).then(|| self.add(&table, backend, head, claim(&backend.endpoint, true)))
    }

    /// A rejected version gets only reads, unless a rule of the split asks for it. Tables pick it last, so no other node is left.
    #[inline]
    fn may_send(&self, backend: &Backend, head: &RequestHead) -> bool {
        !backend.is_rejected
            || head.is_read()
            || matches!(&self.choice, Choice::Version(version) if version.as_str() == &*backend.version_name)
    }

    /// Connects to the picked node by `open`. Gives up early if there are nodes that were not tried.
    pub(super) async fn connect<C, F: Future<Output = Result<C, ProxyError>>>(
        &self,
        usage: InFlight,
        outcome: &AttemptOutcome,
        open: impl FnOnce(InFlight, Duration) -> F,
    ) -> Result<C, ProxyError> {
        let RequestContext { client, timer, .. } = self.context;
        let timeout = {
            let table = self.destination.table.load();
            let timeout = client.worker.config.timeouts(table.policy.timeouts).connect;
            let has_others = table.endpoints().take(ATTEMPTS_MAX).count() > self.count;
            if has_others { timeout.min(CONNECT_PATIENCE) } else { timeout }
        };

        // Connecting does not count as silence: a canary with little traffic has fewer pooled connections.
        let endpoint = Arc::clone(&usage.endpoint);
        let connected = open(usage, timeout).await;
        timer.record_progress();

        connected.inspect_err(|error| match error {
            // The name has other addresses than the table had, which is not the version's fault.
            ProxyError::ResolveFailed if !endpoint.is_live() => outcome.dismiss(),
            _ => outcome.finish(Outcome::NoResponse, &endpoint),
        })
    }

    fn retry_on_next<'t>(&mut self, table: &'t Table, reason: RetryReason) -> Option<&'t Backend> {
        self.pick(table).filter(|backend| self.may_retry(reason, &backend.endpoint))
    }

    fn retry_on_stable<'t>(&mut self, table: &'t Table) -> Option<&'t Backend> {
        self.begin_detour(table, Shield::Retrying, RetryReason::CanaryFailed)
    }

    fn begin_detour<'t>(
        &mut self,
        table: &'t Table,
        shield: Shield,
        reason: RetryReason,
    ) -> Option<&'t Backend> {
        let backend = self.pick_side(table, shield.detour()?)?;
        self.shield = shield;
        self.free += 1;
        self.context.client.counters().retries[reason as usize].increment();
        Some(backend)
    }

    /// Decides whether the request may be sent to this node. Takes the retry from the budget unless it is free.
    fn may_retry(&mut self, reason: RetryReason, next: &Endpoint) -> bool {
        let worker = &self.context.client.worker;
        let is_free = reason == RetryReason::Connect && !next.is_unreachable();
        let free = self.free + usize::from(is_free);
        if self.count >= ATTEMPTS_MAX || self.count - free >= worker.config.upstream.attempts_max {
            return false;
        }
        self.free = free;

        let counters = self.context.client.counters();
        let is_granted = is_free || worker.retry_budget.borrow_mut().withdraw(Instant::now());
        if is_granted { &counters.retries[reason as usize] } else { &counters.retries_over_budget }
            .increment();
        is_granted
    }

    /// Picks the node at which the client's connection has logged in, as long as that node serves.
    #[inline]
    fn pick_logged_in<'t>(&self, table: &'t Table) -> Option<&'t Backend> {
        let logins = &self.context.client.logins;
        if logins.is_empty() {
            return None;
        }

        // A version that was merely drawn must not separate the steps of a login.
        let needs_side = matches!(self.choice, Choice::Released(..))
            || self.pin.as_ref().is_some_and(VersionPin::is_asset);
        let side = self.choice.side().filter(|_| needs_side);
        table
            .serving_backends(&self.choice)
            .filter(|backend| side.is_none() || backend.side == side)
            .filter_map(|backend| Some((logins.recency(backend.endpoint.id)?, backend)))
            .max_by_key(|(recency, _)| *recency)
            .map(|(_, backend)| backend)
    }

    /// Picks a node that was not tried yet.
    fn pick<'t>(&self, table: &'t Table) -> Option<&'t Backend> {
        if let Some(side) = self.shield.detour() {
            return self.pick_side(table, side);
        }

        let random = &mut self.context.client.worker.random.borrow_mut();
        table.pick(random, &self.choice, self.session.as_ref(), |endpoint| self.has_tried(endpoint))
    }

    fn pick_side<'t>(&self, table: &'t Table, side: Side) -> Option<&'t Backend> {
        let random = &mut self.context.client.worker.random.borrow_mut();
        table.pick_side(random, side, self.session.as_ref(), |endpoint| self.has_tried(endpoint))
    }

    fn has_tried(&self, endpoint: &Endpoint) -> bool {
        self.endpoints.contains(&Some(endpoint.id))
    }

    /// Begins an attempt. It counts as in flight while `table` is still held, see `ServedNamespace::has_settled`.
    fn add<C>(&mut self, table: &Table, backend: &Backend, head: &RequestHead, connection: C) -> Picked<C> {
        let RequestContext { client, timer, .. } = self.context;
        let worker = client.worker.index;
        let Backend { endpoint, version, side, .. } = backend;
        let is_drawn = self.count == 0 && !table.ignores_split && self.choice.is_drawn();
        if let Some(slot) = self.endpoints.get_mut(self.count) {
            *slot = Some(endpoint.id);
        }
        self.count += 1;
        self.node_key = backend.key;
        self.context.record_attempt(backend);
        endpoint.counters[worker].requests.increment();

        let account =
            Account { destination: Rc::clone(&self.destination), version: *version, worker, is_drawn };
        let history = &self.destination.table.history;
        self.is_sampled = is_drawn && history.samples(timer.last_progress(), head);
        let metered = match &table.rollout {
            _ if !is_drawn => None,
            Some(rollout) => side.and_then(|side| rollout.begin(worker, &self.choice, side, head)),
            None => (self.is_sampled && table.sole_version == Some(*version))
                .then(|| history.begin(timer.last_progress(), head)),
        };

        Picked {
            connection,
            outcome: AttemptOutcome::begin(timer.last_progress(), account, metered),
            mark: table.mark(backend, self.choice.place().filter(|_| is_drawn)),
            side: side.unwrap_or(Side::New),
            is_shielded: self.shield == Shield::Armed && *side == Some(Side::New),
        }
    }
}
