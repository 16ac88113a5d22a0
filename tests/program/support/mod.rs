//! Starts the program: single members, whole clusters, and commands.

mod browser;
mod cluster;
mod member;
mod pebble;

use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::Duration;

use kenger_harness as harness;
use kenger_testkit::Poller;

pub(crate) use browser::{Browser, ENTER, ESCAPE};
pub(crate) use cluster::{Cluster, TOKEN};
pub(crate) use kenger_harness::skip;
pub(crate) use member::{Member, line, lines_of};
pub(crate) use pebble::Pebble;

/// Limit for every wait, long enough for a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

// Scripts rely on these exit codes, so the tests repeat the numbers.
pub(crate) const EXIT_USAGE: i32 = 64;
pub(crate) const EXIT_UNAVAILABLE: i32 = 69;
pub(crate) const EXIT_SOFTWARE: i32 = 70;
pub(crate) const EXIT_IO: i32 = 74;

/// Returns a command without settings from the environment of the test.
pub(crate) fn kenger() -> Command {
    let mut command = harness::kenger_command();
    command.stdin(Stdio::null());
    command
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

/// Returns an address that no other process uses.
pub(crate) fn free_address() -> SocketAddr {
    (harness::free_ip(), 8080).into()
}

/// Waits until the condition is true. Fails after [`PATIENCE`].
pub(crate) async fn eventually(what: &str, condition: impl AsyncFnMut() -> bool) {
    harness::eventually(what, PATIENCE, condition).await;
}

/// Waits until the condition is true, without a runtime. Fails after [`PATIENCE`].
pub(crate) fn wait_until(what: &str, condition: impl FnMut() -> bool) {
    Poller::new(PATIENCE).every_ms(20).block_until(what, condition);
}

/// Returns a line of text as Unix and Windows programs save it.
pub(crate) fn encodings(line: &str) -> [Vec<u8>; 4] {
    let windows = format!("\u{feff}{line}\r\n");
    [
        format!("{line}\n").into_bytes(),
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        windows.into_bytes(),
    ]
}
