//! The parts of the benchmark, one module each.

pub(super) mod capacity;
pub(super) mod dashboard;
pub(super) mod discovery;
pub(super) mod failover;
pub(super) mod features;
pub(super) mod feed;
pub(super) mod front_door;
pub(super) mod health_checks;
pub(super) mod losses;
pub(super) mod proxy;
pub(super) mod scale;
pub(super) mod sick_leader;
pub(super) mod throughput;
pub(super) mod tls;
