//! Faults that begin during an operator's command. After the fault, the operator must be able to complete the procedure.

mod commands;
mod interruption;
mod member_change;
mod procedure;
mod restarts;

pub(super) use commands::{CaRotation, Transfer};
pub(super) use interruption::{Interruption, Timing};
pub(super) use member_change::{Change, MemberChange};
pub(super) use restarts::{Purpose, Restarts};
