//! Finds out which members work, as opposed to which respond.
//!
//! The main measure is how long work has waited without progress, for a disk, on a link, or for its commit. Members
//! exchange it as their [`Vitals`](crate::peer::Vitals). Leadership, the status and the metrics all follow from the resulting
//! [`View`]. A [`Rehearsal`] shows whether another member would really do better.
//!
//! Modules import each other in one direction: `view` (pure) ← `monitor` ← `exchange`, `rehearsal`.
//!
//! Imported by `membership` and `member`.

mod exchange;
mod monitor;
mod rehearsal;
mod view;

pub(crate) use monitor::Monitor;
pub(crate) use rehearsal::Rehearsal;
pub(crate) use view::{MUCH_SLOWER, Members, View};
