//! The load generator: connections, workers, and the report of a measurement.

mod connection;
mod exchange;
pub(super) mod grpc;
mod report;
mod usage;
mod worker;

pub(super) use connection::{Connection, Protocol, RequestBuilder, anonymous_client, plain};
pub(super) use exchange::{Outcome, PreparedRequest};
pub(super) use report::Report;
pub(super) use usage::Members;
pub(super) use worker::{Latencies, Limits, Pace, Totals, Worker, latencies, run};
