//! Actions: what the viewer can change. Each is shown with its effect and with the `kengerctl` line that does the same, before
//! anything happens.
//!
//! `dialog.js` requests the preview again when the viewer changes a field, and sends the confirmed request to the API. No
//! rule about a change is here: the member makes a dry run of a [`Draft`]'s request, and the preview shows its result.
//!
//! Modules use each other in one direction: `fields` ← `conflict`, `consent`, `obstacle` ← `scope` ← `editor`, `node`,
//! `rollout`, `split`, `undo` ← `config`, `resource`, `start`.

mod config;
mod conflict;
mod consent;
mod editor;
mod fields;
mod node;
mod obstacle;
mod resource;
mod rollout;
mod scope;
mod split;
mod start;
mod undo;

use kenger_types::audit::AuditEntry;
use kenger_types::config::ConfigEntry;
use kenger_types::limits::BODY_MAX_BYTES;
use kenger_types::resource::Resource;
use kenger_types::review::Review;
use kenger_types::text::shell_word;
use kenger_types::{ApiError, ErrorCode, NamespaceName};
use maud::{Markup, html};

use consent::Consent;
use editor::Editor;
use fields::SHOW_SECRETS;
pub use fields::{Fields, shows_secrets};
use obstacle::Obstacle;
pub use scope::NamespaceDetails;
use scope::{Dialog, Plan, Scope};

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

/// An action whose request the member has not reviewed yet.
pub struct Draft {
    dialog: Dialog,
    tab: Tab,
    /// Where the viewer returns to if the preview is not in a dialog.
    view: String,
}

/// Drafts a change of a namespace or its nodes. `None`: there is no such action, or the node has left.
pub fn namespace_action(
    viewer: &Viewer,
    figures: &Figures,
    service: &Service,
    details: &NamespaceDetails,
    fields: &Fields,
) -> Option<Draft> {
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
    Some(Draft::of_service(dialog, scope.ns()))
}

/// Drafts a change of the configuration. `current`: the entry with the key in the field `name` or `new-name`.
pub fn config_action(viewer: &Viewer, current: Option<&ConfigEntry>, fields: &Fields) -> Option<Draft> {
    let editor = Editor { language: viewer.language, fields };
    let dialog = match fields.get("do")?.as_str() {
        "config" => editor.config(current)?,
        _ => editor.delete_config(current?),
    };
    Some(Draft::new(dialog, Tab::Config))
}

/// Drafts a change of a route. `current` as in [`config_action`].
pub fn route_action(viewer: &Viewer, current: Option<&Resource>, fields: &Fields) -> Option<Draft> {
    let editor = Editor { language: viewer.language, fields };
    let dialog = match fields.get("do")?.as_str() {
        "route" => editor.route(current)?,
        _ => editor.delete_route(current?),
    };
    Some(Draft::new(dialog, Tab::Routes))
}

/// Drafts a change of the policy of a namespace.
pub fn policy_action(
    viewer: &Viewer,
    ns: &NamespaceName,
    current: Option<&Resource>,
    fields: &Fields,
) -> Draft {
    Draft::of_service(Editor { language: viewer.language, fields }.policy(ns, current), ns)
}

/// Drafts the undo of a change, or only shows the change.
pub fn undo_action(viewer: &Viewer, entry: &AuditEntry, fields: &Fields) -> Option<Draft> {
    let dialog = match fields.get("do")?.as_str() {
        "undo" => undo::dialog(viewer.language, entry, fields)?,
        _ => undo::show(viewer.language, entry)?,
    };
    Some(Draft::new(dialog, Tab::History))
}

impl Draft {
    fn new(dialog: Dialog, tab: Tab) -> Self {
        Self { dialog, tab, view: tab.path().to_owned() }
    }

    fn of_service(dialog: Dialog, ns: &NamespaceName) -> Self {
        Self { dialog, tab: Tab::Services, view: namespace_path(ns) }
    }

    /// Returns the path and the body of the request, if the fields make one.
    pub fn request(&self) -> Option<(&'static str, &str)> {
        self.dialog.plan.as_ref().ok().map(|plan| (plan.path, plan.body.as_str()))
    }

