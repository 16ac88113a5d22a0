//! Exit codes after BSD's `sysexits`. A supervisor can decide by them whether to restart the program.

pub const OK: u8 = 0;
/// `kenger doctor` has found a problem.
pub const PROBLEM: u8 = 1;
/// The user did not confirm a question.
pub const DECLINED: u8 = 1;
/// The flags, the environment or the configuration file are invalid. A restart does not help.
pub const USAGE: u8 = 64;
/// An address cannot be listened on, for instance because it is in use.
pub const UNAVAILABLE: u8 = 69;
/// A fatal error, for instance a failed sync of the disk.
pub const SOFTWARE: u8 = 70;
/// The data directory is not usable, or belongs to another member or cluster.
pub const IO: u8 = 74;
/// The disk of the data directory is full. A restart succeeds once there is room.
pub const DISK_FULL: u8 = 75;
/// `kenger run` cannot execute the program, as in a shell.
pub(crate) const NOT_EXECUTABLE: u8 = 126;
/// `kenger run` does not find the program, as in a shell.
pub const NOT_FOUND: u8 = 127;
/// Stopped at once by a second signal.
pub const INTERRUPTED: u8 = 130;
