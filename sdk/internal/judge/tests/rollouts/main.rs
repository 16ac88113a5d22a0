//! Whole rollouts with seeded, simulated traffic, through the counting and decision code of the product.
//!
//! [`workload`] models clients and services, and [`world`] gateways and the leader. [`goals`] measures error rates over all
//! combinations, [`scenarios`] tests single situations, [`corpus`] the releases of realistic sites, and [`callers`] direct calls.

#![expect(clippy::unwrap_used, reason = "helpers of tests")]

mod automatic;
mod callers;
mod corpus;
mod goals;
mod scenarios;
mod workload;
mod world;
