//! The replicated state machine of Kenger: pure and synchronous.
//!
//! [`State::apply`] is the only function that changes a [`State`]. Its result depends on the state and the
//! [`Proposal`] alone: no clock, no randomness, no IO. So members that have applied the same commands have
//! equal states. A state is copied in O(1) (persistent maps), so readers and snapshots never block `apply`.
//!
//! Modules import each other in one direction: `schema` ← `since` ← `actor`, `record`, `resource`, `outbox` ← `audit` ← `command` ← `outcome` ← `state`
//! ← `stored` (how a state is serialized) and `apply` (what each command does).

mod actor;
mod apply;
pub mod audit;
pub mod command;
mod config_write;
pub mod outbox;
pub mod outcome;
pub mod record;
mod resource;
mod schema;
pub mod since;
mod state;
mod stored;
mod stored_options;

pub use actor::{Actor, ClientActor};
pub use command::{
    Command, Declared, NamespaceKey, NodeEpoch, NodePatch, NodeSpec, Proposal, RolloutAction, RolloutReason,
    SeenRollout,
};
pub use config_write::ConfigWrite;
pub use outcome::{Applied, ConfigEffect, Explanation, LeaseEffect, Output, Rejection};
pub use record::{AddressClaim, ConfigRecord, NamespaceRecord, NodeRecord};
pub use resource::{ResourceEffect, ResourceRecord, ResourceWrite, Typed};
pub use schema::Schema;
pub use state::{
    ConfigVersion, DELETED_NAMESPACE_KEPT_MS, DELETED_NAMESPACES_MAX, DEPARTED_KEPT_MS,
    DEPARTED_MAX_METADATA_BYTES, DEPARTED_MAX_NODES, KnownNodes, REPLACED_CLUSTERS_MAX, State,
};
