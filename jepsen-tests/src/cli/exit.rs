//! How a command ends: its last line, and exit codes as in BSD's `sysexits.h`.

pub(super) const USAGE: u8 = 64;
/// This machine lacks something that the run needs.
pub(super) const UNAVAILABLE: u8 = 69;
/// A file cannot be read or written.
pub(super) const IO: u8 = 74;

/// Prints an error. Returns `code`.
pub(super) fn error(code: u8, message: &str) -> u8 {
    eprintln!("jepsen-tests: {message}");
    code
}

/// Formats totals like `cargo test`, for `cargo xtask test`.
pub(super) fn test_result(passed: usize, failed: usize, skipped: usize) -> String {
    let verdict = if failed == 0 { "ok" } else { "FAILED" };
    format!("test result: {verdict}. {passed} passed; {failed} failed; {skipped} ignored")
}
