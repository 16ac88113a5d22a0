//! The data plane: accepts requests, forwards them to nodes, and returns the responses.
//!
//! By default, there is one worker for each core. Each has its own runtime, sockets and connections to nodes.
//! Each attempt to forward a request reads the current routing table without a lock. Only opening a
//! connection may take a lock, in [`crate::dial`] (invariant 20 in `docs/development/invariants.md`).
//!
//! The modules form a strict order: a [`worker`] runs the [`client`] side, which reads requests and passes them to
//! [`exchange`], which uses the [`upstream`] side. All of them use [`stream`] and the rules in [`message`].
//!
//! One task serves a client's connection, including the connection to the node. Passing a request on takes four system calls, and
//! outside of rollouts no memory is allocated for it.
//!
//! Interim responses (1xx) of nodes are not forwarded, except for 101. The gateway itself answers `Expect: 100-continue` when it has
//! a connection to a node.

mod client;
mod counters;
mod dispatch;
mod error;
mod exchange;
mod frame;
mod gzip;
mod http2;
mod message;
mod spool;
mod stall_timer;
mod stream;
mod upstream;
mod worker;

pub(crate) use counters::{HandshakeFailure, ListenerCounters, WorkerCounters};
pub(crate) use dispatch::SharedRoutes;
pub(crate) use error::{ProxyError, RetryReason};
pub(crate) use http2::grpc;
pub(crate) use http2::head::to_request as to_http2_request;
pub(crate) use message::{Body, Forwarded, Peer, ResponseReader, ResponseRules, request_id};
pub(crate) use spool::Storage;
pub(crate) use worker::{ListenerSetup, WorkerSetup};

#[cfg(any(test, fuzzing))]
#[cfg_attr(test, allow(unreachable_pub, reason = "fuzz targets use it"))]
pub mod tests {
    pub mod fuzzing;
}
