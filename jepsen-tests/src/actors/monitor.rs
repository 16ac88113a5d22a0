//! Notes which leader and which state each member reports, and when it is ready.

use std::time::Duration;

use kenger_types::api::path;
use kenger_types::{Namespace, Node};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::recorder::{Recorder, member_process};
use crate::harness::{Api, Reply};
use crate::history::{LeaderRecord, ProcessEvent, Record, StateRecord};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_millis(1_500);
/// Only one poll in this many reads the whole state.
const POLLS_PER_STATE: u32 = 12;
/// Namespaces and nodes need two requests. They are repeated up to this often, until both show the same
/// revision.
const STATE_TRIES: u32 = 8;

/// Monitors one member until `stop` is cancelled.
pub async fn monitor(api: Api, recorder: Recorder, stop: CancellationToken) {
    let api = api.with_timeout(TIMEOUT);
    let mut last = None;
    for turn in (0..POLLS_PER_STATE).cycle() {
        tokio::select! {
            () = poll(&api, &recorder, &mut last, turn == 0) => {}
            () = stop.cancelled() => return,
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn poll(api: &Api, recorder: &Recorder, last: &mut Option<(u64, Option<u64>)>, with_state: bool) {
    if recorder.is_starting(api.member) && api.is_ready().await {
        recorder.note_process(&member_process(api.member), ProcessEvent::Ready);
    }
    let Some(status) = api.status().await else { return };
    let (term, leader) = (status.term, status.leader_id.map(|id| id.0));
    if *last != Some((term, leader)) {
        *last = Some((term, leader));
        recorder.note(Record::Leader(LeaderRecord { at: recorder.now(), member: api.member, term, leader }));
    }
    if with_state && let Some(state) = read_state(api, recorder).await {
        recorder.note(Record::State(state));
    }
}

/// Reads everything that a member has applied. Returns `None` if it does not answer, or if its state changed
/// during each try.
pub async fn read_state(api: &Api, recorder: &Recorder) -> Option<StateRecord> {
    for _ in 0..STATE_TRIES {
        let asked = recorder.now();
        let namespaces =
            api.try_get::<Vec<Namespace>>(&format!("{}?consistency=stale", path::NAMESPACE_LIST)).await;
        let nodes = api.try_get::<Vec<Node>>(&format!("{}?consistency=stale", path::NODE_LIST)).await;
        let at = recorder.now();
        let (Some(before), Some(revision)) = (namespaces.revision, nodes.revision) else { return None };
        let (Reply::Acknowledged(namespaces), Reply::Acknowledged(nodes)) = (namespaces.reply, nodes.reply)
        else {
            return None;
        };
        if before == revision {
            return Some(StateRecord {
                asked,
                at,
                member: api.member,
                revision,
                namespaces: namespaces.into_iter().map(without_counts).collect(),
                nodes: nodes.into_iter().map(as_replicated).collect(),
                is_final: false,
            });
        }
    }
    None
}

fn without_counts(mut namespace: Namespace) -> Namespace {
    namespace.node_count = None;
    namespace.online_count = None;
    namespace
}

/// Removes what is not replicated: the time of the last heartbeat, and what follows from the split.
fn as_replicated(mut node: Node) -> Node {
    node.held = false;
    node.last_heartbeat = None;
    node
}
