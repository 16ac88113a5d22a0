//! The audit log: who changed what, when, and why.

mod entry;
mod reason;
mod request;

pub use entry::{ActorKind, AuditActor, AuditChange, AuditEntry};
pub use reason::{REASON_HEADER, REASON_MAX_BYTES, Reason};
pub use request::*;
