//! While this member leads: sends the oldest notice of each topic, and then settles it through the Raft log.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kenger_outbound::webhook::{Retries, Webhook};
use kenger_types::log::THROTTLED;
use kenger_types::webhook::{Topic, WebhookStatus};
use kenger_types::{Revision, Timestamp};
use prometheus_client::metrics::counter::Counter;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::health::{self, Health};
use super::notice::Notice;
use crate::Member;
use crate::state::{Actor, Command, State, Typed};

/// Interval between looks at the outbox, and the minimum pause between requests.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Interval between looks for a webhook, and at the records of problems.
const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Older events of rollouts are dropped. This bounds the retries across restarts and leader changes.
const EVENT_AGE_MAX: Duration = Duration::from_secs(3_600);
/// A problem is listed for this time after each step. It is longer than the timeout of a request.
const PROBLEM_LASTS: Duration = Duration::from_secs(30);

/// The positions in [`Receivers`], and what has set each webhook.
const CONFIGURED: usize = 0;
const STORED: usize = 1;
const SOURCES: [&str; 2] = ["webhook_url", "kengerctl webhook set"];

/// The counters of the webhook, which the API exports.
#[derive(Debug, Clone, Default)]
pub struct WebhookMetrics {
    pub delivered: Counter,
    pub dropped: Counter,
    pub failed_requests: Counter,
}

/// The webhook of the member's settings, and the stored one, if they are to get a notice.
type Receivers<'a> = [Option<&'a Webhook>; 2];

/// The progress with the oldest notice of one topic.
#[derive(Default)]
struct Delivery {
    id: String,
    retries: Retries,
    /// For each of the [`Receivers`]: the notice was delivered or dropped. It is not sent again if settling it fails.
    is_done: [bool; 2],
    not_before: Option<Instant>,
}

/// The webhook of `kengerctl webhook set`.
struct Stored {
    status: Typed<WebhookStatus>,
    webhook: Webhook,
}

impl Stored {
    fn wants(&self, topic: Topic) -> bool {
        self.status.value.events.contains(&topic)
    }

    fn revision(&self) -> Revision {
        self.status.record.mod_revision
    }
}

pub struct Dispatcher {
    sender: Sender,
    /// Since when this process has had a webhook in its settings.
    enabled_at: Timestamp,
    stored: Option<Stored>,
    // Separate, so that a receiver that fails holds back no other topic.
    rollouts: Delivery,
    problems: Delivery,
}

impl Dispatcher {
    pub fn new(member: Member, metrics: WebhookMetrics) -> Self {
        Self {
            enabled_at: member.wall_clock(),
            sender: Sender { member, metrics, health: Default::default() },
            stored: None,
            rollouts: Delivery::default(),
            problems: Delivery::default(),
        }
    }

    /// Runs until `stop` is cancelled. A request in flight is completed, so that the next leader does not repeat it.
    pub fn run(
        mut self,
        mut settings: watch::Receiver<Option<Arc<Webhook>>>,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while !stop.is_cancelled() {
                let configured = settings.borrow_and_update().clone();
                self.load_stored().await;
                let pause = match configured.is_some() || self.stored.is_some() {
                    true => self.step(configured.as_deref()).await.unwrap_or_default().max(POLL_INTERVAL),
                    false => SLOW_POLL_INTERVAL,
                };
                self.sender.raise_problems();

                tokio::select! {
                    () = tokio::time::sleep(pause) => {}
                    Ok(()) = settings.changed() => {
                        self.rollouts.not_before = None;
                        self.sender.health[CONFIGURED].reset();
                    }
                    () = stop.cancelled() => {}
                }
                if configured.is_none() {
                    self.enabled_at = self.sender.member.wall_clock();
                    self.sender.health[CONFIGURED].reset();
                }
            }
        })
    }

    async fn load_stored(&mut self) {
        let member = &self.sender.member;
        let state = member.state();
        let status = state.resource::<WebhookStatus>(WebhookStatus::RESOURCE);
        if status.as_ref() == self.stored.as_ref().map(|stored| &stored.status) {
            return;
        }

        let open = async {
            let Some((status, settings)) = status.zip(member.webhook_settings(&state)?) else {
                return Ok(None);
            };
            let webhook =
                Webhook::open(&settings).await.map_err(|(field, error)| format!("{field}: {error}"))?;
            Ok(Some(Stored { status, webhook }))
        };
        self.stored = open.await.unwrap_or_else(|error: String| {
            tracing::error!(target: THROTTLED, error, "this member cannot use the cluster's webhook");
            if member.leadership().is_leader && member.is_ready() {
                member.raise_problem(health::failing(SOURCES[STORED], &error), PROBLEM_LASTS);
            }
            None
        });
        self.sender.health[STORED].reset();
        if self.stored.is_some() {
            self.rollouts.not_before = None;
            self.problems = Delivery::default();
        }
    }

    /// Makes at most one request. Returns the pause that its receiver needs.
    async fn step(&mut self, configured: Option<&Webhook>) -> Option<Duration> {
        let Self { sender, stored, rollouts, problems, .. } = self;
        let state = sender.member.state();
        if !sender.member.is_ready() {
            return None;
        }

        let of_rollouts = stored.as_ref().filter(|stored| stored.wants(Topic::Rollouts));
        if !state.outbox().is_subscribed() {
            let set_at =
                of_rollouts.map(|stored| Timestamp::from_unix_ms(stored.status.record.updated_at_ms));
            if let Some(since) = configured.map(|_| self.enabled_at).or(set_at) {
                sender.propose(Command::SubscribeEvents { since }).await;
            }
        } else if let Some(notice) = sender.next(rollouts, Notice::of_rollouts).await {
            let existed = |stored: &&Stored| {
                notice.time >= Some(Timestamp::from_unix_ms(stored.status.record.created_at_ms))
            };
            let receivers = [configured, of_rollouts.filter(existed).map(|stored| &stored.webhook)];
            return sender.deliver(notice, receivers, rollouts).await;
        }

        let stored = stored.as_ref().filter(|stored| stored.wants(Topic::Problems))?;
        let Some(notice) = sender.next(problems, |state| Notice::of_problems(state, stored.revision())).await
        else {
            problems.not_before.get_or_insert_with(|| Instant::now() + SLOW_POLL_INTERVAL);
            return None;
        };
        sender.deliver(notice, [None, Some(&stored.webhook)], problems).await
    }
}

