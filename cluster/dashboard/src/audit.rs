//! The audit log: who changed what, with a diff of each change.

use std::collections::BTreeSet;

use kenger_types::audit::{ActorKind, AuditActor, AuditChange, AuditEntry, AuditPage};
use kenger_types::{NamespaceName, Revision, secret};
use maud::{Markup, html};
use serde_json::Value;

use crate::config::value_text;
use crate::diff::{Budget, diff, diff_within};
use crate::format::{ago, clock_time};
use crate::language::Language;
use crate::link::dialog_link;
use crate::list::search_form;
use crate::model::Viewer;
use crate::search::Search;

/// One batch can change thousands of resources.
const CHANGES_MAX: usize = 10;
/// Maximum number of diff lines in a row of the log, for all of its changes together.
const ROW_LINES_MAX: usize = 40;
const ROW_LINE_CHARS_MAX: usize = 160;
const CONFIG: &str = "config";
/// The action that writes routes, policies and other resources.
const BATCH: &str = "resource/batch";

/// `undone`: the revisions that are undone.
pub(crate) fn log(viewer: &Viewer, page: &AuditPage, undone: &BTreeSet<Revision>, search: &Search) -> Markup {
    let language = viewer.language;
    let hint = language.of("Namespace, key, route or author", "命名空间、键、路由或操作者");
    let is_undone = |entry: &AuditEntry| entry.revision.is_some_and(|revision| undone.contains(&revision));

    html! {
        div.heading data-requested[search.is_active()] {
            h2 { (language.of("Audit log", "审计日志")) }
            (search_form(language, None, search, hint, None))
        }
        @if page.entries.is_empty() { p.empty {
            @if search.is_active() { (language.of("No change matches the search.", "没有匹配的变更。")) }
            @else { (language.of("No changes.", "没有变更。")) }
        } }
        ol.audit { @for it in &page.entries { (entry(viewer, it, is_undone(it))) } }
        @if let Some(next) = page.next { nav.pages {
            a rel="next" href=(search.link_with("before", &next.to_string())) { (language.of("Older", "更早")) }
        } }
    }
}

fn entry(viewer: &Viewer, entry: &AuditEntry, is_undone: bool) -> Markup {
    let language = viewer.language;
    let undoable = entry.revision.filter(|_| entry.undoable && !is_undone);
    let size = entry.changes.len() + entry.more_changes;

    html! { li id=(format!("entry-{}", entry.id)) {
        details {
            summary {
                (clock_time(entry.time))
                span {
                    b { (action(entry)) } " "
                    @if let Some(first) = entry.changes.first() { (object(first)) }
                    @if size > 1 { " " span.badge { (say!(language, "{size} changes", "{size} 项变更")) } }
                    @if let Some(reason) = &entry.reason { " · " q { (reason) } }
                    @if is_undone { " " span.badge.quiet { (undone_label(language)) } }
                }
                small { (actor(language, &entry.actor)) " · " (ago(viewer, entry.time)) }
            }
            (row_changes(language, entry))
            @if let Some(revision) = entry.revision { p.quiet {
                (say!(language, "Revision {revision}", "修订号 {revision}"))
                @if let Some(undone) = entry.undoes { (say!(language, ", undoes {undone}", "，撤销了 {undone}")) }
            } }
            @if let Some(revision) = entry.revision.filter(|_| hides_secrets(entry)) { p.actions {
                (dialog_link(
                    language.of("Show secrets", "显示敏感信息"),
                    "show-change",
                    &[("revision", &revision.to_string()), ("show-secrets", "1")],
                ))
            } }
        }
        @if let Some(revision) = undoable {
            (dialog_link(language.of("Undo", "撤销"), "undo", &[("revision", &revision.to_string())]))
        }
    } }
}

/// Returns whether the diffs of an entry have placeholders.
pub(crate) fn hides_secrets(entry: &AuditEntry) -> bool {
    entry.changes.iter().take(CHANGES_MAX).any(|change| {
        let sides = [&change.before, &change.after];
        sides.into_iter().any(|side| secret::is_hidden(secret::of_kind(&change.kind), &mut side.clone()))
    })
}

fn undone_label(language: Language) -> &'static str {
    language.of("undone", "已撤销")
}

/// Returns whether a search names the status of the entries that are undone.
pub fn finds_undone(search: &Search) -> bool {
    search.finds_words(undone_label)
}

/// Names a batch after its first change, which the heading shows too.
fn action(entry: &AuditEntry) -> String {
    let Some(first) = entry.changes.first() else { return entry.action.clone() };
    action_name(&entry.action, &first.kind, first.after.is_null() && !first.before.is_null())
}

/// Returns the name that the log shows for an action on an object of this kind.
pub fn action_name(action: &str, kind: &str, is_deletion: bool) -> String {
    match action {
        BATCH => format!("{kind}/{}", if is_deletion { "delete" } else { "set" }),
        _ => action.to_owned(),
    }
}

