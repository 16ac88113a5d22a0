//! Keeps the list of all starts of a data directory, in a file with a line for each.

use std::collections::HashSet;
use std::io;
use std::path::Path;

use super::message::StartId;
use crate::env::Disk;
use crate::storage::files;

pub(crate) const FILE: &str = "starts";

/// Most starts in the list. The oldest are forgotten, and a member that remembers a forgotten one refuses
/// this directory. This is enough for a restart each second for a day while that member is down.
const STARTS_MAX: usize = 100_000;

/// Adds a start durably, and returns the whole list.
///
/// # Errors
/// The file cannot be read or written.
pub(super) fn add(disk: &dyn Disk, directory: &Path, start: StartId) -> io::Result<HashSet<StartId>> {
    let text = match disk.read(&directory.join(FILE)) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        Err(error) => return Err(error),
    };
    let mut starts: Vec<_> =
        text.lines().filter_map(|line| u128::from_str_radix(line, 16).ok().map(StartId)).collect();
    starts.push(start);
    starts.drain(..starts.len().saturating_sub(STARTS_MAX));
    let lines: String = starts.iter().map(|start| format!("{start}\n")).collect();
    files::replace_file(disk, directory, FILE, lines.as_bytes())?;
    Ok(starts.into_iter().collect())
}
