//! The rules about a change, for all interfaces. They are pure, and compare the state before a command with that after it.
//!
//! A rule gives an error, a hazard or a remark. The member that has the request previews it, which is all of a dry run. The
//! leader looks for errors and hazards again, atomically with the write.
//!
//! These rules are no part of `apply`, so they need no schema, and entries of the log replay without them.

mod guard_reach;
mod namespaces;
mod related;
mod routes;
mod traffic;

use std::collections::HashSet;

use kenger_state::{Applied, Command, Output, Proposal, Rejection, State};
use kenger_types::resource::Kind;
use kenger_types::review::{Confirmed, Hazard};
use kenger_types::route::Route;
use kenger_types::{NodeId, Reason, reason};
use serde::{Deserialize, Serialize};

use routes::RouteChange;

/// A generated file may repeat one mistake in thousands of routes.
const REMARKS_MAX: usize = 20;
/// Maximum number of objects that one message names.
const NAMED_MAX: usize = 5;

/// Why a review stops a command that `apply` would accept. Sent between members, so variants are only added at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Objection {
    /// No confirmation helps.
    Invalid(Reason),
    /// The request has not confirmed these.
    Hazards(Vec<Hazard>),
}

/// A command that is applied to a copy of the state.
#[derive(Debug)]
pub struct Preview {
    before: State,
    after: State,
    command: Command,
    output: Output,
    applied: Applied,
    routes: Option<RouteChange>,
}

impl Preview {
    /// # Errors
    /// `apply` rejects the command.
    pub fn new(before: &State, proposal: Proposal) -> Result<Self, Rejection> {
        let mut after = before.clone();
        let applied = after.apply(&proposal);
        let output = applied.result.clone()?;

        // The routes of a renamed namespace only follow it.
        let writes_routes = matches!(proposal.command, Command::WriteResources { .. } | Command::Undo { .. });
        let routes = writes_routes.then(|| RouteChange::new(&after, &applied.resources)).flatten();
        Ok(Self { before: before.clone(), after, command: proposal.command, output, applied, routes })
    }

    /// Returns false for the commands that no review stops. They include every emergency action.
    pub const fn can_object(command: &Command) -> bool {
        matches!(
            command,
            Command::WriteResources { .. }
                | Command::Undo { .. }
                | Command::SetSplit { .. }
                | Command::ClearSplit { .. }
                | Command::UpdateNamespace { .. }
                | Command::DeleteNamespace { .. }
        )
    }

    /// Returns whether the command can change routes. Two such commands can open a path together, so they take turns. Any other
    /// hazard depends only on its command and on nodes, which may leave just as well a moment later.
    pub fn may_write_routes(command: &Command) -> bool {
        match command {
            Command::WriteResources { writes, .. } => {
                writes.iter().any(|it| it.key.kind.as_str() == Route::NAME)
            }
            Command::UpdateNamespace { new_name, .. } => new_name.is_some(),
            other => matches!(other, Command::Undo { .. }),
        }
    }

    /// Returns the hazards of the command.
    ///
    /// # Errors
    /// The command is invalid, or has hazards that are not `confirmed`.
    pub fn check(&self, confirmed: &Confirmed) -> Result<Vec<Hazard>, Objection> {
        let mut hazards = Vec::new();
        if let Some(routes) = &self.routes {
            routes.error().map_or(Ok(()), |error| Err(Objection::Invalid(error)))?;
            hazards.extend(routes.hazards(&self.before));
        }
        hazards.extend(traffic::hazard(self));
        hazards.extend(namespaces::hazard(self));

        let unconfirmed = Vec::from_iter(hazards.iter().filter(|hazard| !confirmed.covers(hazard)).cloned());
        if unconfirmed.is_empty() { Ok(hazards) } else { Err(Objection::Hazards(unconfirmed)) }
    }

    /// Returns whether [`Preview::remarks`] looks at the failing nodes.
    pub fn needs_health(&self) -> bool {
        traffic::moves_requests(self)
    }

    /// `failing` are the nodes that gateways find unhealthy.
    pub fn remarks(&self, failing: &HashSet<NodeId>) -> Vec<Reason> {
        let mut remarks = traffic::remarks(self, failing);
        remarks.extend(self.routes.iter().flat_map(|routes| routes.remarks(&self.before)));

        if remarks.len() > REMARKS_MAX {
            let omitted = remarks.drain(REMARKS_MAX..).count();
            remarks.push(reason::more_remarks(omitted as u64));
        }
        remarks
    }

    /// Returns the command's result, and the state after it.
    pub fn into_result(self) -> (Output, State) {
        (self.output, self.after)
    }
}

/// Names the first items, and counts the others.
fn summary(items: impl IntoIterator<Item = impl ToString>) -> String {
    let mut items = items.into_iter();
    let named = Vec::from_iter(items.by_ref().take(NAMED_MAX).map(|item| item.to_string())).join(", ");
    match items.count() {
        0 => named,
        omitted => format!("{named} (+{omitted})"),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_message_names_only_the_first_objects() {
        assert_eq!(super::summary(1..=5), "1, 2, 3, 4, 5");
        assert_eq!(super::summary(1..=7), "1, 2, 3, 4, 5 (+2)");
    }
}
