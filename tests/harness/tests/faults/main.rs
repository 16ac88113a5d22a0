//! The faults of the harness themselves: each must take effect, and must be over after its end.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "errors of the harness fail the test")]

mod disks;
mod links;
