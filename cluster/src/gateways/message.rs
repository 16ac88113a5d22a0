//! Requests to the leader about gateways, and their answers. They are sent as JSON, so that a later release can add
//! fields.

use std::collections::{BTreeMap, BTreeSet};

use kenger_types::api::{RolloutDetails, RolloutNow};
use kenger_types::gateway::{Delay, ForgetOutcome, Gateway, GatewayReport, WithDiagnostics};
use kenger_types::{ClusterId, Extended, GatewayName, NamespaceName, NodeId, ProcessId, Reason, Revision};
use serde::{Deserialize, Serialize};

/// Identifies a gateway by its name and process. Clients that have not named themselves differ by their namespaces, because
/// several of them may run on one machine.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Key {
    pub(super) name: GatewayName,
    pub(super) process: Option<ProcessId>,
    pub(super) namespaces: BTreeSet<NamespaceName>,
}

/// A client that routes traffic, but has not reported itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reader {
    /// Its name, or its address and program.
    pub name: GatewayName,
    /// Present if it has named itself.
    pub process: Option<ProcessId>,
    /// Empty: all.
    pub namespaces: BTreeSet<NamespaceName>,
    /// The namespaces of its token. Empty: all.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub scope: BTreeSet<NamespaceName>,
    /// The last revision that was sent to it; 0 unless it accepts the data of this cluster.
    pub revision: Revision,
    /// It polls, so that a single request does not make it a gateway.
    pub polls: bool,
    /// It follows this other cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub foreign_cluster: Option<ClusterId>,
    /// It has asked for data, and was rejected for this reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejection: Option<Reason>,
    /// The rejected request may not add a gateway. The leader checks this, because the list of a follower may be old.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_if_known: bool,
}

/// A gateway that the leader knows.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct KnownReader {
    pub(super) reader: Reader,
    /// It has reported itself.
    pub(super) reports: bool,
    /// Milliseconds since the leader last heard from it.
    pub(super) heard_ms_ago: u64,
    /// Milliseconds since [`Reader::rejection`].
    #[serde(default)]
    pub(super) rejected_ms_ago: u64,
}

impl Reader {
    pub(super) fn key(&self) -> Key {
        let namespaces = if self.process.is_none() { self.namespaces.clone() } else { BTreeSet::new() };
        Key { name: self.name.clone(), process: self.process, namespaces }
    }
}

/// A condition that clients can wait for: every gateway routes by this revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    pub revision: Revision,
    /// Only gateways that serve this namespace count.
    pub namespace: Option<NamespaceName>,
    /// Besides, no gateway may use this node.
    pub draining: Option<Draining>,
    /// A route makes a gateway serve a namespace. So the gateways count whose token is valid for `namespace`, and without
    /// one, for all namespaces. Since schema V5.
    #[serde(default)]
    pub is_for_routes: bool,
}

/// A draining node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Draining {
    pub id: NodeId,
    /// No other node could take over, so that gateways may send it new requests.
    pub is_last: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Question {
    /// Records the report of a gateway.
    Report(Box<WithDiagnostics<GatewayReport>>),
    /// Records which revisions were sent to clients that cannot report.
    Readers(Vec<Reader>),
    /// Asks for some gateways, those after this one.
    List(Option<Key>),
    /// Asks for the gateways that do not meet a condition. The leader waits for them for some milliseconds.
    Delays { condition: Condition, wait_ms: u64 },
    /// Brings the gateways that the leader knows to a follower.
    Known(Vec<KnownReader>),
    /// Asks for everything that [`Question::Known`] brings. Since schema v3.
    AllKnown,
    /// Makes the leader ask all gateways for reports. Since schema v3.
    Refresh,
    /// Asks for the figures of all active rollouts. Since schema v3.
    Rollouts,
    /// Removes the processes of a gateway that have been silent for this time.
    Forget {
        name: GatewayName,
        silent_ms: u64,
        /// Also removes those that members reject.
        #[serde(default)]
        force: bool,
    },
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Answer {
    Noted,
    Known(Vec<KnownReader>),
    /// With the last one, if there are more.
    Gateways(Vec<WithDiagnostics<Gateway>>, Option<Key>),
    /// With the number of gateways that meet the condition.
    Delays(u64, Vec<Delay>),
    Rollouts(BTreeMap<NamespaceName, Extended<RolloutNow, RolloutDetails>>),
    Forgotten(ForgetOutcome),
}
