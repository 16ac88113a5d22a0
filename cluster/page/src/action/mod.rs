//! Actions: what the viewer can change. Each is shown with its effect and with the `kengerctl` line that does the same, before
//! anything happens.
//!
//! `page.js` requests the page of an action again when the viewer changes a field, and sends the confirmed request to the API.
//!
//! Modules use each other in one direction: `scope` ← `node`, `split` ← `rollout`.

mod node;
mod rollout;
mod scope;
mod split;

use kenger_types::Node;
use kenger_types::policy::Policy;
use kenger_types::text::shell_word;
use maud::{Markup, html};

pub use scope::Fields;
use scope::{Dialog, Scope};

use crate::model::{Service, Viewer};
use crate::view::Part;

/// Shows an action before it is done. `None`: there is no such action, or the node has left.
pub fn action(
    viewer: &Viewer,
    service: &Service,
    nodes: &[Node],
    policy: &Policy,
    fields: &Fields,
) -> Option<(String, Part)> {
    let scope = Scope { language: viewer.language, service, nodes, policy, fields };
    let name = fields.get("do")?;
    let dialog = match name.as_str() {
        "weight" => scope.weight()?,
        "drain" => scope.drain()?,
        "split" => scope.split(),
        "clear" => scope.clear(),
        "start" => scope.start(),
        _ => scope.change_rollout(name)?,
    };
    let html = render(&scope, viewer, &dialog).into_string();
    Some((dialog.title, Part { id: "action", html }))
}

fn render(scope: &Scope<'_>, viewer: &Viewer, dialog: &Dialog) -> Markup {
    let (language, view) = (scope.language, format!("/ui/ns/{}", scope.ns()));
    let cancel = html! { a.button data-close href=(view) { (language.of("Cancel", "取消")) } };
    html! {
        h2 #action-title { (dialog.title) }
        form.fields data-fields method="get" action="/ui/action" {
            @for name in ["do", "ns", "node"] {
                @if let Some(value) = scope.fields.get(name) { input type="hidden" name=(name) value=(value); }
            }
            (dialog.fields)
        }
        @match &dialog.plan {
            _ if !viewer.is_admin => p.bad { (language.of("This needs a token with the role admin.", "需要 admin 角色的令牌。")) },
            Err(reason) => {
                p.held role="status" { (reason) }
                p.actions { (cancel) }
            }
            Ok(plan) => {
                ul {
                    @for effect in &plan.effects { li { (effect) } }
                    @for warning in &plan.warnings { li.bad { b { (warning) } } }
                }
                p { (language.of("The same in a shell, with KENGER_ENDPOINTS and KENGER_TOKEN:", "等效的命令（需设置 KENGER_ENDPOINTS 和 KENGER_TOKEN）：")) }
                pre { code { "kengerctl " (plan.command.iter().map(|word| shell_word(word)).collect::<Vec<_>>().join(" ")) } }
                form.actions data-send=(format!("/ui{}", plan.path)) data-body=(plan.body) data-then=(view) {
                    button type="submit" { (dialog.title) } " " (cancel)
                    output.bad role="alert" {}
                }
            }
        }
    }
}
