//! The parts of the benchmark, one module each.

pub(super) mod capacity;
pub(super) mod failover;
pub(super) mod feed;
pub(super) mod front_door;
pub(super) mod heartbeats;
pub(super) mod losses;
pub(super) mod proxy;
pub(super) mod tls;
pub(super) mod writes;
