//! Finds the next thing to report in the replicated state.

use kenger_outbound::webhook::Message;
use kenger_types::{Revision, Timestamp};

use super::message;
use crate::problems::ProblemRecord;
use crate::state::{Command, State};

pub(super) struct Notice {
    pub(super) message: Message,
    /// Present if the notice becomes outdated with time. That of a problem does not.
    pub(super) time: Option<Timestamp>,
    /// Records that it was delivered or dropped.
    pub(super) settle: Command,
}

impl Notice {
    pub(super) fn of_rollouts(state: &State) -> Option<Self> {
        let event = state.outbox().events().next()?;
        let settle = Command::RemoveEvent { id: event.id };
        Some(Self { message: message::of_rollout(event), time: Some(event.time), settle })
    }

    /// `webhook` is the `mod_revision` of the receiver. A new one is sent the start of each current problem.
    pub(super) fn of_problems(state: &State, webhook: Revision) -> Option<Self> {
        state.resources::<ProblemRecord>().find_map(|stored| {
            let record = &stored.value;
            let (ended_at, settled) = match record.announced_to == Some(webhook) {
                true => (Some(record.ended_at?), None),
                false => (None, Some(ProblemRecord { announced_to: Some(webhook), ..record.clone() })),
            };
            Some(Self {
                message: Message::of_problem(stored.record.key.name.as_str(), &record.problem, ended_at),
                time: None,
                settle: Command::write_resources([ProblemRecord::replace(&stored, settled.as_ref()).ok()?]),
            })
        })
    }
}
