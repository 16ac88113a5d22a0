//! The audit log: who changed what, when, and why.

mod reason;

pub use reason::{REASON_HEADER, REASON_MAX_BYTES, Reason};
