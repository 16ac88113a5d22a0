//! Finds the likely cause of a failure in a version's log and files. Without evidence, it gives no remedy.

use std::collections::{BTreeSet, VecDeque};
use std::ffi::CString;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use kenger_types::text::shell_word;
use nix::unistd::{Gid, Group, User, getgrouplist};

use super::definition::Definition;
use super::names;
use crate::machine::systemd::HIDDEN_DIRECTORIES;

/// All phrases are in lower case.
const CONFLICT_PHRASES: [&str; 10] = [
    "already in use",
    "address in use",
    "addrinuse",
    "already running",
    "another instance",
    "another process",
    "resource temporarily unavailable",
    "resource busy",
    "lockexception",
    "sqlite_busy",
];
const CONFLICT_WORDS: [&str; 3] = ["lock", "locked", "flock"];
const SQLITE_PHRASES: [&str; 4] =
    ["unable to open database", "readonly database", "sqlite_cantopen", "sqlite_readonly"];
/// Python and Node take a package that they cannot read for a missing one.
const ACCESS_PHRASES: [&str; 6] = [
    "permission denied",
    "eacces",
    "unable to access",
    "no module named",
    "cannot import name",
    "cannot find module",
];
/// Bounds the search for an unreadable file.
const ENTRIES_MAX: usize = 50_000;
const READ: u32 = 0o4;
const GROUP_READ: u32 = 0o40;
const EXECUTE: u32 = 0o1;

/// Returns true if the log says that a lock or a port was taken.
pub(super) fn shows_conflict(log: &str) -> bool {
    let mut words = log.split_whitespace().map(|word| word.trim_end_matches(['.', ',', ':']).to_lowercase());
    has_phrase(log, &CONFLICT_PHRASES) || words.any(|word| CONFLICT_WORDS.contains(&word.as_str()))
}

/// Returns the remedies for files that the version could not read or write.
pub(super) fn file_hints(definition: &Definition, log: &str) -> Vec<String> {
    let program = definition.invocation.program.as_deref();
    let unreadable =
        Account::of(definition).and_then(|account| account.hint(&definition.directory, program, log));
    let database = has_phrase(log, &SQLITE_PHRASES).then(|| sqlite_hint(definition));
    unreadable.into_iter().chain(database).collect()
}

fn sqlite_hint(definition: &Definition) -> String {
    let user = definition.user();
    let state = names::state_directory(&definition.unit.namespace).display().to_string();
    let ownership = format!("create its directory, and run `chown -R {user}: {state}`");
    let remedy = match definition.settings().values().any(|text| text.contains(&state)) {
        true => format!("It belongs in $STATE_DIRECTORY; if it is there, {ownership}"),
        false => format!("Keep it in $STATE_DIRECTORY, {state}, which all versions share"),
    };
    format!("SQLite cannot write to its database as {user}. {remedy}.")
}

fn has_phrase(text: &str, phrases: &[&str]) -> bool {
    let text = text.to_lowercase();
    phrases.iter().any(|phrase| text.contains(phrase))
}

/// The user of a version.
struct Account {
    name: String,
    uid: u32,
    /// The namespace's group, which every unit has.
    group: String,
    gids: Vec<Gid>,
    /// The unit sees its own files in these directories, whatever the modes above them are.
    hidden: Vec<&'static str>,
}

impl Account {
    fn of(definition: &Definition) -> Option<Self> {
        let user = User::from_name(&definition.user()).ok()??;
        let group = Group::from_name(&names::user(&definition.unit.namespace)).ok()??;
        let mut gids = getgrouplist(&CString::new(user.name.as_str()).ok()?, user.gid).ok()?;
        gids.push(group.gid);

        let mut hidden = HIDDEN_DIRECTORIES.to_vec();
        hidden.retain(|path| definition.invocation.user.is_none() || path.ends_with("/tmp"));
        Some(Self { name: user.name, uid: user.uid.as_raw(), group: group.name, gids, hidden })
    }

