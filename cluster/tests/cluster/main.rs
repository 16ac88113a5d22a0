//! Tests whole clusters in one process, with real files and sockets and the default timers.

#![expect(clippy::unwrap_used, clippy::expect_used, reason = "tests and their helpers fail by panicking")]

mod audit;
mod backup;
mod bootstrap;
mod failover;
mod harness;
mod leases;
mod lost_additions;
mod members;
mod old_copies;
mod replace;
mod restart;
mod traffic;
mod trust;
mod upgrade;
