//! Actions: what the viewer can change. Each is shown with its effect and with the `kengerctl` line that does the same, before
//! anything happens.
//!
//! `dialog.js` requests the preview again when the viewer changes a field, and sends the confirmed request to the API.
//!
//! Modules use each other in one direction: `fields` ← `conflict`, `forecast`, `obstacle`, `opening` ← `scope` ← `editor`, `node`,
//! `rollout`, `split`, `undo` ← `config`, `resource`, `start`.

mod config;
mod conflict;
mod editor;
mod fields;
mod forecast;
mod node;
mod obstacle;
mod opening;
mod resource;
mod rollout;
mod scope;
mod split;
mod start;
mod undo;

use kenger_types::NamespaceName;
use kenger_types::audit::AuditEntry;
use kenger_types::config::ConfigEntry;
use kenger_types::limits::BODY_MAX_BYTES;
use kenger_types::resource::Resource;
use kenger_types::text::shell_word;
use maud::{Markup, html};

use editor::Editor;
pub use fields::Fields;
use resource::Loss;
pub use scope::NamespaceDetails;
use scope::{Dialog, Plan, Scope};
pub use undo::UndoEffects;

use crate::link::namespace_path;
use crate::model::{Figures, Service, Viewer};
use crate::navigation::Tab;
use crate::view::Part;

/// An action before it is done.
#[derive(Debug, Clone)]
pub struct Preview {
    /// The section that the action belongs to.
    pub tab: Tab,
    pub title: String,
    pub part: Part,
}

/// Previews a change of a namespace or its nodes. `None`: there is no such action, or the node has left.
pub fn namespace_action(
    viewer: &Viewer,
    figures: &Figures,
    service: &Service,
    details: &NamespaceDetails<'_>,
    fields: &Fields,
) -> Option<Preview> {
    let scope = Scope { language: viewer.language, service, details, fields };
    let name = fields.get("do")?;
    let dialog = match name.as_str() {
        "weight" => scope.weight()?,
        "drain" => scope.drain()?,
        "end-drain" => scope.end_drain()?,
        "split" => scope.split(),
        "clear" => scope.clear(),
        "start" => scope.start(),
        "accept" => scope.accept(&figures.rollouts.get(scope.ns())?.extension.changed_paths)?,
        _ => scope.change_rollout(name)?,
    };
    Some(preview(viewer, fields, dialog, Tab::Services, &namespace_path(scope.ns())))
}

/// Previews a change of the configuration. `current`: the entry with the key in the field `name` or `new-name`.
pub fn config_action(viewer: &Viewer, current: Option<&ConfigEntry>, fields: &Fields) -> Option<Preview> {
    let editor = Editor { language: viewer.language, fields };
    let dialog = match fields.get("do")?.as_str() {
        "config" => editor.config(current)?,
        _ => editor.delete_config(current?),
    };
    Some(preview(viewer, fields, dialog, Tab::Config, Tab::Config.path()))
}

/// Previews a change of a route or a policy. `current` as in [`config_action`]. `loss` describes the paths that a request
/// would open.
pub fn resource_action(
    viewer: &Viewer,
    current: Option<&Resource>,
    has_namespace: &dyn Fn(&NamespaceName) -> bool,
    loss: Loss<'_>,
    fields: &Fields,
) -> Option<Preview> {
    let editor = Editor { language: viewer.language, fields };
    let dialog = match fields.get("do")?.as_str() {
        "policy" => {
            let name = fields.get("name")?.parse().ok().filter(has_namespace)?;
            let dialog = editor.policy(&name, current, loss);
            return Some(preview(viewer, fields, dialog, Tab::Services, &namespace_path(&name)));
        }
        "route" => editor.route(current, has_namespace, loss)?,
        _ => editor.delete_route(current?, loss),
    };
    Some(preview(viewer, fields, dialog, Tab::Routes, Tab::Routes.path()))
}

/// Previews the undo of a change.
pub fn undo_action(
    viewer: &Viewer,
    entry: &AuditEntry,
    effects: UndoEffects,
    fields: &Fields,
) -> Option<Preview> {
    let dialog = undo::dialog(viewer.language, entry, effects, fields)?;
    Some(preview(viewer, fields, dialog, Tab::History, Tab::History.path()))
}

