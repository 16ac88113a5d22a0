//! Finds the repository, its target directory, and programs of the system.

use std::path::{Path, PathBuf};

/// Returns the root of the workspace.
pub fn root() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.parent().unwrap_or(here).to_path_buf()
}

/// Returns the directory of builds, logs and everything that tests keep for the next run.
pub fn target(root: &Path) -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), |dir| root.join(dir))
}

/// Finds `program` in `PATH` or in the usual directories for administration.
pub fn find_program(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let administrators = ["/usr/local/sbin", "/usr/sbin", "/sbin"].map(PathBuf::from);
    std::env::split_paths(&path)
        .chain(administrators)
        .map(|dir| dir.join(program))
        .find(|file| file.is_file())
}

/// What `cargo install` builds. The step `installation from git` really installs the client.
#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::process::Command;

    use serde_json::Value;

    use super::*;

    fn cargo(arguments: &[&str]) -> String {
        kenger_testkit::run(Command::new("cargo").args(arguments).arg("--locked").current_dir(root()))
            .unwrap()
    }

    fn packages() -> Vec<Value> {
        let metadata = cargo(&["metadata", "--format-version=1", "--no-deps"]);
        serde_json::from_str::<Value>(&metadata).unwrap()["packages"].as_array().unwrap().clone()
    }

    fn programs(package: &Value) -> impl Iterator<Item = &Value> {
        package["targets"].as_array().unwrap().iter().filter(|target| target["kind"][0] == "bin")
    }

    #[test]
    fn the_default_features_give_both_programs_and_no_features_give_the_client() {
        let kenger = packages().into_iter().find(|package| package["name"] == "kenger").unwrap();
        let built_with = |features: &[Value]| -> Vec<_> {
            let is_built = |program: &&Value| {
                let mut required = program["required-features"].as_array().into_iter().flatten();
                required.all(|feature| features.contains(feature))
            };
            programs(&kenger).filter(is_built).map(|program| program["name"].as_str().unwrap()).collect()
        };

        assert_eq!(built_with(kenger["features"]["default"].as_array().unwrap()), ["kenger", "kengerctl"]);
        assert_eq!(built_with(&[]), ["kengerctl"]);
    }

    #[test]
    fn no_two_programs_have_the_same_output_file() {
        let mut names = BTreeSet::new();
        for program in packages().iter().flat_map(programs) {
            let name = program["name"].as_str().unwrap().to_owned();
            assert!(names.insert(name), "two packages have the program {}", program["name"]);
        }
        assert!(names.contains("kengerctl"), "{names:?}");
    }

    #[test]
    fn the_client_depends_on_no_crate_of_the_server() {
        let tree =
            cargo(&["tree", "--package=kenger", "--no-default-features", "--edges=no-dev", "--prefix=none"]);
        let crates: BTreeSet<_> = tree.lines().filter_map(|line| line.split(' ').next()).collect();

        assert!(crates.contains("kenger-sdk"), "{tree}");
        for server in
            ["openraft", "sled", "redb", "axum", "kenger-cluster", "kenger-gateway", "kenger-deploy"]
        {
            assert!(
                !crates.contains(server),
                "the client needs {server}; see the feature `server` in Cargo.toml"
            );
        }
    }
}
