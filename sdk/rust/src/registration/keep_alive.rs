//! The background task of a registration. It calls the registry through the trait [`Registry`], so that tests
//! can replace the registry and run in simulated time.

use std::future::Future;
use std::time::Duration;

use kenger_types::api::{HeartbeatAck, NodeAddress, NodeDeregister, NodeDrain, NodeRegister};
use kenger_types::gateway::{Delay, DrainProgress};
use kenger_types::{Node, TtlSeconds, Wait};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::failure_log::FailureLog;
use super::status::{RegistrationPhase, RegistrationStatus};
use crate::backoff::Backoff;
use crate::{Client, Error};

/// The time to live that is assumed until the registry has sent the real one.
const TTL_ASSUMED: Duration = Duration::from_secs(30);
/// The first heartbeat of a node that registers without a time to live. It comes early, because its answer
/// has the cluster's default.
const FIRST_HEARTBEAT_AFTER: Duration = Duration::from_millis(500);
/// Heartbeats within a time to live, unless [`KeepOptions::interval`] is set.
const HEARTBEATS_PER_TTL: u32 = 3;
/// The minimum of heartbeats within a time to live, whatever the interval is.
const HEARTBEATS_PER_TTL_MIN: u32 = 2;
/// The shortest interval between heartbeats, whatever [`KeepOptions::interval`] is. Retries never wait longer
/// than a part of the interval, but may always wait this long.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// The wait after the first failed attempt.
const RETRY_MIN: Duration = Duration::from_millis(200);
/// The minimum of retries within an interval.
const RETRIES_PER_INTERVAL: u32 = 4;
/// The number of endpoints that a call can try within an interval if they hang.
const ATTEMPTS_PER_INTERVAL: u32 = 2;
/// The shortest time for an endpoint to answer, whatever [`KeepOptions::interval`] is.
const ATTEMPT_TIMEOUT_MIN: Duration = Duration::from_millis(150);
/// Default of [`KeepOptions::jitter`]. Without jitter, services that start together would always send their
/// heartbeats together.
const JITTER_DEFAULT: f64 = 0.1;
/// The upper limit of [`KeepOptions::jitter`].
const JITTER_MAX: f64 = 0.5;
/// The wait after a failed request to drain.
const DRAIN_RETRY: Duration = Duration::from_millis(200);
/// Default of [`KeepOptions::drain_timeout`]. `docker stop` kills a service ten seconds after SIGTERM.
const DRAIN_TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);
/// Default of [`KeepOptions::stop_timeout`]. If the members hang, both timeouts pass, which leaves the service three seconds.
const STOP_TIMEOUT_DEFAULT: Duration = Duration::from_secs(2);

/// Options for [`Client::register_and_keep`].
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct KeepOptions {
    /// The time between two heartbeats, at least 100 ms and at most half of the node's time to live. Default: a third of it.
    pub interval: Option<Duration>,
    /// The random deviation from the interval, as a share of it: 0.1 means ±10%. At most 0.5. Default: 0.1.
    pub jitter: f64,
    /// The time that [`Registration::stop`](super::Registration::stop) waits at most until no gateway has a request in
    /// flight to the node. Zero: it does not wait. Default: 5 s.
    pub drain_timeout: Duration,
    /// The timeout of the deregistration that follows, in addition to the time that the drain has not used. Default: 2 s.
    pub stop_timeout: Duration,
    /// Seeds the random deviations, for reproducible tests.
    pub seed: Option<u64>,
}

impl Default for KeepOptions {
    fn default() -> Self {
        Self {
            interval: None,
            jitter: JITTER_DEFAULT,
            drain_timeout: DRAIN_TIMEOUT_DEFAULT,
            stop_timeout: STOP_TIMEOUT_DEFAULT,
            seed: None,
        }
    }
}

/// The calls that the task makes. `attempt_timeout` limits the time for each endpoint.
pub(super) trait Registry: Send + Sync + 'static {
    fn register(
        &self,
        node: &NodeRegister,
        attempt_timeout: Duration,
    ) -> impl Future<Output = Result<Node, Error>> + Send;
    fn heartbeat(
        &self,
        node: &NodeAddress,
        attempt_timeout: Duration,
    ) -> impl Future<Output = Result<HeartbeatAck, Error>> + Send;
    fn drain(&self, node: &NodeDrain) -> impl Future<Output = Result<DrainProgress, Error>> + Send;
    fn deregister(&self, node: &NodeDeregister) -> impl Future<Output = Result<(), Error>> + Send;
}

