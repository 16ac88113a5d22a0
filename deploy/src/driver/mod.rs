//! The sequence of a deployment, which `kenger deploy` and `kenger-release` share:
//!
//! 1. Begin the rollout, and install the version.
//! 2. If the versions cannot overlap, hold the requests and stop the old one.
//! 3. Run the jobs, start the version, and wait until it is ready.
//! 4. Switch to it, or watch its rollout.
//! 5. Stop the loser. If that is the new version, bring back what it has displaced, unless the deployment must [`pause`].
//!
//! A [`Backend`] performs the steps on this machine, with systemd units or with containers.
//!
//! Modules use each other in one direction: [`registry`] ← [`conflict`], [`machines`], [`pause`], [`verdict`] ← [`backend`] ←
//! [`deployment`] ← [`follow`].

mod backend;
pub(super) mod conflict;
mod deployment;
mod follow;
pub(super) mod machines;
mod pause;
pub(super) mod registry;
#[cfg(test)]
mod tests;
pub(super) mod verdict;

use kenger_types::{ServiceVersion, parse};

pub(super) use backend::{Backend, Candidate, Options, Tool};
pub(super) use deployment::{Deployment, hold_requests, hold_timeout};
pub(super) use pause::{
    Activity, CRASH_LOOP_RESTARTS, OnFailure, Pause, announce_pause, report_pause, retract_pause,
};

pub(super) fn version(text: &str) -> Result<ServiceVersion, String> {
    match parse::trim(text) {
        "" | "*" | "(none)" => Err("must name one version".to_owned()),
        text => Ok(text.parse()?),
    }
}
