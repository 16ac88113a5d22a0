//! Tests of the store: openraft's own suite, random operations, restarts, snapshots, failures, full disks,
//! flipped bits, killed processes and power cuts.

mod acknowledged;
mod child;
mod disk_full;
mod failures;
mod fixtures;
mod flipped_bits;
mod kill;
mod loop_device;
mod memory;
mod packs;
mod power_cut;
mod random;
mod restart;
mod snapshots;
mod suite;
