//! Resolves the directory and the user on the command line, and checks that a unit can name them.

use std::env;
use std::path::{Path, PathBuf};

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
