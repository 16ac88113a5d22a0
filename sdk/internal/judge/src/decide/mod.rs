//! Decides whether a step continues, ends, holds or rolls back.
//!
//! [`promotion`] requires evidence that the canary works, [`pace`] adds time, and [`watch`] adds health and capacity. [`decision`] combines the
//! services of a release. During a hold, [`withdrawal`] protects the clients.

pub(crate) mod coverage;
pub(crate) mod decision;
pub(crate) mod pace;
pub(crate) mod progress;
pub(crate) mod promotion;
pub(crate) mod restarts;
pub(crate) mod watch;
pub(crate) mod withdrawal;
