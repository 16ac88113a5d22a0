//! The part of the data plane between clients and nodes: takes a request whose head was read, and sends the response to the client.

mod attempts;
mod context;
mod forward;
mod outcome;
mod relay;
mod retry_budget;
mod shield;

pub(super) use context::{ClientContext, Listener, WorkerContext};
pub(super) use forward::{After, handle, refuse};
