//! Finds the files with Python tests, and assigns each to a step and a tier.

use std::path::Path;

use super::{Tier, steps};

/// The first entry that a file's path starts with names its step.
const STEPS: &[(&str, &str)] = &[
    ("sdk/python/tests/matrix/", "python sdk under real servers"),
    ("sdk/python/tests/", "python sdk"),
    ("tests/access/test_proxies.py", "allow lists behind proxies"),
    ("tests/access/", "restrictions before real servers"),
    ("tests/availability/test_beside_nginx.py", "availability beside nginx"),
    ("tests/availability/", "availability"),
    ("tests/compatibility/test_arm64.py", "arm64 under qemu"),
    ("tests/compatibility/", "compatibility"),
    ("tests/compose/test_agent.py", "label agent"),
    ("tests/compose/test_each_push.py", "releases on an engine"),
    ("tests/compose/test_back_ends.py", "scope of releases"),
    ("tests/compose/test_edits.py", "plans and verdicts"),
    ("tests/compose/test_layouts.py", "plans and verdicts"),
    ("tests/compose/test_never_worse.py", "stateful containers"),
    ("tests/compose/test_one_shots.py", "scope of releases"),
    ("tests/compose/test_pause.py", "plans and verdicts"),
    ("tests/compose/test_roles.py", "scope of releases"),
    ("tests/compose/test_plans.py", "plans and verdicts"),
    ("tests/compose/test_verdicts.py", "plans and verdicts"),
    ("tests/compose/test_scope.py", "scope of releases"),
    ("tests/compose/test_stop_first.py", "stateful containers"),
    ("tests/compose/test_way_back.py", "stateful containers"),
    ("tests/compose/test_whole_projects.py", "stateful containers"),
    ("tests/compose/test_older_tools.py", "docker servers"),
    ("tests/compose/test_podman.py", "docker servers"),
    ("tests/compose/test_server.py", "docker servers"),
    ("tests/compose/test_release.py", "releases of containers"),
    ("tests/compose/test_machines.py", "docker tutorials"),
    ("tests/compose/test_tutorial.py", "docker tutorials"),
    ("tests/compose/", "labelled containers"),
    ("tests/discovery/test_apps_", "discovery applications"),
    ("tests/discovery/test_direct_rollouts.py", "rollouts of direct calls"),
    ("tests/discovery/test_release_table.py", "rollouts of direct calls"),
    ("tests/discovery/test_protocol_", "discovery protocols"),
    ("tests/discovery/", "discovery"),
    ("tests/machines/test_real_applications.py", "real applications"),
    ("tests/machines/test_upgrade.py", "applications of the latest release"),
    ("tests/machines/test_year.py", "accelerated year"),
    ("tests/machines/", "docker machines"),
    ("tests/openapi/test_generated_requests.py", "generated requests"),
    ("tests/openapi/test_openapi_generator.py", "openapi-generator"),
    ("tests/openapi/", "openapi"),
    ("tests/package/test_from_git.py", "installation from git"),
    ("tests/package/", "package contents"),
    ("tests/releases/", "releases of real sites"),
];

/// Their steps are in the default tier, but they need network namespaces or nginx, or wait for timeouts.
const CI: [&str; 6] = [
    "sdk/python/tests/test_address.py",
    "sdk/python/tests/test_frozen_members.py",
    "sdk/python/tests/test_name_lookups.py",
    "sdk/python/tests/test_outages.py",
    "sdk/python/tests/test_port_guard.py",
    "tests/compatibility/test_machines.py",
];

#[derive(Debug)]
pub(super) struct TestFile {
    /// Relative to the repository.
    pub(super) path: String,
    pub(super) step: &'static str,
    pub(super) tier: Tier,
}

/// Returns the files in the order of their paths. Fails if no step would run one of them.
pub(super) fn list(root: &Path) -> Result<Vec<TestFile>, String> {
    let mut files = Vec::new();
    let mut directories = vec!["sdk/python/tests".to_owned(), "tests".to_owned()];
    while let Some(directory) = directories.pop() {
        let entries =
            std::fs::read_dir(root.join(&directory)).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        for entry in entries.map_err(|error| format!("{directory}: {error}"))? {
            let name = entry.file_name().to_string_lossy().into_owned();
            let path = format!("{directory}/{name}");
            if name.starts_with("test_") && name.ends_with(".py") {
                files.push(assign(path)?);
            } else if entry.path().is_dir() && !name.starts_with('.') {
                directories.push(path);
            }
        }
    }
    files.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(files)
}

fn assign(path: String) -> Result<TestFile, String> {
    let Some((_, step)) = STEPS.iter().find(|(prefix, _)| path.starts_with(prefix)) else {
        return Err(format!("no step runs {path}; add it to {}", file!()));
    };
    let tier = if CI.contains(&path.as_str()) { Tier::Ci } else { steps::parse(step)?.tier };
    Ok(TestFile { path, step, tier })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_entry_has_a_file() {
        let files = list(&crate::workspace::root()).unwrap();
        for (prefix, step) in STEPS {
            assert!(files.iter().any(|file| file.path.starts_with(prefix) && file.step == *step), "{prefix}");
        }
        for path in CI {
            assert!(files.iter().any(|file| file.path == path), "{path}");
        }
    }

    #[test]
    fn a_file_without_a_step_is_an_error() {
        assert!(assign("tests/new/test_new.py".to_owned()).unwrap_err().contains("no step runs"));
    }
}
