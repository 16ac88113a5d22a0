//! Reports to the cluster's webhook that the registry stays unreachable or without a leader, because then no leader can.
//!
//! The gateway asks for the webhook regularly, and that request is also its probe. A file keeps the webhook and what was
//! sent, so that a restart during an outage neither repeats its start nor loses its end.

use std::path::PathBuf;
use std::time::Duration;

use kenger_outbound::webhook::{Message, Retries, Webhook};
use kenger_sdk::{Client, Error};
use kenger_types::log::THROTTLED;
use kenger_types::problem::{Problem, Subject};
use kenger_types::reason::{self, code};
use kenger_types::webhook::{Topic, WebhookSettings};
use kenger_types::{ErrorCode, GatewayName, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use crate::cache_file::Format;
use crate::clock::wall_clock_now;

const FORMAT: Format = Format { name: "kenger-gateway-webhook 1" };
const PROBE_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Memory {
    /// Present if it gets problems.
    webhook: Option<WebhookSettings>,
    /// The outage whose start was sent, and whose end was not.
    announced: Option<Problem>,
}

/// A start or end that was not sent yet.
struct Pending {
    seen: Instant,
    seen_at: Timestamp,
    retries: Retries,
}

/// Runs until it is dropped.
pub(crate) async fn report(client: Client, name: GatewayName, cache_file: Option<PathBuf>) {
    let file = cache_file.map(|path| path.with_added_extension("webhook"));
    let mut saved = load(file.clone()).await;
    let mut memory = saved.clone();
    let mut pending = None;
    loop {
        let outage = probe(&client, &mut memory).await;
        let delay = memory.webhook.as_ref().map_or(PROBE_INTERVAL, WebhookSettings::delay);
        let mut pause = PROBE_INTERVAL.min(delay);

        if memory.webhook.is_none() {
            memory.announced = None;
        }
        match &memory.webhook {
            Some(webhook) if outage.is_some() != memory.announced.is_some() => {
                let change = pending.get_or_insert_with(|| Pending {
                    seen: Instant::now(),
                    seen_at: wall_clock_now(),
                    retries: Retries::default(),
                });
                if change.seen.elapsed() >= delay {
                    let started = outage.map(|cause| problem(&name, &cause, change.seen_at));
                    match announce(webhook, started.as_ref(), memory.announced.as_ref(), change).await {
                        Some(retry_after) => pause = pause.max(retry_after),
                        None => (memory.announced, pending) = (started, None),
                    }
                }
            }
            _ => pending = None,
        }

        if memory != saved && store(file.clone(), memory.clone()).await {
            saved = memory.clone();
        }
        tokio::time::sleep(pause).await;
    }
}

/// Updates the webhook. Returns the cause of an outage that no leader knows of.
async fn probe(client: &Client, memory: &mut Memory) -> Option<Error> {
    let error = match client.webhook_settings().await {
        Ok(webhook) => {
            memory.webhook = webhook.filter(|webhook| webhook.events.contains(&Topic::Problems));
            return None;
        }
        Err(error) => error,
    };

    let Error::Refused { error: refusal, .. } = &error else { return Some(error) };
    if refusal.error == ErrorCode::PermissionDenied {
        memory.webhook = None;
    }
    // A leader reports the use of a token that has ended, but not of an unknown one.
    let has_ended =
        error.reason().is_some_and(|it| it.has(code::token_expired) || it.has(code::token_revoked));
    (refusal.error == ErrorCode::Unauthenticated && !has_ended).then_some(error)
}

fn problem(name: &GatewayName, cause: &Error, since: Timestamp) -> Problem {
    let unreachable = reason::registry_unreachable(name, cause);
    let mut problem = Problem::new(Subject::Gateway, name, unreachable, reason::check_registry());
    problem.since = Some(since);
    problem
}

/// Sends a start or an end once. Returns the delay before a retry, if there is to be one.
async fn announce(
    settings: &WebhookSettings,
    started: Option<&Problem>,
    ended: Option<&Problem>,
    change: &mut Pending,
) -> Option<Duration> {
    let problem = started.or(ended)?;
    let occurrence = format!("{}-{:08x}", problem.since?.unix_ms(), crc32c::crc32c(problem.name.as_bytes()));
    let message = Message::of_problem(&occurrence, problem, ended.map(|_| change.seen_at));

    let (error, retry_after) = match Webhook::open(settings).await {
        Ok(webhook) => {
            let Err(failure) = webhook.send(&message, wall_clock_now()).await else {
                tracing::info!(event = message.id, ?webhook, "webhook event delivered");
                return None;
            };
            let retry_after = change.retries.after(&failure);
            (failure.message, retry_after)
        }
        Err((_, error)) => (error, Some(PROBE_INTERVAL)),
    };
    tracing::warn!(target: THROTTLED, event = message.id, error, "webhook request failed");
    retry_after
}

async fn load(file: Option<PathBuf>) -> Memory {
    let read = move || {
        let loaded = FORMAT.load(&file?);
        loaded.inspect_err(|error| tracing::warn!(%error, "cannot use the cached webhook")).ok()?
    };
    spawn_blocking(read).await.ok().flatten().unwrap_or_default()
}

/// Returns false if it is to be retried.
async fn store(file: Option<PathBuf>, memory: Memory) -> bool {
    let Some(path) = file else { return true };
    let write = move || FORMAT.store(&path, &memory);
    let Ok(Err(error)) = spawn_blocking(write).await else { return true };
    tracing::warn!(target: THROTTLED, %error, "cannot cache the webhook; after a restart, reporting an outage needs the registry");
    false
}
