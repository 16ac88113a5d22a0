//! The wall clock, random numbers and the host name.

use std::time::{SystemTime, UNIX_EPOCH};

#[expect(clippy::disallowed_methods, reason = "the only place in this crate that reads the wall clock")]
pub fn unix_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the time as the journal knows it.
pub fn unix_seconds() -> u64 {
    unix_ms() / 1_000
}

#[expect(clippy::disallowed_methods, reason = "the only place in this crate that draws random numbers")]
pub fn random_u128() -> u128 {
    rand::random()
}

pub fn host_name() -> String {
    nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned()
}
