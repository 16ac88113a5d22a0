//! Lists, starts and steers rollouts, and takes the reports of direct callers.

mod accept;
mod account;
mod calls;
mod list;
mod release;
mod start;
mod steer;

pub(crate) use accept::accept;
pub(crate) use account::Accounts;
pub(crate) use calls::calls;
pub(crate) use list::list;
pub(crate) use start::start;
pub(crate) use steer::{abort, pause, promote, resume};
