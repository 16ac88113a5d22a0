//! Events of rollouts that wait for delivery to a webhook.
//!
//! An event is recorded by the command that causes it, so it is as durable as the decision. Whether members have a
//! webhook is not replicated: events are always recorded, and the oldest make room for new ones.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use derive_more::Display;
use kenger_types::reason::{Argument, Reason, code};
use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::{NamespaceName, Revision, ServiceVersion, Timestamp};
use serde::{Deserialize, Serialize};

use crate::schema::Schema;

/// Maximum number of events in the outbox.
pub const EVENTS_MAX: usize = 512;
/// Maximum number of `blocked` events for one step of a release and one [kind of reason](kind_prefix). Each has a different text.
const HOLDS_PER_STEP_MAX: usize = 3;

/// Identifies an event. Later events have greater ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Display)]
#[display("{rollout}-{revision}")]
pub struct EventId {
    pub revision: Revision,
    /// One revision can abort releases and start another.
    pub rollout: Revision,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    Started,
    Blocked,
    RolledBack,
    Aborted,
    Done,
}

impl EventKind {
    fn of(rollout: &Rollout, revision: Revision) -> Option<Self> {
        match rollout.state {
            _ if rollout.id == revision => Some(Self::Started),
            RolloutState::Blocked => Some(Self::Blocked),
            RolloutState::RolledBack => Some(Self::RolledBack),
            RolloutState::Aborted => Some(Self::Aborted),
            RolloutState::Done => Some(Self::Done),
            RolloutState::Waiting | RolloutState::Running | RolloutState::Paused => None,
        }
    }
}

/// A change of a release, with all its services.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    pub id: EventId,
    pub kind: EventKind,
    pub time: Timestamp,
    pub services: Vec<Service>,
    pub step: u8,
    /// The number of steps.
    pub steps: u8,
    /// The name of the token that started the release.
    pub by: String,
    pub reason: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    pub ns: NamespaceName,
    pub from: ServiceVersion,
    pub to: ServiceVersion,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outbox {
    events: BTreeMap<EventId, Arc<Event>>,
    /// Step and reason of the holds that were recorded in the current step of each active release. The reason begins
    /// with its [`kind_prefix`].
    holds: BTreeMap<Revision, BTreeSet<(u8, String)>>,
    is_subscribed: bool,
    overflows: u64,
}

impl Outbox {
    /// Returns the events, oldest first.
    pub fn events(&self) -> impl ExactSizeIterator<Item = &Arc<Event>> {
        self.events.values()
    }

    /// Returns true if a member has ever had a webhook.
    pub fn is_subscribed(&self) -> bool {
        self.is_subscribed
    }

    /// Returns the number of events that were dropped for lack of room since the subscription.
    pub fn overflows(&self) -> u64 {
        self.overflows
    }

    /// Records that the rollout of a namespace has changed at `revision`, if that is an event.
    pub(crate) fn record(
        &mut self,
        revision: Revision,
        ns: &NamespaceName,
        rollout: &Rollout,
        reason: Option<&Reason>,
        schema: Schema,
    ) {
        let Some(kind) = EventKind::of(rollout, revision) else { return };
        let id = EventId { revision, rollout: rollout.id };
        let service = Service { ns: ns.clone(), from: rollout.from.clone(), to: rollout.to.clone() };
        if let Some(event) = self.events.get_mut(&id) {
            Arc::make_mut(event).services.push(service);
            return;
        }

        if kind == EventKind::Blocked && !self.admit_hold(rollout, reason) {
            return;
        }
        if !rollout.state.is_active() {
            self.forget_holds(rollout.id);
        }
        if self.events.len() >= EVENTS_MAX {
            self.make_room(schema);
            self.overflows += u64::from(self.is_subscribed);
        }

        let event = Event {
            id,
            kind,
            time: rollout.changed_at,
            services: vec![service],
            step: rollout.step,
            steps: rollout.steps.count(),
            by: rollout.by.clone(),
            reason: rollout.reason.clone(),
        };
        self.events.insert(id, Arc::new(event));
    }

    /// Drops the oldest event: from [`Schema::V5`] on, of a namespace with the most events.
    fn make_room(&mut self, schema: Schema) {
        let mut ids: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for event in self.events.values() {
            let ns = event.services.first().filter(|_| schema >= Schema::V5).map(|service| &service.ns);
            ids.entry(ns).or_default().push(event.id);
        }
        if let Some(most) = ids.into_values().min_by_key(|ids| (Reverse(ids.len()), ids[0])) {
            self.events.remove(&most[0]);
        }
    }

    /// Keeps a flapping hold from flooding the receiver, and from hiding a hold of another kind.
    fn admit_hold(&mut self, rollout: &Rollout, reason: Option<&Reason>) -> bool {
        let holds = self.holds.entry(rollout.id).or_default();
        holds.retain(|(step, _)| *step == rollout.step);

        let prefix = reason.map(kind_prefix).unwrap_or_default();
        let similar = holds.iter().filter(|(_, known)| known.starts_with(&prefix)).count();
        similar < HOLDS_PER_STEP_MAX && holds.insert((rollout.step, prefix + &rollout.reason))
    }

    /// Makes the next hold of a release an event, whatever its reason.
    pub(crate) fn forget_holds(&mut self, rollout: Revision) {
        self.holds.remove(&rollout);
    }

    pub(crate) fn subscribe(&mut self, since: Timestamp) {
        if !self.is_subscribed {
            self.is_subscribed = true;
            self.events.retain(|_, event| event.time >= since);
        }
    }

    pub(crate) fn remove(&mut self, id: EventId) {
        self.events.remove(&id);
    }
}

/// Returns the code that tells the kind of a hold, and a space. Before [`Schema::V5`], reasons have no codes and are of one kind.
fn kind_prefix(reason: &Reason) -> String {
    match (reason.code(), reason.argument("reason")) {
        (code::in_namespace | code::explained, Some(Argument::Reason(inner))) => kind_prefix(inner),
        (code, _) => format!("{code} "),
    }
}
