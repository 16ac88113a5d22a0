//! Remembers the nodes to which a view's calls could not connect. The Python SDK has the same rules.

use std::collections::HashMap;
use std::time::Duration;

use kenger_types::{Node, NodeId, Revision};
use parking_lot::Mutex;
use tokio::time::Instant;

const AVOIDED_FOR: Duration = Duration::from_secs(10);

/// A change of a node, such as a new registration, ends its avoidance.
type Key = (NodeId, Revision);

#[derive(Debug, Clone, Copy)]
struct Entry {
    until: Instant,
    is_on_trial: bool,
}

#[derive(Debug, Default)]
pub(super) struct Unreachable(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    entries: HashMap<Key, Entry>,
    response_at: Option<Instant>,
}

impl Unreachable {
    pub(super) fn record_response(&self, node: &Node) {
        let mut state = self.0.lock();
        state.response_at = Some(Instant::now());
        state.entries.remove(&key(node));
    }

    pub(super) fn record_failure(&self, node: &Node) {
        let now = Instant::now();
        let mut state = self.0.lock();
        state.entries.retain(|_, entry| now < entry.until + AVOIDED_FOR);
        state.entries.insert(key(node), Entry { until: now + AVOIDED_FOR, is_on_trial: false });
    }

    /// Returns whether a node has responded lately, so that this process's network works.
    pub(super) fn reaches_others(&self) -> bool {
        self.0.lock().response_at.is_some_and(|at| at.elapsed() < AVOIDED_FOR)
    }

    pub(super) fn has_failed(&self, node: &Node) -> bool {
        self.0.lock().entries.get(&key(node)).is_some_and(|entry| Instant::now() < entry.until)
    }

    /// After the pause, one call tries the node. The others wait for its result, for at most another pause.
    pub(super) fn admits(&self, node: &Node) -> bool {
        let entries = &mut self.0.lock().entries;
        let Some(entry) = entries.get(&key(node)).copied() else { return true };
        let now = Instant::now();
        if now < entry.until {
            return false;
        }

        if entry.is_on_trial {
            entries.remove(&key(node));
        } else {
            entries.insert(key(node), Entry { until: now + AVOIDED_FOR, is_on_trial: true });
        }
        true
    }
}

fn key(node: &Node) -> Key {
    (node.id, node.mod_revision)
}

#[cfg(test)]
mod tests {
    use kenger_types::Timestamp;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn after_the_pause_one_call_tries_the_node() {
        let address = ("web".parse().unwrap(), "127.0.0.1".parse().unwrap(), "80".parse().unwrap());
        let mut node =
            Node::new(NodeId(1), address.0, address.1, address.2, Timestamp::from_unix_ms(1), Revision(1));
        let unreachable = Unreachable::default();
        let admitted = |node: &Node| [(); 2].map(|()| unreachable.admits(node));

        unreachable.record_failure(&node);
        assert_eq!(admitted(&node), [false, false]);
        tokio::time::advance(AVOIDED_FOR).await;
        assert_eq!(admitted(&node), [true, false]);
        tokio::time::advance(AVOIDED_FOR).await;
        assert_eq!(admitted(&node), [true, true]);

        unreachable.record_failure(&node);
        unreachable.record_response(&node);
        assert_eq!(admitted(&node), [true, true]);

        unreachable.record_failure(&node);
        node.mod_revision = Revision(2);
        assert_eq!(admitted(&node), [true, true]);
    }
}