struct Sender {
    member: Member,
    metrics: WebhookMetrics,
    /// For each of the [`Receivers`].
    health: [Health; 2],
}

impl Sender {
    /// A former leader forgets its failures, because it would never see the receiver recover.
    fn raise_problems(&mut self) {
        let is_leader = self.member.leadership().is_leader;
        for (health, source) in self.health.iter_mut().zip(SOURCES) {
            if !is_leader {
                health.reset();
            } else if let Some(problem) = health.problem(source, Instant::now()) {
                self.member.raise_problem(problem, PROBLEM_LASTS);
            }
        }
    }

    /// Returns the oldest notice, if this member is to send it now.
    async fn next(&self, delivery: &mut Delivery, find: impl Fn(&State) -> Option<Notice>) -> Option<Notice> {
        if delivery.not_before.is_some_and(|time| Instant::now() < time) {
            return None;
        }
        delivery.not_before = None;

        let oldest = || self.member.leadership().is_leader.then(|| find(&self.member.state())).flatten();
        oldest()?;
        // A deposed leader may not know yet that its successor has sent the notice.
        self.member.read_barrier().await.ok()?;
        oldest()
    }

    /// Makes one attempt with the first receiver that lacks the notice. Returns the pause that it needs.
    async fn deliver(
        &mut self,
        notice: Notice,
        receivers: Receivers<'_>,
        delivery: &mut Delivery,
    ) -> Option<Duration> {
        if delivery.id != notice.message.id {
            *delivery = Delivery { id: notice.message.id.clone(), ..Delivery::default() };
        }
        let waiting = |is_done: [bool; 2]| {
            (0..receivers.len())
                .find_map(|index| Some((index, receivers[index].filter(|_| !is_done[index])?)))
        };

        let mut pause = None;
        if let Some((index, webhook)) = waiting(delivery.is_done) {
            let age_ms = notice
                .time
                .map_or(0, |time| self.member.wall_clock().unix_ms().saturating_sub(time.unix_ms()));
            if Duration::from_millis(age_ms) > EVENT_AGE_MAX {
                self.give_up(&notice, &format!("not delivered within {EVENT_AGE_MAX:?}"));
            } else {
                pause = Some(webhook.interval());
                let retry_after = self.attempt(index, webhook, &notice, &mut delivery.retries).await;
                delivery.not_before = retry_after.map(|delay| Instant::now() + delay);
            }
            if delivery.not_before.is_none() {
                delivery.is_done[index] = true;
                delivery.retries = Retries::default();
            }
        }

        if waiting(delivery.is_done).is_none() {
            self.propose(notice.settle).await;
        }
        pause
    }

    /// Sends the notice once. Returns the delay before a retry, if there is to be one.
    async fn attempt(
        &mut self,
        index: usize,
        webhook: &Webhook,
        notice: &Notice,
        retries: &mut Retries,
    ) -> Option<Duration> {
        let message = &notice.message;
        let Err(failure) = webhook.send(message, self.member.wall_clock()).await else {
            tracing::info!(event = %message.id, kind = message.kind(), ?webhook, "webhook event delivered");
            self.metrics.delivered.inc();
            self.health[index].reset();
            return None;
        };

        tracing::warn!(event = %message.id, ?webhook, error = failure.message, "webhook request failed");
        self.metrics.failed_requests.inc();
        self.health[index].note_failure(&failure.message, Instant::now());
        let delay = retries.after(&failure);
        if delay.is_none() {
            self.give_up(notice, &failure.message);
        }
        delay
    }

    fn give_up(&self, Notice { message, .. }: &Notice, error: &str) {
        tracing::error!(event = %message.id, kind = message.kind(), error, "webhook event dropped");
        self.metrics.dropped.inc();
    }

    /// The commands are idempotent or conditional. After a failure, the next step proposes the command again.
    async fn propose(&self, command: Command) {
        if let Err(error) = self.member.propose(command, Actor::Leader).await {
            tracing::debug!(%error, "cannot update the webhook outbox");
        }
    }
}
