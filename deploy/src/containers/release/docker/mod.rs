//! Reaches Compose and the engine, through the script `kenger-release` on the [`host`].

pub(super) mod dry_run;
pub(super) mod engine;
pub(super) mod host;
