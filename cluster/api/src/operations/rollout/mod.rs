//! Lists, starts and steers rollouts.

mod accept;
mod list;
mod release;
mod start;
mod steer;

pub(crate) use accept::accept;
pub(crate) use list::list;
pub(crate) use start::{check_start, start};
pub(crate) use steer::{abort, pause, promote, resume};
