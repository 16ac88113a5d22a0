//! Decides which nodes of a namespace get requests.
//!
//! Three sources report about a node: the registry ([`registry_view`]), the health checks ([`check_history`])
//! and the requests themselves ([`endpoint`]). [`target`] combines them for one node, [`selection`] selects
//! the nodes that serve, and [`table`] divides the requests among them. [`namespace`] has the targets of one namespace, and rebuilds its table when one of
//! them has changed. [`router`] passes all reports on to the namespaces.
//!
//! The [`policy`] of a namespace overrides the gateway's health settings and timeouts, and reaches requests with the table.
//!
//! A [`group`] of the table picks the node by the policy's method, and [`affinity`] keeps a client there.
//!
//! [`outlier`] ejects a node whose responses are much worse than those of the others, whatever its health checks say.
//!
//! If the namespace has a split, [`choice`] chooses the version of each request, and the table has the nodes of each
//! version. If several services are released together, [`release`] marks the request for the gateways of the others.
//! During a rollout, [`skew`] keeps a page and its assets on one version.
//! [`failover`] moves shares when nodes fail, without overriding the [`decisions`] of rollouts.
//!
//! A node without heartbeats is *silent*. It may still serve, because perhaps only its connection to the
//! registry is broken. If the gateway cannot reach it either, it is *lost* and gets no requests. See
//! [`selection::Presence`].
//!
//! [`served`] has the namespaces that listeners or routes name, and [`route_publisher`] puts changes of [`routes`] into effect.
//!
//! Requests do not call the router: each listener or route has the [`SharedTable`] of its namespace, and each request
//! loads the current table.

mod active_rollout;
mod affinity;
mod assignment;
mod check_history;
mod check_schedule;
mod choice;
mod client_response;
mod decisions;
mod endpoint;
mod failover;
mod group;
mod namespace;
mod outlier;
mod policy;
mod public_origin;
mod registry_view;
mod release;
mod resource_view;
mod rollout_step;
mod route_publisher;
mod router;
mod routes;
mod selection;
mod served;
mod skew;
mod table;
mod target;
#[cfg(test)]
mod tests;
mod version_traffic;
mod weighted_index;

pub(crate) use active_rollout::final_outcome;
pub(crate) use affinity::{NodeKey, Session};
pub(crate) use check_history::CheckResult;
pub(crate) use check_schedule::{CheckId, DueCheck};
pub(crate) use choice::Choice;
pub(crate) use decisions::LocalStop;
pub(crate) use endpoint::{Endpoint, EndpointId, FAILURES_MAX, InFlight};
pub(crate) use group::Backend;
pub(crate) use policy::decode_policy;
pub(crate) use public_origin::PublicOrigin;
pub(crate) use release::{Mark, Side};
pub(crate) use router::{CacheScope, FeedUpdate, Router};
pub(crate) use routes::{CurrentRoutes, NamedRoute, Routes};
pub(crate) use selection::{NoNodeReason, Serving};
pub(crate) use skew::VersionPin;
pub(crate) use table::{SharedTable, Table};
pub(crate) use target::NodeHealth;
pub(crate) use version_traffic::{TrafficCounters, VersionSlot};
