//! Which version of a service gets a request.
//!
//! If the namespace has a split, [`choice`] chooses the version of each request. If several services are released together,
//! [`release`] marks the request for the gateways of the others. During a rollout, [`skew`] keeps a page and its assets on one
//! version, and [`version_traffic`] counts the requests. Between rollouts, [`history`] learns what to test.

pub(super) mod active_rollout;
mod assignment;
pub(super) mod choice;
pub(super) mod history;
pub(super) mod release;
pub(super) mod rollout_step;
pub(super) mod skew;
pub(super) mod version_traffic;
