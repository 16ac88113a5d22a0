//! Runs the unit tests of this crate in a release build, where no mutant may work.

use std::process::Command;

#[test]
fn a_release_build_keeps_every_rule() {
    let mut cargo = Command::new(env!("CARGO"));
    // Uses the release profile of the workspace, so that debug assertions in it would be found.
    cargo.args(["test", "--release", "--offline", "--locked", "--lib"]);
    cargo.args(["--target-dir", env!("CARGO_TARGET_TMPDIR")]).env("KENGER_MUTANT", "no-mutant-has-this-name");
    let output = cargo.current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{printed}\n{}", String::from_utf8_lossy(&output.stderr));
    // The end of a test's name: shows that this test ran.
    assert!(printed.contains("a_release_build_none ... ok"), "{printed}");
}
