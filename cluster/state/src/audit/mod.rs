//! The audit log, which is part of the replicated state.
//!
//! Values are stored as types rather than JSON, so that their bytes do not depend on a release's formatting.
//!
//! Modules import each other in one direction: `delta` ← `record` ← `log`.

mod delta;
mod log;
mod record;

pub use delta::{AuditEvent, Delta, Subject, Target, Value};
pub use log::AuditLog;
pub use record::{AuditRecord, RECORD_MAX_BYTES, Retention};