impl Registry for Client {
    async fn register(&self, node: &NodeRegister, attempt: Duration) -> Result<Node, Error> {
        self.with_attempt_timeout(attempt).register(node).await
    }

    async fn heartbeat(&self, node: &NodeAddress, attempt: Duration) -> Result<HeartbeatAck, Error> {
        self.with_attempt_timeout(attempt).heartbeat(node).await
    }

    async fn drain(&self, node: &NodeDrain) -> Result<DrainProgress, Error> {
        Client::drain(self, node).await
    }

    async fn deregister(&self, node: &NodeDeregister) -> Result<(), Error> {
        Client::deregister(self, node).await
    }
}

pub(super) struct KeepAlive<R> {
    registry: R,
    node: NodeRegister,
    address: NodeAddress,
    interval: Option<Duration>,
    jitter: f64,
    drain_timeout: Duration,
    random: fastrand::Rng,
    retry: Backoff,
    /// `None` until the node's own time to live or the cluster's default is known.
    ttl: Option<Duration>,
    registered: bool,
    /// How long the last registration or heartbeat took, whatever its result.
    last_call: Duration,
    failure_log: FailureLog,
    status: watch::Sender<RegistrationStatus>,
}

impl<R: Registry> KeepAlive<R> {
    pub(super) fn new(
        registry: R,
        node: NodeRegister,
        options: &KeepOptions,
        status: watch::Sender<RegistrationStatus>,
    ) -> Self {
        let address = NodeAddress { ns: node.ns.clone(), host: node.host.clone(), port: node.port };
        let ttl = node.ttl_seconds.map(ttl_duration);
        Self {
            registry,
            node,
            address,
            interval: options.interval,
            jitter: options.jitter.clamp(0.0, JITTER_MAX),
            drain_timeout: options.drain_timeout,
            random: options.seed.map_or_else(fastrand::Rng::new, fastrand::Rng::with_seed),
            retry: Backoff::new(RETRY_MIN, TTL_ASSUMED, options.seed),
            ttl,
            registered: false,
            last_call: Duration::ZERO,
            failure_log: FailureLog::default(),
            status,
        }
    }

    /// Keeps the node registered until `stop`, then drains and deregisters it.
    pub(super) async fn run(mut self, stop: CancellationToken) -> Result<(), Error> {
        while !stop.is_cancelled() {
            let began = Instant::now();
            // `stop` does not interrupt a request: a registration that arrives after the deregistration would
            // bring the node back.
            let wait = if self.registered { self.heartbeat().await } else { self.register().await };
            self.last_call = began.elapsed();

            tokio::select! {
                () = tokio::time::sleep(wait) => {}
                () = stop.cancelled() => {}
            }
        }
        let deadline = Instant::now() + self.drain_timeout;
        let is_unused = !self.registered || self.drain_timeout.is_zero() || self.drain(deadline).await;
        let NodeAddress { ns, host, port } = self.address.clone();
        let deregistered = self.registry.deregister(&NodeDeregister::new(ns, host, port)).await;
        if !is_unused {
            tokio::time::sleep_until(deadline).await;
        }
        self.status.send_modify(|status| status.phase = RegistrationPhase::Stopped);
        match deregistered {
            Err(error) if error.is_not_found() => Ok(()),
            outcome => outcome,
        }
    }

    /// Waits until no gateway has a request in flight to the node. Returns false if that is not certain.
    async fn drain(&mut self, deadline: Instant) -> bool {
        self.status.send_modify(|status| status.phase = RegistrationPhase::Draining);
        if let Ok(Some(is_unused)) = tokio::time::timeout_at(deadline, self.until_unused(deadline)).await {
            return is_unused;
        }
        tracing::warn!(
            node = %self.address,
            "still in use after {:?}; requests in flight may fail, unless the node gets more time",
            self.drain_timeout
        );
        false
    }

