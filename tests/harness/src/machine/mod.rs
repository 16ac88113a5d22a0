//! Faults of the machine on which a member runs: its disk, its wall clock, and bits in its files.

mod bit_flips;
mod clock;
mod disks;
mod slow_fsync;

pub use bit_flips::{BitFlip, flip_bits};
pub use clock::Clocks;
pub use disks::Disks;
pub use slow_fsync::FsyncDelay;
