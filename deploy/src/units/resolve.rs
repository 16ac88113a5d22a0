//! Resolves the directory, the program and the user on the command line, and checks that a unit can name them.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{env, fs};

use nix::unistd::User;

use crate::machine::systemd::HIDDEN_DIRECTORIES;
use crate::{CommandError, Result};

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
    check_path(resolved.ok_or_else(|| {
        CommandError::Usage(format!(
            "cannot find the program {name:?}, or it is not executable; sudo resets PATH, so give a path such as \
             .venv/bin/gunicorn"
        ))
    })?)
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