/// `view`: where the viewer returns to if the preview is not in a dialog.
fn preview(viewer: &Viewer, fields: &Fields, dialog: Dialog, tab: Tab, view: &str) -> Preview {
    let language = viewer.language;
    let cancel = html! { a.button data-close href=(view) { (language.of("Cancel", "取消")) } };

    let html = html! {
        h2 #action-title { (dialog.title) }
        // With autocomplete, browsers would store the fields.
        form.fields data-fields method="post" action="/ui/preview" autocomplete="off" data-max-bytes=(BODY_MAX_BYTES)
            data-too-large=(format!("the text is too large: a request has at most {BODY_MAX_BYTES} bytes")) {
            @for name in ["do", "ns", "node", "name", "revision"] {
                @if let Some(value) = fields.get(name) { input type="hidden" name=(name) value=(value); }
            }
            (dialog.fields)
            @if let Ok(Plan { opening: Some(opening), .. }) = &dialog.plan { (opening.input(language)) }
        }
        @match &dialog.plan {
            _ if !viewer.may_edit => {
                p.bad { (language.of("Your token may not make this change.", "你的令牌无权进行此更改。")) }
                p.actions { (cancel) }
            }
            Err(obstacle) => {
                (obstacle.render(language))
                p.actions { (cancel) }
            }
            Ok(plan) => {
                (describe(viewer, plan))
                form.actions data-send=(format!("/ui{}", plan.path)) data-body=(plan.body) data-then=(view) {
                    button type="submit" disabled[plan.needs_consent()] { (dialog.title) } " " (cancel)
                    output.bad role="alert" {}
                    @if plan.has_conflict { p.held role="status" { (language.of(
                        "Someone else's change came first. To overwrite it, tick the box above.",
                        "其他人已先做了修改。如要覆盖，请勾选上方的复选框。",
                    )) } }
                }
            }
        }
    };
    Preview { tab, title: dialog.title, part: Part { id: "action", html: html.into_string() } }
}

fn describe(viewer: &Viewer, plan: &Plan) -> Markup {
    let arguments: Vec<_> = plan.command.iter().map(|word| shell_word(word)).collect();
    html! {
        (plan.diff)
        ul {
            @for effect in &plan.effects { li { (effect) } }
            @for warning in &plan.warnings { li.bad { b { (warning) } } }
        }
        p.quiet { (viewer.language.of("The same in a shell:", "等效的命令：")) }
        pre.command tabindex="0" { code {
            @if let Some(input) = &plan.input {
                // Copying from a page would lose a carriage return.
                "printf %b " (shell_word(&input.replace('\\', r"\\").replace('\r', r"\r"))) " | "
            }
            "kengerctl " (arguments.join(" "))
            @if plan.opening.as_ref().is_some_and(|opening| opening.is_confirmed) { " --yes" }
        } }
    }
}

#[cfg(test)]
mod tests {
    use kenger_types::config::ValueType;
    use kenger_types::{ConfigId, ErrorCode, Revision, Timestamp};

    use super::*;
    use crate::language::Language;

    #[test]
    fn a_later_change_disables_the_button_until_the_box_is_ticked() {
        let viewer = Viewer { may_edit: true, ..Viewer::reader(Language::English) };
        let mut entry = ConfigEntry::new(
            ConfigId(1),
            "app".parse().unwrap(),
            "theirs".into(),
            ValueType::Str,
            Timestamp::from_unix_ms(0),
            Revision(7),
        );
        entry.description = "".parse().unwrap();
        entry.updated_at = Timestamp::from_unix_ms(0);

        for action in ["config", "delete-config"] {
            for (opened, ticked, is_disabled) in
                [("7", "", false), ("5", "", true), ("5", "6", true), ("5", "7", false)]
            {
                let fields = [
                    ("do", action),
                    ("name", "app"),
                    ("text", "mine"),
                    ("opened-at", opened),
                    ("overwrite", ticked),
                ];
                let fields = fields.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
                let html = config_action(&viewer, Some(&entry), &fields).unwrap().part.html;

                assert_eq!(html.contains(r#"type="submit" disabled"#), is_disabled, "{html}");
                assert_eq!(html.contains("tick the box"), is_disabled, "{html}");
                assert!(html.contains("<del>- theirs</del>"), "{html}");
            }
        }
    }

    #[test]
    fn the_script_knows_the_error_code_of_a_conflict() {
        let code = scope::json(&ErrorCode::RevisionMismatch).replace('"', "'");
        assert!(crate::SCRIPT.contains(&code), "{code}");
    }
}
