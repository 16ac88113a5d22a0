//! While this member leads: sends the oldest event of the outbox, and then removes it through the Raft log.

use std::sync::Arc;
use std::time::Duration;

use kenger_outbound::webhook::{Retries, Webhook};
use kenger_types::Timestamp;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::message;
use crate::Member;
use crate::state::outbox::{Event, EventId};
use crate::state::{Actor, Command, Schema};

/// Interval between looks at the outbox, and the minimum pause between requests.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Older events are dropped. This bounds the retries across restarts and leader changes.
const EVENT_AGE_MAX: Duration = Duration::from_secs(3_600);

/// The counters of the webhook, which the API exports.
#[derive(Debug, Clone, Default)]
pub struct WebhookMetrics {
    pub delivered: Counter,
    pub dropped: Counter,
    pub failed_requests: Counter,
}

/// The progress with one event.
#[derive(Default)]
struct Delivery {
    id: Option<EventId>,
    retries: Retries,
    /// The event was delivered or dropped. It is not sent again if its removal fails.
    is_settled: bool,
}

pub struct Dispatcher {
    member: Member,
    metrics: WebhookMetrics,
    /// Since when this process has had a webhook.
    enabled_at: Timestamp,
    delivery: Delivery,
}

impl Dispatcher {
    pub fn new(member: Member, metrics: WebhookMetrics) -> Self {
        Self { enabled_at: member.wall_clock(), member, metrics, delivery: Delivery::default() }
    }

    /// Runs until `stop` is cancelled. A request in flight is completed, so that the next leader does not repeat it.
    pub async fn run(mut self, mut settings: watch::Receiver<Option<Arc<Webhook>>>, stop: CancellationToken) {
        while !stop.is_cancelled() {
            let webhook = settings.borrow_and_update().clone();
            let pause = match &webhook {
                Some(webhook) => self.step(webhook).await.max(POLL_INTERVAL),
                None => Duration::MAX,
            };

            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                Ok(()) = settings.changed() => {}
                () = stop.cancelled() => {}
            }
            if webhook.is_none() {
                self.enabled_at = self.member.wall_clock();
            }
        }
    }

    /// Makes at most one request. Returns the pause before the next step.
    async fn step(&mut self, webhook: &Webhook) -> Duration {
        let Some(event) = self.next_event().await else { return Duration::ZERO };
        if self.delivery.id != Some(event.id) {
            self.delivery = Delivery { id: Some(event.id), ..Delivery::default() };
        }

        let age_ms = self.member.wall_clock().unix_ms().saturating_sub(event.time.unix_ms());
        let pause = if self.delivery.is_settled {
            Duration::ZERO
        } else if Duration::from_millis(age_ms) > EVENT_AGE_MAX {
            self.give_up(&event, &format!("not delivered within {EVENT_AGE_MAX:?}"));
            Duration::ZERO
        } else {
            self.attempt(webhook, &event).await.unwrap_or_default().max(webhook.interval())
        };

        if self.delivery.is_settled {
            self.propose(Command::RemoveEvent { id: event.id }).await;
        }
        pause
    }

    /// Returns the oldest event, if this member is to send it.
    async fn next_event(&self) -> Option<Arc<Event>> {
        let state = self.member.state();
        if state.schema() < Schema::V4 || !self.member.is_ready() {
            return None;
        }
        if !state.outbox().is_subscribed() {
            self.propose(Command::SubscribeEvents { since: self.enabled_at }).await;
            return None;
        }

        let oldest = || {
            let event = self.member.state().outbox().events().next().cloned();
            event.filter(|_| self.member.leadership().is_leader)
        };
        oldest()?;
        // A deposed leader may not know yet that its successor has sent the event.
        self.member.read_barrier().await.ok()?;
        oldest()
    }

    /// Sends the event once. Returns the delay before a retry, if there is to be one.
    async fn attempt(&mut self, webhook: &Webhook, event: &Event) -> Option<Duration> {
        let Err(failure) = webhook.send(&message::of_rollout(event), self.member.wall_clock()).await else {
            tracing::info!(event = %event.id, kind = ?event.kind, ?webhook, "webhook event delivered");
            self.metrics.delivered.inc();
            self.delivery.is_settled = true;
            return None;
        };

        tracing::warn!(event = %event.id, ?webhook, error = failure.message, "webhook request failed");
        self.metrics.failed_requests.inc();
        let delay = self.delivery.retries.after(&failure);
        if delay.is_none() {
            self.give_up(event, &failure.message);
        }
        delay
    }

    fn give_up(&mut self, event: &Event, error: &str) {
        tracing::error!(event = %event.id, kind = ?event.kind, error, "webhook event dropped");
        self.metrics.dropped.inc();
        self.delivery.is_settled = true;
    }

    /// The commands of the outbox are idempotent. After a failure, the next step proposes the command again.
    async fn propose(&self, command: Command) {
        if let Err(error) = self.member.propose(command, Actor::Leader).await {
            tracing::debug!(%error, "cannot update the webhook outbox");
        }
    }
}