    fn hint(&self, directory: &Path, program: Option<&Path>, log: &str) -> Option<String> {
        let complaints: Vec<_> = log.lines().filter(|line| has_phrase(line, &ACCESS_PHRASES)).collect();
        if complaints.is_empty() {
            return None;
        }

        let needed = directory.ancestors().chain(program.into_iter().flat_map(Path::ancestors));
        let (inside, mut outside): (BTreeSet<_>, BTreeSet<_>) =
            needed.filter(|path| self.lacks(EXECUTE, path)).partition(|path| path.starts_with(directory));
        outside.retain(|path| !self.hidden.iter().any(|hidden| path.starts_with(hidden)));
        let inside =
            inside.first().map(PathBuf::from).or_else(|| self.find_unreadable(directory, &complaints));

        let is_home =
            |path: &&&Path| **path == Path::new("/root") || path.parent() == Some(Path::new("/home"));
        if let Some(home) = outside.iter().find(is_home) {
            return Some(format!(
                "{} cannot enter {}; move the files to a directory such as /srv.",
                self.name,
                home.display()
            ));
        }

        let word = |path: &Path| shell_word(&path.to_string_lossy());
        let open =
            |path: &&Path| format!("chmod {} {}", if path.is_dir() { "o+x" } else { "o+rx" }, word(path));
        let mut commands: Vec<_> = outside.iter().map(open).collect();
        if let Some(inside) = &inside {
            // That is enough after umask 027, and a file with the mode 600 stays private.
            commands.push(format!("chgrp -R {} {}", self.group, word(directory)));
            if fs::metadata(inside).ok()?.mode() & GROUP_READ == 0 {
                commands.push(format!("chmod -R g+rX {}", word(inside)));
            }
        }

        let blocked = inside.as_deref().or(outside.first().copied())?;
        Some(format!(
            "{} cannot read {}, which has the mode {:o}. Create the files with umask 022, or run: {}",
            self.name,
            blocked.display(),
            fs::metadata(blocked).ok()?.mode() & 0o777,
            commands.join(" && ")
        ))
    }

    /// Returns an unreadable entry that a complaint names. Others, such as `.env`, may be private on purpose.
    fn find_unreadable(&self, directory: &Path, complaints: &[&str]) -> Option<PathBuf> {
        let words: BTreeSet<_> =
            complaints.iter().flat_map(|line| line.split([' ', '/', '\'', '"', ':'])).collect();
        // No application owns the whole system.
        let mut pending = VecDeque::from_iter(directory.parent().map(|_| directory.to_owned()));
        let mut entries_left = ENTRIES_MAX;
        while let Some(directory) = pending.pop_front() {
            for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
                entries_left = entries_left.checked_sub(1)?;
                if words.contains(&*entry.file_name().to_string_lossy()) && self.lacks(READ, &entry.path()) {
                    return Some(entry.path());
                }
                if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    pending.push_back(entry.path());
                }
            }
        }
        None
    }

    fn lacks(&self, permission: u32, path: &Path) -> bool {
        let Ok(metadata) = fs::metadata(path) else { return false };
        let shift = if metadata.uid() == self.uid {
            6
        } else if self.gids.contains(&metadata.gid().into()) {
            3
        } else {
            0
        };
        (metadata.mode() >> shift) & permission == 0
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn only_a_taken_lock_or_port_is_a_conflict() {
        for (log, expected) in [
            ("BlockingIOError: [Errno 11] Resource temporarily unavailable", true),
            ("Error: listen EADDRINUSE :::9090", true),
            ("sqlite3.OperationalError: database is locked", true),
            ("Unable to lock level db", true),
            ("A server is already running. Check server.pid", true),
            ("ModuleNotFoundError: No module named 'filelock'", false),
            ("in _find_and_load_unlocked\n with self._lock:", false),
            ("IndentationError: expected an indented block", false),
            ("Could not find rake in Gemfile.lock", false),
        ] {
            assert_eq!(shows_conflict(log), expected, "{log}");
        }
    }

    #[test]
    fn only_a_database_that_sqlite_cannot_write_gets_the_state_directory() {
        let hints = |log| file_hints(&Definition::example("/srv/shop/v1".as_ref()), log).concat();
        for log in ["OperationalError: unable to open database file", "attempt to write a readonly database"]
        {
            assert!(hints(log).contains("$STATE_DIRECTORY, /var/lib/kenger-app-shop,"));
        }
        assert_eq!(hints("sqlite3.OperationalError: no such table: orders"), "");
    }

    #[test]
    fn an_unreadable_file_is_named_only_if_the_program_needs_it() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path();
        let set_mode =
            |name, mode| fs::set_permissions(directory.join(name), fs::Permissions::from_mode(mode)).unwrap();
        let account = Account {
            name: "shop".to_owned(),
            uid: u32::MAX,
            group: "shop".to_owned(),
            gids: Vec::new(),
            hidden: vec!["/"],
        };
        let hint = |log| account.hint(directory, None, log).unwrap_or_default();

        set_mode("", 0o750);
        assert!(hint("Failed at step CHDIR: Permission denied").contains("mode 750"));
        assert!(!hint("Permission denied").contains("chmod"));
        assert_eq!(hint("KeyError"), "");

        set_mode("", 0o755);
        for name in [".env", "app.py"] {
            fs::write(directory.join(name), "").unwrap();
            set_mode(name, 0o640);
        }
        assert!(
            hint("can't open file 'app.py': Permission denied").contains("/app.py, which has the mode 640")
        );
        assert_eq!(hint("permission denied for table orders"), "");
        assert_eq!(hint("No module named 'flask'"), "");
    }
}
