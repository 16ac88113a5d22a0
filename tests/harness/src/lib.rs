//! Starts members as processes of their own, and injects faults into their processes, networks and machines.
//!
//! Its errors panic, because they fail the test.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "errors of the harness fail the test")]

mod binary;
mod client;
mod cluster;
mod machine;
mod member;
mod network;
mod process;
mod service;
mod settings;
mod wait;

pub use binary::{command_of, ctl_command, kenger, kenger_command, old_kenger};
pub use client::{
    Api, BoxFuture, Chunks, Reply, Response, SseEvent, SseParser, SseStream, Tls, Transport, TransportError,
    TransportResponse, http_client, parse_response,
};
pub use cluster::Cluster;
pub use kenger_testkit::{python, repository, run, skip, with};
pub use machine::{BitFlip, Clocks, Disks, FsyncDelay, flip_bits};
pub use member::{MemberId, free_ip};
pub use network::{
    Capture, CapturedStream, Cut, Impairment, LinkFault, LinkFaultsId, LinkId, Namespaces, Network,
    PROBE_LIMIT, ProbeResult, Proxies, ServiceLinks, Traffic, all_links, links_between, within_namespaces,
};
pub use process::Process;
pub use service::{ANSWERED_BY, FailureLog, REQUEST_ID, Service};
pub use settings::Settings;
pub use wait::{eventually, eventually_some, within};
