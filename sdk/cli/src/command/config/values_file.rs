//! `config watch --output FILE`: keeps the values in a JSON file, and runs a command after each change.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs;
use std::io::{self, BufReader, ErrorKind, Write};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, UNIX_EPOCH};

use kenger_atomic_file::AtomicFile;
use kenger_sdk::{Client, HistoryQuery, WatchOptions};
use kenger_types::audit::Since;
use kenger_types::config::{API_TOKENS, ConfigChange};
use kenger_types::{ConfigKey, Revision, Timestamp};
use serde::de::IgnoredAny;
use serde_json::Value;
use tokio::process::Command;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::selection::check_covered;
use crate::command::watch::{Feed, Update};
use crate::error::CommandError;
use crate::output::{Output, count, note};

/// Between two runs of the command. systemd gives up on a service that is started more than five times in ten seconds.
const RUN_PAUSE: Duration = Duration::from_secs(3);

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
        error = run_after_changes(then, &changed) => Err(error),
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
        if is_snapshot && values.is_empty() && !were_deleted(client, path).await {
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

/// Returns whether the file has keys, and the history shows that each was deleted after the file was written. A restored history
/// may end with an earlier deletion.
async fn were_deleted(client: &Client, path: &Path) -> bool {
    let read =
        |file| serde_json::from_reader::<_, BTreeMap<ConfigKey, IgnoredAny>>(BufReader::new(file)).ok();
    let keys = fs::File::open(path).ok().and_then(read).unwrap_or_default();
    let written = fs::metadata(path)
        .and_then(|file| file.modified())
        .ok()
        .and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let Some(written_ms) = written.and_then(|time| u64::try_from(time.as_millis()).ok()) else {
        return false;
    };

    for key in keys.keys() {
        let mut query = HistoryQuery::default();
        query.since = Some(Since::Time(Timestamp::from_unix_ms(written_ms)));
        query.key = Some(key.clone());
        query.limit = Some(1);
        let Ok(page) = client.history(&query).await else { return false };
        let mut changes = page.data.entries.iter().flat_map(|entry| &entry.changes);
        if !changes.any(|change| change.name.as_deref() == Some(key.as_str()) && change.after.is_null()) {
            return false;
        }
    }
    !keys.is_empty()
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

/// Returns when the command has failed. The program may then have outdated values, and the next start runs the command again.
async fn run_after_changes(command: Option<&str>, changed: &Notify) -> CommandError {
    let Some(command) = command else { return std::future::pending().await };
    loop {
        changed.notified().await;
        let status = Command::new("/bin/sh").args(["-c", command]).stdin(Stdio::null()).status();
        let failure = tokio::select! {
            status = status => match status {
                Ok(status) if status.success() => None,
                Ok(status) => Some(format!("the command of --then failed with {status}")),
                Err(error) => Some(format!("cannot run the command of --then: {error}")),
            },
            never = report_hang() => match never {},
        };
        if let Some(failure) = failure {
            return CommandError::Other(format!("{failure}; it runs again when this command starts again"));
        }
        sleep(RUN_PAUSE).await;
    }
}

/// The command is not killed, because it may be a slow restart.
async fn report_hang() -> Infallible {
    let mut minutes = 0_u64;
    loop {
        sleep(Duration::from_secs(60)).await;
        minutes += 1;
        if minutes.is_power_of_two() {
            let duration = count(minutes, "minute");
            note(&format!(
                "warning: the command of --then has run for {duration}; later changes wait for its end"
            ));
        }
    }
}
