//! What `config import` and `apply` share: the digests of an export, and the members' check that a file undoes no later change.

use kenger_sdk::Client;
use kenger_types::api::{FILE_MAX_OBJECTS, FileConflict, FileObject, FileRequest, LaterChange};
use kenger_types::{ErrorCode, Invalid};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::args::ForceConflicts;
use crate::error::CommandError;
use crate::output::{Output, audit, note};

/// The array of tables at the end of an export. An array lets users concatenate exports.
pub(super) const EXPORT_TABLE: &str = "_export";
/// Maximum number of objects that a message names.
const NAMED_MAX: usize = 100;

/// The digests that a file has from its export.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Digests {
    digests: Vec<String>,
}

impl Digests {
    /// Returns those of a JSON list.
    pub(super) fn of_items(digests: impl IntoIterator<Item = Option<String>>) -> Self {
        Self { digests: digests.into_iter().flatten().collect() }
    }

    /// Removes the [`EXPORT_TABLE`] from a TOML file.
    pub(super) fn take(file: &mut toml::Table) -> Result<Self, Invalid> {
        let Some(tables) = file.remove(EXPORT_TABLE) else { return Ok(Self::default()) };
        let tables: Vec<Self> = tables.try_into().map_err(|error: toml::de::Error| {
            Invalid(format!("[[{EXPORT_TABLE}]]: {}; put new lines above this table", error.message()))
        })?;
        Ok(Self { digests: tables.into_iter().flat_map(|table| table.digests).collect() })
    }

    /// Returns a digest for each object of an export, and then one for all others. Or none at all, with a warning.
    pub(super) async fn fetch(
        client: &Client,
        objects: &[FileObject],
        selection: &[String],
        stale: bool,
        output: Output,
    ) -> Result<Self, CommandError> {
        let mut digests = Vec::new();
        let mut others = None;
        for mut request in requests(objects, &Self::default()) {
            request.selection = selection.to_vec();
            request.stale = stale;
            let Some(made) = unless_older(client.file_digests(&request).await)?.flatten() else {
                output.remark(
                    "warning: the member has made no digests, so applying this file may undo later changes",
                );
                return Ok(Self::default());
            };
            digests.extend(made.objects);
            others.get_or_insert(made.others);
        }
        digests.extend(others);
        Ok(Self { digests })
    }

    /// Gives each item of a JSON list its digest. That of the others is left out, because a removed item takes its own along.
    pub(super) fn add_to(&self, items: &mut [Value]) {
        items
            .iter_mut()
            .zip(&self.digests)
            .for_each(|(item, digest)| item["digest"] = digest.as_str().into());
    }

    /// Returns the end of a TOML export.
    pub(super) fn render(&self) -> Result<String, toml::ser::Error> {
        if self.digests.is_empty() {
            return Ok(String::new());
        }
        let table = toml::to_string_pretty(self)?;
        Ok(format!(
            "\n# By these digests, Kenger notices changes after this export. Leave them as they are.\n[[{EXPORT_TABLE}]]\n{table}"
        ))
    }
}

/// Returns one request also for no objects.
fn requests<'a>(objects: &'a [FileObject], digests: &'a Digests) -> impl Iterator<Item = FileRequest> + 'a {
    objects.chunks(FILE_MAX_OBJECTS).chain(objects.is_empty().then_some(objects)).map(|objects| {
        let mut request = FileRequest::default();
        request.objects = objects.to_vec();
        request.digests.clone_from(&digests.digests);
        request
    })
}

/// Returns `None` for a member or a gateway that lacks the endpoint, as during an upgrade.
fn unless_older<T>(result: Result<T, kenger_sdk::Error>) -> Result<Option<T>, CommandError> {
    match result {
        Err(error) if matches!(error.code(), Some(ErrorCode::PathNotFound | ErrorCode::MethodNotAllowed)) => {
            Ok(None)
        }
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
                        "the endpoint runs an earlier release, and cannot tell whether {name} undoes later changes; upgrade it, \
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
