//! The HTTP side of the few endpoints that are more than JSON in and JSON out: streams, files, conditional requests.

pub(crate) mod backup;
pub(crate) mod batch;
pub(crate) mod ca;
mod config;
pub(crate) mod email;
mod gateway;
pub(crate) mod heartbeat;
pub(crate) mod probe;
pub(crate) mod sync;
pub(crate) mod watch;
