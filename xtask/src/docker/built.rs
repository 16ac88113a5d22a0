//! A build stage that installs the program of the debug build instead of compiling it again. It first checks that
//! Docker's build context has every file that the program was compiled from.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use super::engine::Engine;

const IMAGE: &str = "kenger-test/built:latest";
const DIRECTORY: &str = "/usr/local/bin";
/// Replaces cargo in the build stage, for `cargo install … --root DIRECTORY …`. Other commands do nothing.
const CARGO: &str = r#"#!/bin/sh
set -eu
[ "$1" = install ] || exit 0
here=$(dirname "$0")
while read -r file; do
    [ -e "$file" ] || { echo "error: the build stage has no $file; see .dockerignore" >&2; exit 1; }
done < "$here/sources"
while [ "$1" != --root ]; do shift; done
mkdir -p "$2/bin"
cp "$here/kenger" "$2/bin/"
"#;

/// Makes the image for the build stage, from `runtime` and the program of a debug build.
pub(super) fn stage(engine: &Engine, root: &Path, target: &Path, runtime: &str) -> Result<String, String> {
    let program = target.join("debug").join("kenger");
    let directory = target.join("docker").join("built");
    let failed = |error: std::io::Error| format!("{}: {error}", directory.display());
    std::fs::create_dir_all(&directory).map_err(failed)?;
    std::fs::write(directory.join("cargo"), CARGO).map_err(failed)?;
    std::fs::write(directory.join("sources"), sources(root, &program)?).map_err(failed)?;
    std::fs::copy(&program, directory.join("kenger"))
        .map_err(|error| format!("{}: {error}", program.display()))?;
    let mut files = Command::new("tar");
    files
        .args(["--create", "--mode=755", "--directory"])
        .arg(&directory)
        .args(["cargo", "sources", "kenger"]);
    engine.extend(runtime, IMAGE, vec![(files, DIRECTORY)], &[])?;
    Ok(IMAGE.to_owned())
}

/// Lists the files that cargo reads to build the program, one path a line, relative to the root: the manifests and the
/// root files of all crates, and the files in the compiler's dependency list (`kenger.d`).
fn sources(root: &Path, program: &Path) -> Result<String, String> {
    let mut metadata = Command::new("cargo");
    metadata.args(["metadata", "--no-deps", "--format-version=1"]).current_dir(root);
    let output = metadata.output().map_err(|error| format!("cargo metadata: {error}"))?;
    let metadata: Value =
        serde_json::from_slice(&output.stdout).map_err(|error| format!("cargo metadata: {error}"))?;
    let packages = || metadata["packages"].as_array().into_iter().flatten();
    let targets = packages().flat_map(|package| package["targets"].as_array().into_iter().flatten());
    // Cargo builds the program without its tests.
    let targets = targets.filter(|target| target["kind"][0] != "test");
    let named =
        packages().map(|package| &package["manifest_path"]).chain(targets.map(|target| &target["src_path"]));
    let named = named.filter_map(Value::as_str).map(PathBuf::from);

    let list = program.with_extension("d");
    let text = std::fs::read_to_string(&list).map_err(|error| format!("{}: {error}", list.display()))?;
    let mut files: BTreeSet<PathBuf> = named.chain(compiled(&text)).collect();
    files.insert(root.join("Cargo.lock"));
    let relative = files.iter().filter_map(|file| file.strip_prefix(root).ok());
    Ok(relative.map(|file| format!("{}\n", file.display())).collect())
}

/// Reads a dependency list of the form `program: file file …`, in which spaces in names are escaped by a backslash.
fn compiled(text: &str) -> impl Iterator<Item = PathBuf> {
    const SPACE: &str = "\0";
    let files = text.split_once(": ").map_or("", |(_, files)| files).replace("\\ ", SPACE);
    let files: Vec<PathBuf> =
        files.split_whitespace().map(|file| PathBuf::from(file.replace(SPACE, " "))).collect();
    files.into_iter()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependency_lists_of_the_compiler_are_read() {
        let files: Vec<_> = compiled("/t/kenger: /r/src/main.rs /r/a\\ b.txt\n").collect();
        assert_eq!(files, [PathBuf::from("/r/src/main.rs"), PathBuf::from("/r/a b.txt")]);
    }

    /// The check of [`stage`] is exact, but needs an engine. Git's patterns are close enough to Docker's.
    #[test]
    #[ignore = "needs git"]
    fn the_build_context_excludes_no_rust_source() {
        let root = crate::workspace::root();
        if !root.join(".git").exists() {
            return kenger_testkit::skip("build context", "this is no git clone");
        }

        let rules = std::fs::read_to_string(root.join(".dockerignore")).unwrap();
        let patterns = rules.lines().filter(|line| *line != "*" && !line.starts_with(['#', '!']));

        let mut git = Command::new("git");
        git.args(["ls-files", "--cached", "--ignored"]).current_dir(&root);
        git.args(patterns.map(|pattern| format!("--exclude=/{pattern}"))).arg("*.rs");
        assert_eq!(kenger_testkit::run(&mut git).unwrap(), "");
    }

    #[test]
    fn the_source_list_has_manifests_and_programs() {
        let root = crate::workspace::root();
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("kenger.d"), "kenger: ").unwrap();
        let sources = sources(&root, &directory.path().join("kenger")).unwrap();
        for file in ["Cargo.toml", "Cargo.lock", "cluster/Cargo.toml", "src/main.rs"] {
            assert!(sources.lines().any(|line| line == file), "no {file} in:\n{sources}");
        }
    }
}
