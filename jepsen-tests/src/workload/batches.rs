//! Sets and deletes a group of configuration keys in batches, while readers and watchers note what they see of it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use kenger_types::api::{ConfigBatchResult, ConfigPage, path};
use kenger_types::config::{ConfigChange, ConfigEntry};
use kenger_types::feed::{ChangeEvent, SnapshotEvent};
use kenger_types::{ConfigKey, ErrorCode};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::interface::{Workload, join_all, pause};
use crate::actors::Clients;
use crate::harness::{Api, Reply, SseEvent, SseStream};
use crate::history::{BatchEvent, BatchOutcome, BatchRecord, Floor, Micros, Record};

const PREFIX: &str = "batch.";
const KEYS: [&str; 3] = ["batch.a", "batch.b", "batch.c"];
const WRITERS: usize = 3;
const WATCHERS: usize = 2;
const INTERVAL_MS: Range<u64> = 20..120;
const TIMEOUT: Duration = Duration::from_millis(2_500);
/// A watcher then resumes at another member.
const STAY_MS: Range<u64> = 1_000..4_000;

type Entries = BTreeMap<ConfigKey, ConfigEntry>;

#[derive(Debug, Default)]
pub(super) struct Batches;

impl Workload for Batches {
    fn floor(&self, _seconds: u64) -> Floor {
        // The floors count requests about nodes. The checker `batches` has its own.
        Floor::default()
    }

    fn run(self: Box<Self>, mut clients: Clients) -> LocalBoxFuture<'static, Result<(), String>> {
        Box::pin(async move {
            let mut tasks = JoinSet::new();
            for _ in 0..WRITERS {
                tasks.spawn(Actor::new(&mut clients).read_and_write());
            }
            for _ in 0..WATCHERS {
                tasks.spawn(Actor::new(&mut clients).watch());
            }
            join_all(tasks).await
        })
    }
}

struct Actor {
    clients: Clients,
    rng: fastrand::Rng,
}

impl Actor {
    fn new(clients: &mut Clients) -> Self {
        Self { rng: clients.fork_rng(), clients: clients.clone() }
    }

    /// The pause lets other writers overtake the read, so that conditions fail.
    async fn read_and_write(mut self) -> Result<(), String> {
        while !self.clients.stop.is_cancelled() {
            let entries = self.read().await;
            pause(&mut self.rng, INTERVAL_MS, &self.clients).await;
            if let Some(entries) = entries {
                self.write(&entries).await?;
            }
        }
        Ok(())
    }

    async fn read(&mut self) -> Option<Entries> {
        let api = self.any_member();
        let is_linearizable = self.rng.u8(..4) > 0;
        let consistency = if is_linearizable { "" } else { "&consistency=stale" };

        let called = self.clients.recorder.now();
        let response =
            api.try_get::<ConfigPage>(&format!("{}?prefix={PREFIX}{consistency}", path::CONFIG_LIST)).await;
        let Reply::Acknowledged(page) = response.reply else { return None };
        let entries = by_key(page.items);
        self.note(&api, called, saw(response.revision?, &entries, is_linearizable));
        Some(entries)
    }

    /// One key has a condition, so that a failure may come after other writes of the batch.
    async fn write(&mut self, read: &Entries) -> Result<(), String> {
        let value = (self.rng.u8(..5) > 0).then(|| self.clients.next_value());
        let guarded = KEYS[self.rng.usize(..KEYS.len())];
        let write = |key: &str| {
            let mut write = match value {
                Some(value) => json!({"key": key, "value": value, "value_type": "int"}),
                None => json!({"key": key}),
            };
            if key == guarded {
                write["if_revision"] = json!(read.get(key).map_or(0, |entry| entry.mod_revision.0));
            }
            write
        };
        let list = if value.is_some() { "put" } else { "delete" };
        let body: Value = json!({list: KEYS.map(write)});

        let api = self.any_member();
        let called = self.clients.recorder.now();
        let outcome = match api.try_post::<ConfigBatchResult>(path::CONFIG_BATCH, &body).await.reply {
            Reply::Acknowledged(result) => BatchOutcome::Done { revision: result.revision.0 },
            Reply::NotSent => BatchOutcome::NotDone,
            Reply::Unknown(_) => BatchOutcome::Unknown,
            Reply::Refused(error) => match error.error {
                ErrorCode::OutcomeUnknown | ErrorCode::Internal => BatchOutcome::Unknown,
                code if code == ErrorCode::RevisionMismatch || code.is_retryable() => BatchOutcome::NotDone,
                _ => return Err(format!("a valid batch was rejected: {error}")),
            },
            Reply::Unexpected(what) => return Err(what),
        };
        self.note(&api, called, BatchEvent::Wrote { value, outcome });
        Ok(())
    }

    async fn watch(mut self) -> Result<(), String> {
        let stop = self.clients.stop.clone();
        let mut entries = Entries::new();
        let mut after = None;
        while !stop.is_cancelled() {
            let api = self.any_member();
            let stay = Duration::from_millis(self.rng.u64(STAY_MS));
            let following = timeout(stay, self.follow(&api, &mut after, &mut entries));
            if let Some(Ok(ended)) = stop.run_until_cancelled(following).await {
                ended.map_err(|error| format!("an event of the configuration is unreadable: {error}"))?;
            }
            pause(&mut self.rng, INTERVAL_MS, &self.clients).await;
        }
        Ok(())
    }

    async fn follow(
        &self,
        api: &Api,
        after: &mut Option<u64>,
        entries: &mut Entries,
    ) -> serde_json::Result<()> {
        let Ok(mut stream) = SseStream::open_config(api, *after).await else { return Ok(()) };
        while let Some(event) = stream.next().await {
            apply(&event, entries)?;
            if let Some(revision) = event.id {
                *after = Some(revision);
                self.note(api, self.clients.recorder.now(), saw(revision, entries, false));
            }
        }
        Ok(())
    }

    fn any_member(&mut self) -> Api {
        self.clients.apis[self.rng.usize(..self.clients.apis.len())].with_timeout(TIMEOUT)
    }

    fn note(&self, api: &Api, called: Micros, event: BatchEvent) {
        let recorder = &self.clients.recorder;
        recorder.note(Record::Batch(BatchRecord {
            called,
            returned: recorder.now(),
            member: api.member,
            event,
        }));
    }
}

fn apply(event: &SseEvent, entries: &mut Entries) -> serde_json::Result<()> {
    match event.name.as_str() {
        "snapshot" => *entries = by_key(serde_json::from_str::<SnapshotEvent>(&event.data)?.config),
        "change" => {
            for change in serde_json::from_str::<ChangeEvent>(&event.data)?.config {
                match change {
                    ConfigChange::ConfigPut { entry } => entries.insert(entry.key.clone(), entry),
                    ConfigChange::ConfigDeleted { key, .. } => entries.remove(&key),
                };
            }
        }
        _ => {}
    }
    Ok(())
}

fn by_key(entries: Vec<ConfigEntry>) -> Entries {
    entries.into_iter().map(|entry| (entry.key.clone(), entry)).collect()
}

fn saw(revision: u64, entries: &Entries, is_linearizable: bool) -> BatchEvent {
    // No batch writes this value.
    let version = |entry: &ConfigEntry| (entry.value.as_u64().unwrap_or(u64::MAX), entry.mod_revision.0);
    BatchEvent::Saw {
        revision,
        entries: KEYS.map(|key| entries.get(key).map(version)).into(),
        is_linearizable,
    }
}