/// Shows the beginning of an entry's diffs. Collapsed rows are part of the page too, and a value can have 256 KiB.
pub(crate) fn row_changes(language: Language, entry: &AuditEntry) -> Markup {
    let mut budget = Budget::new(ROW_LINES_MAX, ROW_LINE_CHARS_MAX);
    let shown = changes(&entry.changes, |before, after| match before == after {
        true => html! { p.quiet { (budget.fit(before.trim_end())) } },
        false => diff_within(language, before, after, &mut budget),
    });
    let more = entry.changes.len().saturating_sub(CHANGES_MAX) + entry.more_changes;

    html! {
        (shown)
        @if more > 0 { p.quiet { (say!(language, "and {more} more changes", "另有 {more} 项变更")) } }
        @if budget.is_exceeded || more > 0 { p.quiet {
            (language.of("Truncated. Show the whole change with ", "内容已截断。可用此命令查看完整变更："))
            code { "kengerctl history --before=" (entry.id.saturating_add(1)) " --limit=1 -o json" }
        } }
    }
}

/// Shows the first diffs of an undo, and names all other objects.
pub(crate) fn reversal(language: Language, undone: &[AuditChange]) -> Markup {
    let shown = changes(undone, |before, after| match before == after {
        true => html! { p.quiet { (before) } },
        false => diff(language, after, before),
    });
    let others = undone.get(CHANGES_MAX..).unwrap_or_default();
    let more = others.len();

    html! {
        (shown)
        @if more > 0 {
            p.object { (say!(language, "and {more} more changes", "另有 {more} 项变更")) }
            pre tabindex="0" { @for change in others { (change.kind) " " (object(change)) "\n" } }
        }
    }
}

/// `compare` gets the texts before and after each change. They are equal for redacted and omitted values.
fn changes(changes: &[AuditChange], mut compare: impl FnMut(&str, &str) -> Markup) -> Markup {
    html! {
        @for change in changes.iter().take(CHANGES_MAX) {
            p.object { (change.kind) " " (object(change)) }
            (compare(&text(change, &change.before), &text(change, &change.after)))
        }
    }
}

fn object(change: &AuditChange) -> String {
    let mut words: Vec<_> =
        change.ns.iter().map(NamespaceName::as_str).chain(change.name.as_deref()).collect();
    words.dedup();
    words.join(" ")
}

/// Returns one side of a change with a field on each line. A configuration value keeps its own lines.
fn text(change: &AuditChange, value: &Value) -> String {
    let Value::Object(fields) = value else {
        return if value.is_null() { String::new() } else { format!("{}\n", value_text(value, true)) };
    };

    let is_content = |name: &str| change.kind == CONFIG && name == "value";
    let is_set = |value: &Value| !value.is_null() && value != "";
    let plain = fields.iter().filter(|(name, value)| !is_content(name) && is_set(value));
    let content = fields.iter().filter(|(name, _)| is_content(name));
    let plain = plain.map(|(name, value)| match name.as_str() {
        secret::CONFIG_FIELD => format!("{name}: {value}\n"),
        _ => format!("{name}: {}\n", value_text(value, false)),
    });
    plain.chain(content.map(|(_, value)| format!("{}\n", value_text(value, true)))).collect()
}

fn actor(language: Language, actor: &AuditActor) -> String {
    let name = match (actor.kind, &actor.token) {
        (ActorKind::Client, Some(token)) => token,
        (ActorKind::Client, None) => language.of("no token", "无令牌"),
        (ActorKind::Leader, _) => "leader",
        _ => language.of("unknown", "未知"),
    };
    actor.address.map_or_else(|| name.to_owned(), |address| format!("{name} · {}", address.ip()))
}

#[cfg(test)]
mod tests {
    use kenger_types::Timestamp;
    use serde_json::json;

    use super::*;

    fn row(before: &str, after: &str, count: usize) -> String {
        let mut change = AuditChange::default();
        change.kind = CONFIG.to_owned();
        change.before = json!({"value": before});
        change.after = json!({"value": after});

        let mut logged = AuditEntry::new(7, Timestamp::from_unix_ms(0), AuditActor::default(), String::new());
        logged.changes = vec![change; count];
        entry(&Viewer::reader(Language::English), &logged, false).into_string()
    }

    #[test]
    fn a_row_has_only_the_beginning_of_large_values() {
        let one_line = "值".repeat(80_000);
        let many_lines = format!("{}\n", "x".repeat(500)).repeat(500);

        for (before, after) in [("", &one_line), ("", &many_lines), (&one_line, &one_line)] {
            let html = row(before, after, CHANGES_MAX);
            assert!(html.len() < 10_000, "{} bytes", html.len());
            assert!(html.contains("kengerctl history --before=8 --limit=1 -o json"), "{html}");
        }
        assert_eq!(row("a", &many_lines, CHANGES_MAX).matches("<ins>").count(), ROW_LINES_MAX - 1);
    }

    #[test]
    fn a_batch_is_named_after_what_it_has_changed() {
        let route = json!({"namespace": "shop"});
        for (before, after, expected) in
            [(&Value::Null, &route, "route/set"), (&route, &Value::Null, "route/delete")]
        {
            let mut change = AuditChange::default();
            change.kind = "route".to_owned();
            change.before = before.clone();
            change.after = after.clone();

            let mut logged =
                AuditEntry::new(7, Timestamp::from_unix_ms(0), AuditActor::default(), BATCH.to_owned());
            logged.changes = vec![change];
            assert_eq!(action(&logged), expected);
        }
    }

    #[test]
    fn a_small_change_is_shown_whole() {
        let html = row("a", "b", 1);
        assert!(html.contains("<del>- a</del><ins>+ b</ins>") && !html.contains("Truncated"), "{html}");
    }
}
