//! Reaches Compose and the [`engine`], through the script `kenger-release` on the [`host`].
//!
//! A [`service`] has the commands for its containers. A [`dry_run`] and a [`sample`] show what Compose makes of the file.

pub(super) mod dry_run;
pub(super) mod engine;
pub(super) mod host;
pub(super) mod sample;
pub(super) mod service;
