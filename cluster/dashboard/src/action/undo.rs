//! The undo of an entry of the audit log.

use kenger_types::api::path;
use kenger_types::audit::{AuditEntry, Undo};
use kenger_types::{ApiError, Reason};
use maud::html;

use super::fields::Fields;
use super::forecast::Forecast;
use super::obstacle::Obstacle;
use super::opening::Opening;
use super::scope::{Dialog, NamespaceNodes, Plan, words};
use crate::audit;
use crate::language::Language;

/// What an undo would do.
pub struct UndoEffects {
    /// Describes the paths that it would open.
    pub loss: Option<Reason>,
    /// Each namespace that it changes, before and after. Or the API's error.
    pub namespaces: Result<Vec<[NamespaceNodes; 2]>, ApiError>,
}

/// `None`: the entry cannot be undone.
pub(super) fn dialog(
    language: Language,
    entry: &AuditEntry,
    effects: UndoEffects,
    fields: &Fields,
) -> Option<Dialog> {
    let revision = entry.revision.filter(|_| entry.undoable)?;

    // A namespace that the change has created stays.
    let changes: Vec<_> = entry.changes.iter().filter(|it| it.kind != "namespace").cloned().collect();
    let effect = language.of("These objects get back their earlier values.", "这些对象将恢复为之前的值。");
    let opening = effects.loss.map(|loss| Opening::new(loss, fields));
    let mut request = Undo::new(revision);
    request.allow_open = Opening::allowed(opening.as_ref());

    let plan = effects.namespaces.map_err(Obstacle::Rejection).map(|namespaces| Plan {
        opening,
        effects: vec![effect.to_owned()],
        warnings: namespaces.iter().flat_map(|states| warnings(language, states)).collect(),
        diff: audit::reversal(language, &changes),
        ..Plan::new(path::AUDIT_UNDO, &request, words(["undo", &revision.to_string()]))
    });
    let title = say!(language, "Undo revision {revision}", "撤销修订 {revision}");
    Some(Dialog { title, fields: html! {}, plan })
}

/// Names only what gets worse, because most changes do not concern the nodes.
fn warnings(language: Language, states: &[NamespaceNodes; 2]) -> Vec<String> {
    let ns = &states[0].0.name;
    let [before, after] = states.each_ref().map(|(namespace, nodes)| Forecast::new(namespace, nodes, None));

    let mut warnings = after.release_warnings(language, &before);
    if before.is_served() && !after.is_served() {
        warnings.push(say!(
            language,
            "{ns} will have no node that serves: requests may fail.",
            "{ns} 将没有可用节点：请求可能会失败。"
        ));
    } else if after.risk > before.risk {
        warnings.extend(after.risk_warning(language));
    }
    warnings
}
