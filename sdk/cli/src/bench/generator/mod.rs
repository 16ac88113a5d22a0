//! The load generator: connections, workers, and the report of a measurement.

mod connection;
mod report;
mod usage;
mod worker;

pub(super) use connection::{Connection, Outcome, PreparedRequest, RequestBuilder, anonymous_client, plain};
pub(super) use report::Report;
pub(super) use usage::Members;
pub(super) use worker::{Latencies, Limits, Totals, Worker, latencies, run};
