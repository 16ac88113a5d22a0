//! The undo of an entry of the audit log.

use kenger_types::api::path;
use kenger_types::audit::{AuditEntry, Undo};
use maud::html;

use super::fields::{Fields, reveal_link};
use super::obstacle::Obstacle;
use super::scope::{Dialog, Plan, words};
use crate::audit;
use crate::language::Language;

/// `None`: the entry cannot be undone.
pub(super) fn dialog(language: Language, entry: &AuditEntry, fields: &Fields) -> Option<Dialog> {
    let revision = entry.revision.filter(|_| entry.undoable)?;

    // A namespace that the change has created stays.
    let changes: Vec<_> = entry.changes.iter().filter(|it| it.kind != "namespace").cloned().collect();
    let effect = language.of("These objects get back their earlier values.", "这些对象将恢复为之前的值。");
    let plan = Plan {
        effects: vec![effect.to_owned()],
        diff: audit::reversal(language, &changes),
        ..Plan::new(path::AUDIT_UNDO, &Undo::new(revision), words(["undo", &revision.to_string()]))
    };
    let title = say!(language, "Undo revision {revision}", "撤销修订 {revision}");
    let fields = html! { @if audit::hides_secrets(entry) { (reveal_link(language, fields)) } };
    Some(Dialog { title, fields, plan: Ok(plan) })
}

/// Shows a change whose secrets the log hides.
pub(super) fn show(language: Language, entry: &AuditEntry) -> Option<Dialog> {
    let revision = entry.revision?;
    let notice = language.of("The history itself keeps hiding these values.", "变更历史中仍会隐藏这些值。");
    Some(Dialog {
        title: say!(language, "Revision {revision}", "修订号 {revision}"),
        fields: audit::row_changes(language, entry),
        plan: Err(Obstacle::Notice(notice.to_owned())),
    })
}
