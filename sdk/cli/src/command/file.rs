//! What `config import` and `apply` share: the digests of an export, and the members' check that a file undoes no later change.

use kenger_sdk::Client;
use kenger_types::api::{FILE_MAX_OBJECTS, FileConflict, FileObject, FileRequest, LaterChange};
use kenger_types::{ErrorCode, Invalid};
use serde::{Deserialize, Serialize};

use crate::args::ForceConflicts;
use crate::error::CommandError;
use crate::output::{Output, audit, note};

/// The array of tables at the end of an export. An array lets users concatenate exports.
pub(super) const EXPORT_TABLE: &str = "_export";
/// Maximum number of objects that a message names.
const NAMED_MAX: usize = 100;

/// The digests that a file has from its export.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Digests {
    digests: Vec<String>,
    is_complete: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ExportTable {
    digests: Vec<String>,
}

impl Digests {
    /// Returns those of a JSON list, in which an item that was removed takes its digest along.
    pub(super) fn of_items(digests: impl IntoIterator<Item = Option<String>>) -> Self {
        Self { digests: digests.into_iter().flatten().collect(), is_complete: false }
    }

    /// Removes the [`EXPORT_TABLE`] from a TOML file.
    pub(super) fn take(file: &mut toml::Table) -> Result<Self, Invalid> {
        let Some(tables) = file.remove(EXPORT_TABLE) else { return Ok(Self::default()) };
        let tables: Vec<ExportTable> = tables.try_into().map_err(|error: toml::de::Error| {
            Invalid(format!("[[{EXPORT_TABLE}]]: {}; put new lines above this table", error.message()))
        })?;
        Ok(Self { digests: tables.into_iter().flat_map(|table| table.digests).collect(), is_complete: true })
    }
}

/// Returns the end of a TOML export.
pub(super) fn render(digests: &[String]) -> Result<String, toml::ser::Error> {
    if digests.is_empty() {
        return Ok(String::new());
    }
    let table = toml::to_string_pretty(&ExportTable { digests: digests.to_vec() })?;
    Ok(format!(
        "\n# By these digests, Kenger notices changes after this export. Leave them as they are.\n[[{EXPORT_TABLE}]]\n{table}"
    ))
}

/// Returns a digest for each object of an export, or none at all.
pub(super) async fn digests(
    client: &Client,
    objects: &[FileObject],
    stale: bool,
    output: Output,
) -> Result<Vec<String>, CommandError> {
    let mut digests = Vec::new();
    for mut request in requests(objects, &Digests::default()) {
        request.stale = stale;
        digests.extend(unless_older(client.file_digests(&request).await)?.unwrap_or_default());
    }

    if digests.len() < objects.len() {
        output
            .remark("warning: the member has made no digests, so applying this file may undo later changes");
        digests.clear();
    }
    Ok(digests)
}

fn requests<'a>(objects: &'a [FileObject], digests: &'a Digests) -> impl Iterator<Item = FileRequest> + 'a {
    objects.chunks(FILE_MAX_OBJECTS).map(|objects| {
        let mut request = FileRequest::default();
        request.objects = objects.to_vec();
        request.digests.clone_from(&digests.digests);
        request.has_all_digests = digests.is_complete;
        request
    })
}

/// Returns `None` for a member that lacks the endpoint, as during an upgrade.
fn unless_older<T>(result: Result<T, kenger_sdk::Error>) -> Result<Option<T>, CommandError> {
    match result {
        Err(error) if error.code() == Some(ErrorCode::PathNotFound) => Ok(None),
        other => Ok(Some(other?)),
    }
}

/// A file that is being applied.
pub(super) struct File<'a> {
    pub(super) client: &'a Client,
    pub(super) name: String,
    pub(super) digests: Digests,
    /// Includes the objects that stay as they are, and those to delete.
    pub(super) objects: Vec<FileObject>,
    /// The secrets that the file hides, and that are not stored.
    pub(super) missing: Vec<String>,
    pub(super) output: Output,
}

impl File<'_> {
    /// Returns the error that stops the file, if any. Call it after reading the revisions that the writes require.
    pub(super) async fn obstacle(&self, force: ForceConflicts) -> Result<Option<CommandError>, CommandError> {
        let name = &self.name;
        let mut conflicts = Vec::new();
        for request in requests(&self.objects, &self.digests) {
            match unless_older(self.client.check_file(&request).await)? {
                Some(found) => conflicts.extend(found),
                None if self.digests.digests.is_empty() || force.force_conflicts => {}
                None => {
                    return Err(CommandError::Conflict(format!(
                        "the member runs an earlier release, and cannot tell whether {name} undoes later changes; upgrade it, \
                         or add --force-conflicts"
                    )));
                }
            }
        }

        let undone = lines(conflicts.iter().map(describe));
        let mut problems = Vec::new();
        if !conflicts.is_empty() && !force.force_conflicts {
            problems.push(format!(
                "{name} would undo later changes, so nothing was changed:{undone}\n\
                 if these changes are to stay, export again and repeat your edits; if the file is right, add --force-conflicts"
            ));
        }
        if !self.missing.is_empty() {
            problems.push(format!(
                "{name} hides secrets that are not stored, so nothing was changed:{}\n\
                 set them first, or remove them from the file",
                lines(self.missing.iter().cloned())
            ));
        }

        if problems.is_empty() && !conflicts.is_empty() {
            self.output.remark(&format!("warning: {name} undoes later changes:{undone}"));
        }
        Ok((!problems.is_empty()).then(|| CommandError::Conflict(problems.join("\n"))))
    }

    /// Has the members remember what the file has written. The write stands also if this fails.
    pub(super) async fn record(&self) {
        for request in requests(&self.objects, &self.digests) {
            if let Err(error) = unless_older(self.client.record_file(&request).await) {
                return note(&format!(
                    "warning: {} is applied, but not recorded; repeat the command before you edit it: {}",
                    self.name,
                    error.message()
                ));
            }
        }
    }
}

fn describe(conflict: &FileConflict) -> String {
    let FileConflict { kind, name, change, entry, .. } = conflict;
    let change = match change {
        LaterChange::Added => "is not in the export, and was written",
        LaterChange::Changed => "was changed",
        LaterChange::Deleted => "was deleted",
    };
    let author = entry.as_ref().map(|entry| {
        let revision = entry.revision.map(|revision| format!(" (revision {revision})")).unwrap_or_default();
        format!(" by {} at {}{revision}", audit::actor(&entry.actor), entry.time)
    });
    format!("{kind} {name:?} {change}{}", author.unwrap_or_default())
}

/// Puts each item on an indented line.
pub(super) fn lines(mut items: impl Iterator<Item = String>) -> String {
    let named: String = items.by_ref().take(NAMED_MAX).flat_map(|item| ["\n  ".to_owned(), item]).collect();
    match items.count() {
        0 => named,
        more => format!("{named}\n  and {more} more"),
    }
}
