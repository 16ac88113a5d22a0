//! Reports tests that cannot run on this machine.

use std::io::Write;

/// Reports that `test` was skipped. `cargo xtask test` finds the line in the output, and repeats it in its summary.
pub fn skip(test: &str, reason: &str) {
    let line = format!("SKIPPED: {test}: {reason}\n");
    // Unlike `eprintln!`, this is not captured by `cargo test`, which hides the output of tests that pass.
    std::io::stderr().write_all(line.as_bytes()).unwrap();
}
