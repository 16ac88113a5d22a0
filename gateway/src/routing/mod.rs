//! Decides which nodes of a namespace get requests.
//!
//! Modules use each other in one direction: [`nodes`] (the health of each node) ← [`versions`] (splits and rollouts),
//! [`resource_view`] ← [`registry_view`] (the copy of the registry) ← [`tables`] (the routing table of each namespace) ← [`routes`] ←
//! [`route_publisher`] (puts changes of routes into effect), [`restricted_paths`] ← [`router`], which forwards all reports to the
//! namespaces.
//!
//! Requests do not call the router: each listener or route has the [`SharedTable`] of its namespace, and each request
//! loads the current table.

mod nodes;
mod registry_view;
mod resource_view;
mod restricted_paths;
mod route_publisher;
mod router;
mod routes;
mod tables;
#[cfg(test)]
mod tests;
mod versions;

pub(crate) use nodes::affinity::{NodeKey, Session};
pub(crate) use nodes::check_history::CheckResult;
pub(crate) use nodes::check_schedule::{CheckId, DueCheck};
pub(crate) use nodes::client_response::forbid_shared_caching;
pub(crate) use nodes::endpoint::{Endpoint, EndpointId, FAILURES_MAX, InFlight};
pub(crate) use restricted_paths::RestrictedPaths;
pub(crate) use router::{CacheScope, FeedUpdate, Router};
pub(crate) use routes::{CurrentRoutes, HiddenClients, NamedRoute, Routes};
pub(crate) use tables::decisions::LocalStop;
pub(crate) use tables::group::Backend;
pub(crate) use tables::hold_queue::Ticket;
pub(crate) use tables::namespace::EndedNodes;
pub(crate) use tables::policy::decode_policy;
pub(crate) use tables::selection::{NoNodeReason, Serving};
pub(crate) use tables::table::{SharedTable, Table};
pub(crate) use tables::target::{Confirmation, NodeHealth};
pub(crate) use versions::active_rollout::ActiveRollout;
pub(crate) use versions::choice::Choice;
pub(crate) use versions::history::{
    Origin, Reader, ReplayUrl, SLOW_RESPONSE, Sample, Visit, may_have_secret, pattern_path,
};
pub(crate) use versions::release::{Mark, Side};
pub(crate) use versions::skew::{Blame, Miss, OtherVersion, PageScanner, VersionPin};
pub(crate) use versions::version_traffic::{TrafficCounters, VersionSlot};
