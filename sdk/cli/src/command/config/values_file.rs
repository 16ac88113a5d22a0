//! `config watch --output FILE`: keeps the values in a JSON file, and runs a command after each change.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs;
use std::io::{self, BufReader, ErrorKind, Write};
use std::path::Path;
use std::process::Stdio;

use kenger_atomic_file::AtomicFile;
use kenger_sdk::{Client, WatchOptions};
use kenger_types::config::{API_TOKENS, ConfigChange};
use kenger_types::{ConfigKey, Revision};
use serde::de::IgnoredAny;
use serde_json::Value;
use tokio::process::Command;
use tokio::sync::Notify;

use super::selection::check_covered;
use crate::command::watch::{Feed, Update};
use crate::error::CommandError;
use crate::output::{Output, note};

type Values = BTreeMap<ConfigKey, Value>;

/// Returns only after an error. A slow command delays no change of the file; it runs once more afterwards.
pub(super) async fn keep(
    client: &Client,
    options: WatchOptions,
    path: &Path,
    then: Option<&str>,
    output: Output,
) -> Result<(), CommandError> {
    // Otherwise, a mistake would show only at the next change.
    prepare(path)
        .and_then(|_| check_replaceable(path, &options.config_prefix))
        .map_err(|error| cannot_write(path, &error))?;

    let changed = Notify::new();
    tokio::select! {
        result = follow(client, options, path, &changed, output) => result,
        never = run_after_changes(then, &changed) => match never {},
    }
}

async fn follow(
    client: &Client,
    options: WatchOptions,
    path: &Path,
    changed: &Notify,
    output: Output,
) -> Result<(), CommandError> {
    let prefix = options.config_prefix.clone();
    let mut feed = Feed::open(client, options, output).await?;
    let mut values = Values::new();
    // An earlier process may have ended between a write and its command.
    let mut is_command_due = true;
    loop {
        let update = feed.next().await?;
        let is_snapshot = matches!(update, Update::Snapshot(_));
        let revision = apply(update, &mut values);
        check_covered(&prefix, feed.readable_prefixes())?;
        values.remove(API_TOKENS);

        // A mistyped prefix, an empty registry or an old backup must not erase what a program needs to start.
        if is_snapshot && values.is_empty() {
            note(&format!(
                "there are no configuration keys {prefix}*; the file stays as it is until there is one"
            ));
            continue;
        }
        if write(path, &values).map_err(|error| cannot_write(path, &error))? {
            output.remark(&format!("wrote {} (revision {revision})", path.display()));
            is_command_due = true;
        }
        if std::mem::take(&mut is_command_due) {
            changed.notify_one();
        }
    }
}

/// Returns the update's revision.
fn apply(update: Update, values: &mut Values) -> Revision {
    match update {
        Update::Snapshot(snapshot) => {
            *values = snapshot.config.into_iter().map(|entry| (entry.key, entry.value)).collect();
            snapshot.revision
        }
        Update::Change(event) => {
            for change in event.config {
                match change {
                    ConfigChange::ConfigPut { entry } => values.insert(entry.key, entry.value),
                    ConfigChange::ConfigDeleted { key, .. } => values.remove(&key),
                };
            }
            event.revision
        }
    }
}

/// Returns false if the file has these values already.
fn write(path: &Path, values: &Values) -> io::Result<bool> {
    let mut file = prepare(path)?;
    let text = serde_json::to_string_pretty(values)? + "\n";
    let has_length = fs::metadata(path).is_ok_and(|existing| existing.len() == text.len() as u64);
    if has_length && fs::read(path).is_ok_and(|existing| existing == text.as_bytes()) {
        return Ok(false);
    }

    file.write_all(text.as_bytes())?;
    file.commit().map(|()| true)
}

/// Returns an empty replacement, with the owner and mode of an existing file.
fn prepare(path: &Path) -> io::Result<AtomicFile> {
    let file = AtomicFile::create(path)?;
    let existing = match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(file),
        existing => existing?,
    };
    // Replacing a link would strand the readers of its target. Following it would let its owner choose what root overwrites.
    if !existing.is_file() {
        return Err(io::Error::other("it is a directory or a symbolic link; name the file itself"));
    }

    #[cfg(unix)]
    {
        use std::os::unix::fs::{MetadataExt, fchown};
        fchown(file.as_file(), Some(existing.uid()), Some(existing.gid())).map_err(|error| {
            io::Error::other(format!("this user cannot keep its owner and group: {error}"))
        })?;
    }
    file.as_file().set_permissions(existing.permissions())?;
    Ok(file)
}

/// Protects a file that this command cannot have written, such as `.env` or a program's own settings.
fn check_replaceable(path: &Path, prefix: &str) -> io::Result<()> {
    let Ok(file) = fs::File::open(path) else { return Ok(()) };
    let objects = serde_json::Deserializer::from_reader(BufReader::new(file));
    let has_only_values = objects
        .into_iter::<BTreeMap<String, IgnoredAny>>()
        .all(|object| object.is_ok_and(|object| object.keys().all(|key| key.starts_with(prefix))));
    has_only_values.then_some(()).ok_or_else(|| {
        io::Error::other(format!(
            "it has other content than the keys {prefix}* as JSON; empty it, or name another file"
        ))
    })
}

fn cannot_write(path: &Path, error: &io::Error) -> CommandError {
    CommandError::Other(format!("cannot replace {}: {error}", path.display()))
}

/// A command that fails is not retried: it may have done a part of its work.
async fn run_after_changes(command: Option<&str>, changed: &Notify) -> Infallible {
    let Some(command) = command else { return std::future::pending().await };
    loop {
        changed.notified().await;
        match Command::new("/bin/sh").args(["-c", command]).stdin(Stdio::null()).status().await {
            Ok(status) if status.success() => {}
            Ok(status) => note(&format!("warning: the command of --then failed with {status}")),
            Err(error) => note(&format!("warning: cannot run the command of --then: {error}")),
        }
    }
}