    /// `dry_run` is that of the [request](Self::request) with all hazards confirmed, unless its endpoint has no review.
    pub fn preview(
        self,
        viewer: &Viewer,
        fields: &Fields,
        dry_run: Result<Option<Review>, ApiError>,
    ) -> Preview {
        let Self { dialog: Dialog { title, fields: inputs, plan }, tab, view } = self;
        let language = viewer.language;
        let reviewed = plan.and_then(|plan| match dry_run {
            Ok(review) => Ok((plan, review)),
            // The dialog asks about that itself.
            Err(error) if error.error == ErrorCode::RevisionMismatch && plan.has_conflict => Ok((plan, None)),
            Err(error) => Err(Obstacle::Rejection(error)),
        });
        let review = reviewed.as_ref().ok().and_then(|(_, review)| review.as_ref());
        let consent = Consent { hazards: review.map_or(&[], |review| &review.hazards), fields };
        let cancel = html! { a.button data-close href=(view) { (language.of("Cancel", "取消")) } };

        let html = html! {
            h2 #action-title { (title) }
            // With autocomplete, browsers would store the fields.
            form.fields data-fields method="post" action="/ui/preview" autocomplete="off" data-max-bytes=(BODY_MAX_BYTES)
                data-too-large=(format!("the text is too large: a request has at most {BODY_MAX_BYTES} bytes")) {
                @for name in ["do", "ns", "node", "name", "revision", SHOW_SECRETS] {
                    @if let Some(value) = fields.get(name) { input type="hidden" name=(name) value=(value); }
                }
                (inputs)
                (consent.inputs(language))
            }
            @match &reviewed {
                _ if !viewer.may_edit => {
                    p.bad { (language.of("Your token may not make this change.", "你的令牌无权进行此更改。")) }
                    p.actions { (cancel) }
                }
                Err(obstacle) => {
                    (obstacle.render(language))
                    p.actions { (cancel) }
                }
                Ok((plan, _)) => {
                    @let body = review.map_or_else(|| plan.body.clone(), |_| plan.body_with(&consent.confirmed()));
                    (describe(viewer, plan, review, &consent))
                    form.actions data-send=(format!("/ui{}", plan.path)) data-body=(body) data-then=(view) {
                        button type="submit" disabled[plan.has_conflict || !consent.is_complete()] { (title) } " " (cancel)
                        output.bad role="alert" {}
                        @if plan.has_conflict { p.held role="status" { (language.of(
                            "Someone else's change came first. To overwrite it, tick the box above.",
                            "其他人已先做了修改。如要覆盖，请勾选上方的复选框。",
                        )) } }
                    }
                }
            }
        };
        Preview { tab, title, part: Part { id: "action", html: html.into_string() } }
    }
}

fn describe(viewer: &Viewer, plan: &Plan, review: Option<&Review>, consent: &Consent<'_>) -> Markup {
    let arguments: Vec<_> = plan.command.iter().map(|word| shell_word(word)).collect();
    let remarks =
        review.iter().flat_map(|review| &review.remarks).map(|remark| viewer.language.reason(remark));
    html! {
        (plan.diff)
        ul {
            @for effect in &plan.effects { li { (effect) } }
            @for warning in plan.warnings.iter().cloned().chain(remarks) { li.bad { b { (warning) } } }
        }
        p.quiet { (viewer.language.of("The same in a shell:", "等效的命令：")) }
        pre.command tabindex="0" { code {
            @if let Some(input) = &plan.input {
                // Copying from a page would lose a carriage return.
                "printf %b " (shell_word(&input.replace('\\', r"\\").replace('\r', r"\r"))) " | "
            }
            "kengerctl " (arguments.join(" "))
            @if !consent.hazards.is_empty() && consent.is_complete() { " --yes" }
        } }
    }
}

#[cfg(test)]
mod tests {
    use kenger_types::config::ValueType;
    use kenger_types::{ConfigId, Revision, Timestamp};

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
                let html = config_action(&viewer, Some(&entry), &fields)
                    .unwrap()
                    .preview(&viewer, &fields, Ok(None))
                    .part
                    .html;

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
