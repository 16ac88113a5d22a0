//! Finds the program of a version. The next version looks its path up again, because a link in it may lead elsewhere by then.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};
use std::{env, fs};

use super::links::{self, Link};
use super::resolve::check_path;
use crate::{CommandError, Result};

pub(super) struct Program {
    /// The absolute path with its links, except those that lead into the version's directory.
    pub(super) typed: PathBuf,
    /// What the version's units run.
    pub(super) resolved: PathBuf,
}

impl Program {
    /// Finds the program as a shell in the directory would, once the `links` lead there.
    pub(super) fn find(name: &OsStr, directory: &Path, links: &[Link]) -> Result<Self> {
        let search = env::var_os("PATH").filter(|_| !name.as_bytes().contains(&b'/')).unwrap_or_default();
        let missing = || {
            let pinned = links::pin_path(links, name.as_ref());
            CommandError::Usage(explain_missing(pinned.as_os_str(), directory))
        };

        let mut paths =
            env::split_paths(&search).map(|entry| PathBuf::from_iter(&directory.join(entry).join(name)));
        let typed = paths.find(|path| is_executable(&links::pin_path(links, path))).ok_or_else(missing)?;
        let pinned = links::pin_path(links, &typed);

        // Only its directory is resolved: a virtual environment's Python is a link that must keep its place.
        let parent = pinned.parent().and_then(|parent| parent.canonicalize().ok());
        let resolved = parent.zip(pinned.file_name()).map(|(parent, file)| parent.join(file));
        let resolved = check_path(resolved.ok_or_else(missing)?)?;

        let typed = path_within(&pinned, directory).unwrap_or(typed);
        // JSON needs UTF-8.
        let typed = if typed.to_str().is_some() { typed } else { resolved.clone() };
        Ok(Self { typed, resolved })
    }
}

pub(super) fn is_executable(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

/// Resolves a program's path up to where it enters the directory. Returns `None` if it does not.
fn path_within(program: &Path, directory: &Path) -> Option<PathBuf> {
    let entered = |ancestor: &Path| {
        let rest = program.strip_prefix(ancestor).ok()?;
        let real = ancestor.canonicalize().ok()?;
        let stays = real.starts_with(directory) && rest.components().all(|part| part != Component::ParentDir);
        stays.then(|| real.join(rest))
    };
    program.ancestors().skip(1).filter_map(entered).last()
}

fn explain_missing(name: &OsStr, directory: &Path) -> String {
    let path: PathBuf = directory.join(name).components().collect();
    if !name.as_bytes().contains(&b'/') {
        let remedy = match path.is_file() {
            true => format!("for the one in {}, write ./{}", directory.display(), name.display()),
            false => "sudo resets PATH, so give a path such as .venv/bin/gunicorn".to_owned(),
        };
        return format!("cannot find the program {name:?} in PATH; {remedy}");
    }

    let Some(missing) = path.ancestors().take_while(|path| !path.exists()).last() else {
        let problem =
            if path.is_file() { "not executable; change that with `chmod +x`" } else { "not a file" };
        return format!("the program {} is {problem}", path.display());
    };
    let problem = match fs::read_link(missing) {
        Ok(target) => format!("is a link to {}, which does not exist", target.display()),
        Err(_) if missing.starts_with(directory) => {
            "does not exist; install or build it in each version's directory".to_owned()
        }
        Err(_) => "does not exist".to_owned(),
    };
    format!("cannot find the program {name:?}: {} {problem}", missing.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sudo_is_blamed_only_for_a_search_in_path() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("start-shop"), "").unwrap();
        std::os::unix::fs::symlink("gone", directory.path().join("python")).unwrap();

        for (name, expected) in [
            (".venv/bin/gunicorn", "/.venv does not exist"),
            ("./start-shop", "chmod +x"),
            ("start-shop", "write ./start-shop"),
            ("./python", "is a link to gone"),
            ("./", "not a file"),
            ("no-such-server", "sudo"),
        ] {
            let message = Program::find(name.as_ref(), directory.path(), &[]).err().unwrap().describe().0;
            assert!(message.contains(expected), "{message}");
            assert_eq!(message.contains("sudo"), expected == "sudo", "{message}");
        }
    }
}
