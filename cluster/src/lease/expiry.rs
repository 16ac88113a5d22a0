//! Proposes the expiry of silent nodes, one command at a time. The lease table marks the nodes of each
//! command until it observes an effect on them. So a node that is still marked when the next command is made
//! belongs to an earlier command with an unknown outcome, and is proposed again.

use std::sync::Arc;

use kenger_state::{Command, Output, State};
use tokio::sync::Notify;

use super::cluster::Cluster;
use super::sessions::LeaseSessions;

/// Maximum number of nodes that one line of the log names.
const NAMED_MAX: usize = 5;

/// Proposes expiries.
#[derive(Clone)]
pub(super) struct Expiry {
    sessions: Arc<LeaseSessions>,
    cluster: Arc<dyn Cluster>,
    due: Arc<Notify>,
}

impl Expiry {
    pub(super) fn new(sessions: Arc<LeaseSessions>, cluster: Arc<dyn Cluster>) -> Self {
        Self { sessions, cluster, due: Arc::new(Notify::new()) }
    }

    /// Wakes the task, because a tick found expired nodes.
    pub(super) fn notify(&self) {
        self.due.notify_one();
    }

    /// Never returns.
    pub(super) async fn run(self) {
        loop {
            self.due.notified().await;
            self.propose_due().await;
        }
    }

    /// Proposes all due expiries, batch by batch. After a failure the next tick tries again, unless the nodes
    /// have come back by then.
    pub(super) async fn propose_due(&self) {
        while let Some(term) = self.cluster.lead() {
            let Some((session, state)) = self.sessions.open(term) else { return };
            // Without a quorum the command would only wait in the log.
            if !self.cluster.quorum_is_fresh(term) {
                return;
            }
            let Some(command) = self.sessions.expire(session) else { return };
            let (offline, delete) = counts(&command);
            let nodes = names(&command, &state);
            drop(state);

            match self.cluster.propose_in_term(term, command).await {
                Ok(Output::Expired { offline: 0, deleted: 0 }) => {}
                Ok(Output::Expired { offline, deleted }) => {
                    tracing::info!(offline, deleted, nodes, "nodes sent no heartbeat in time");
                }
                Ok(_) => {}
                Err(error) => {
                    tracing::warn!(offline, delete, nodes, %error, "silent nodes could not be expired yet");
                    return;
                }
            }
            // The nodes of an applied command are no longer marked. If some are, the next tick proposes them
            // again.
            if self.sessions.has_open_expiries(session) {
                return;
            }
        }
    }
}

fn counts(command: &Command) -> (usize, usize) {
    match command {
        Command::Expire { offline, delete } => (offline.len(), delete.len()),
        _ => (0, 0),
    }
}

/// Names the first nodes, beginning with those that go offline.
pub(super) fn names(command: &Command, state: &State) -> String {
    let Command::Expire { offline, delete } = command else { return String::new() };
    let nodes = offline.iter().chain(delete).filter_map(|seen| state.node_by_id(seen.id));
    let names: Vec<_> = nodes.take(NAMED_MAX).map(|node| node.address().to_string()).collect();

    match offline.len() + delete.len() - names.len() {
        0 => names.join(", "),
        others => format!("{} and {others} more", names.join(", ")),
    }
}
