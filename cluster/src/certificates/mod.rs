//! The certificates that gateways serve, as functions of the replicated state. There is no I/O here: `acme` talks to the
//! CA, and `member/certificates.rs` proposes what operators request.
//!
//! Modules import each other in one direction: `record`, `eligibility`, `succession` ← `schedule`, `upload` ← `host` ← `inventory` ←
//! `missing`, `sharing`, `status`.

mod eligibility;
pub(crate) mod host;
pub(crate) mod inventory;
mod missing;
pub(crate) mod record;
pub(crate) mod schedule;
pub(crate) mod sharing;
mod status;
mod succession;
#[cfg(test)]
mod tests;
pub(crate) mod upload;

pub use missing::{NOT_ENABLED, missing, missing_without_proxy};
pub use status::{acme_status, list, superseded_uploads};
