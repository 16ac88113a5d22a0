//! Faults of the members' disks and data directories.

mod flipped_bits;
mod old_copy;
mod power_cut;
mod shared;
mod slow_fsync;
mod unwritable;

pub(super) use flipped_bits::FlippedBits;
pub(super) use old_copy::{OldCopy, remove_directory, replace, start_empty, wipe};
pub(super) use power_cut::PowerCut;
pub(super) use slow_fsync::{SlowFsync, fsync_delay, prepare_fsync_delay};
pub(super) use unwritable::UnwritableDisk;
