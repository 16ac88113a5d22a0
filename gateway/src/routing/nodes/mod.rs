//! What is known about one node, and how a client stays on it.
//!
//! Requests report to the node's [`endpoint`], and health checks, which [`check_schedule`] plans, to its [`check_history`].
//! [`outlier`] ejects a node whose responses are much worse than those of the others, whatever its health checks say.
//! [`affinity`] keeps a client on its node.

pub(super) mod affinity;
pub(super) mod check_history;
pub(super) mod check_schedule;
pub(super) mod client_response;
pub(super) mod endpoint;
pub(super) mod outlier;
