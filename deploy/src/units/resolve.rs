//! Resolves the directory, the program and the user on the command line, and checks that a unit can name them.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{env, fs};

use nix::unistd::User;

use super::links::Link;
use crate::machine::systemd::HIDDEN_DIRECTORIES;
use crate::{CommandError, Result};

/// The directory of a new version, and the link by which the operator has named it.
pub(super) struct Location {
    pub(super) directory: PathBuf,
    pub(super) link: Option<Link>,
}

pub(super) fn location(given: Option<&Path>) -> Result<Location> {
    let directory = directory(given)?;
    // Only the shell's `PWD` has the link after `cd current`.
    let bases = [env::var_os("PWD").map(PathBuf::from), env::current_dir().ok(), Some("/".into())];
    let typed = bases.iter().flatten().map(|base| base.join(given.unwrap_or(Path::new("."))));
    let link = typed
        .filter(|path| path.is_absolute())
        .find_map(|path| Link::in_path(&PathBuf::from_iter(&path), &directory));
    Ok(Location { directory, link })
}

/// Returns the directory without symbolic links, so that switching one to the next release does not affect this version.
pub(super) fn directory(given: Option<&Path>) -> Result<PathBuf> {
    let given = given.unwrap_or(Path::new("."));
    let directory =
        given.canonicalize().map_err(|error| CommandError::Usage(format!("{}: {error}", given.display())))?;
    if !directory.is_dir() {
        return Err(CommandError::Usage(format!("{} is not a directory", given.display())));
    }
    if HIDDEN_DIRECTORIES.iter().any(|hidden| directory == Path::new(hidden)) {
        return Err(CommandError::Usage(format!(
            "applications cannot run in {}; put the files into their own directory, such as /srv/shop",
            directory.display()
        )));
    }
    check_path(directory)
}

/// Finds the program as a shell in the directory would.
pub(super) fn find_program(name: &OsStr, directory: &Path) -> Result<PathBuf> {
    let search = match name.as_bytes().contains(&b'/') {
        true => OsString::new(),
        false => env::var_os("PATH").unwrap_or_default(),
    };
    let is_executable = |path: &PathBuf| {
        fs::metadata(path).is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
    };
    let found = env::split_paths(&search).map(|entry| directory.join(entry).join(name)).find(is_executable);

    // Only its directory is resolved: a virtual environment's Python is a link that must keep its place.
    let resolved = found.and_then(|path| Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?)));
    check_path(resolved.ok_or_else(|| CommandError::Usage(explain_missing(name, directory)))?)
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

/// Paths in units have no escapes for these characters.
pub(super) fn check_path(path: PathBuf) -> Result<PathBuf> {
    let is_valid = |text: &str| {
        text.trim_end() == text && !text.contains(|char: char| char.is_control() || char == '\\')
    };
    match path.to_str().is_some_and(is_valid) {
        true => Ok(path),
        false => Err(CommandError::Usage(format!(
            "rename {path:?}: systemd needs UTF-8 without backslashes, control characters and trailing spaces"
        ))),
    }
}

/// Checks the flag `--user`.
pub(super) fn unprivileged_user(name: &str) -> Result<String> {
    let is_plain = name.chars().all(|char| char.is_ascii_alphanumeric() || "._-@".contains(char));
    match User::from_name(name).ok().flatten().filter(|_| is_plain) {
        None => Err(CommandError::Usage(format!("there is no user {name:?}"))),
        Some(user) if user.uid.is_root() => {
            Err(CommandError::Usage("applications do not run as root".to_owned()))
        }
        Some(user) => Ok(user.name),
    }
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
            let message = find_program(name.as_ref(), directory.path()).unwrap_err().describe().0;
            assert!(message.contains(expected), "{message}");
            assert_eq!(message.contains("sudo"), expected == "sudo", "{message}");
        }
    }
}
