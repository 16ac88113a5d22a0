//! Reaches Compose and the [`engine`], through the script `kenger-release` on the [`host`].
//!
//! Compose gets the resolved [`model`] and its [`environment`]. A [`service`] has the commands for its containers. A [`dry_run`] and a
//! [`sample`] show what Compose makes of the model.

pub(super) mod arguments;
pub(super) mod dry_run;
pub(super) mod engine;
mod environment;
pub(super) mod host;
pub(super) mod model;
pub(super) mod sample;
pub(super) mod service;
