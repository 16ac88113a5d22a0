//! The routing table of each namespace, built from its nodes and versions.
//!
//! [`target`] combines what the registry, the health checks and the requests report about one node. [`selection`] selects the
//! nodes that serve, and [`failover`] moves shares when nodes fail, without overriding the [`decisions`] of rollouts. [`table`]
//! divides the requests among the versions, and a [`group`] picks the node by the method of the [`policy`]. [`namespace`] rebuilds
//! its table when a target has changed, and [`served`] has the namespaces that listeners or routes name. Requests that
//! find no node may wait in the [`hold_queue`].
//!
//! A node without heartbeats may still run, and what responds after a closed port may be another program. [`identity`] follows
//! both, with the [`claims`] of other services as evidence.

mod claims;
pub(super) mod decisions;
mod failover;
pub(super) mod group;
pub(super) mod hold_queue;
mod identity;
pub(super) mod namespace;
pub(super) mod policy;
pub(super) mod selection;
pub(super) mod served;
pub(super) mod table;
pub(super) mod target;
mod weighted_index;
