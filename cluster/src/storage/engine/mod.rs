//! Storage engines behind one narrow trait.

mod log_engine;
mod redb;
mod sled;
mod sled_pack;
mod sled_sync;

pub(super) use log_engine::{EngineOpenError, LogEngine, MetaKey};
pub(super) use redb::{FILE as REDB_FILE, RedbEngine};
pub(super) use sled::{DATA_FILE as SLED_FILE, SledEngine};
