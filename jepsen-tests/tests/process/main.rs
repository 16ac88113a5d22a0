//! Tests of whole clusters that the random runs (`jepsen-tests mix`) cannot make: other clients, other
//! releases, other timers.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "errors of the harness fail the test")]

mod deploys;
mod encryption;
mod kengerkit;
mod lookups;
mod mixed_releases;
mod paused_members;
mod python;
mod read_storms;
mod releases;
mod upgrade;

use kenger_types::api::NodeAddress;

fn node_address(host: &str) -> NodeAddress {
    NodeAddress { ns: "web".parse().unwrap(), host: host.parse().unwrap(), port: 80.try_into().unwrap() }
}