    /// Sends heartbeats while it waits. Returns `Some(false)` if the registry does not drain the node, and `None` if the time is up.
    async fn until_unused(&mut self, deadline: Instant) -> Option<bool> {
        let mut is_reported = false;
        while let left = deadline.saturating_duration_since(Instant::now())
            && !left.is_zero()
        {
            let NodeAddress { ns, host, port } = self.address.clone();
            let wait = Wait::at_most(left.min(self.interval()));
            match self.registry.drain(&NodeDrain::new(ns, host, port, Some(wait))).await {
                Ok(progress) if progress.drained => return Some(true),
                Ok(progress) => {
                    for Delay { gateway, reason } in &progress.waiting_for {
                        tracing::info!(node = %self.address, %gateway, reason, "waiting for a gateway");
                    }
                }
                Err(error) if self.is_transient(&error) => {
                    if !std::mem::replace(&mut is_reported, true) {
                        tracing::warn!(node = %self.address, %error, "could not drain the node, trying again");
                    }
                    tokio::time::sleep(DRAIN_RETRY).await;
                }
                Err(error) if error.is_not_found() => return Some(true),
                // The token may have been removed.
                Err(error) => {
                    tracing::warn!(node = %self.address, %error, "the node cannot be drained");
                    return Some(false);
                }
            }
            let _ = self.registry.heartbeat(&self.address, self.attempt_timeout()).await;
        }
        None
    }

    /// Registers the node and returns the wait before the next request.
    async fn register(&mut self) -> Duration {
        match self.registry.register(&self.node, self.attempt_timeout()).await {
            Ok(node) => {
                self.registered = true;
                self.node.if_revision = None;
                self.ttl = node.ttl_seconds.map(ttl_duration).or(self.ttl);
                self.confirmed();
                if node.held {
                    tracing::warn!(
                        node = %self.address,
                        "the node gets no requests until a rollout or a split gives its version a share"
                    );
                }
                self.status.send_modify(|status| status.registrations += 1);
                match self.ttl {
                    Some(_) => self.heartbeat_wait(),
                    None => FIRST_HEARTBEAT_AFTER,
                }
            }
            Err(error) => self.failed(error),
        }
    }

    /// Sends a heartbeat and returns the wait before the next request.
    async fn heartbeat(&mut self) -> Duration {
        match self.registry.heartbeat(&self.address, self.attempt_timeout()).await {
            Ok(ack) => {
                self.ttl = Some(Duration::from_secs(ack.ttl_seconds.max(1).into()));
                self.confirmed();
                self.heartbeat_wait()
            }
            Err(error) if error.is_not_found() => {
                tracing::warn!(node = %self.address, "the registry has forgotten this node, registering it again");
                self.registered = false;
                self.status.send_modify(|status| status.phase = RegistrationPhase::Registering);
                Duration::ZERO
            }
            Err(error) => self.failed(error),
        }
    }

    fn confirmed(&mut self) {
        self.retry.reset();
        self.failure_log.succeeded(&self.address);
        let ttl = self.ttl;
        self.status.send_modify(|status| {
            status.phase = RegistrationPhase::Registered;
            status.ttl = ttl;
            status.confirmed_at = Some(Instant::now());
            status.failures = 0;
            status.last_error = None;
        });
    }

    /// Records a failed attempt and returns the wait before the next one.
    fn failed(&mut self, error: Error) -> Duration {
        let wait = if self.is_transient(&error) {
            self.retry.set_max((self.interval() / RETRIES_PER_INTERVAL).max(INTERVAL_MIN));
            self.retry.next()
        } else {
            // The error needs a correction by an operator, so quick retries are of no use.
            self.heartbeat_wait()
        };
        self.failure_log.failed(&self.address, &error, wait);
        self.status.send_modify(|status| {
            status.failures = status.failures.saturating_add(1);
            status.last_error = Some(error);
        });
        wait
    }

    /// Once a member has been verified, [`Error::Untrusted`] may only mean that it is down and another one is not
    /// set up correctly.
    fn is_transient(&self, error: &Error) -> bool {
        error.is_retryable() || (self.registered && matches!(error, Error::Untrusted { .. }))
    }

    fn interval(&self) -> Duration {
        let ttl = self.ttl.unwrap_or(TTL_ASSUMED);
        let interval = self.interval.unwrap_or(ttl / HEARTBEATS_PER_TTL);
        interval.clamp(INTERVAL_MIN, ttl / HEARTBEATS_PER_TTL_MIN)
    }

    /// Grows until it suffices for distant members, up to the attempt timeout of the client.
    fn attempt_timeout(&self) -> Duration {
        (self.interval() / ATTEMPTS_PER_INTERVAL).max(ATTEMPT_TIMEOUT_MIN).max(2 * self.last_call)
    }

    /// Returns the wait before the next heartbeat: the interval with a random deviation.
    fn heartbeat_wait(&mut self) -> Duration {
        let factor = 1.0 + self.jitter * (2.0 * self.random.f64() - 1.0);
        self.interval().mul_f64(factor)
    }
}

fn ttl_duration(ttl: TtlSeconds) -> Duration {
    Duration::from_secs(ttl.get().into())
}

#[cfg(test)]
mod tests;
