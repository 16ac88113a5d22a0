//! Links to actions and namespaces.

use kenger_types::NamespaceName;
use maud::{Markup, html};

/// Returns a link to an action. `page.js` opens it as a dialog.
pub(crate) fn dialog_link(text: &str, action: &str, fields: &[(&str, &str)]) -> Markup {
    let mut query = form_urlencoded::Serializer::new(String::new());
    query.append_pair("do", action).extend_pairs(fields);
    html! { a.button data-dialog href=(format!("/ui/action?{}", query.finish())) { (text) } " " }
}

/// Returns a link to an action on a namespace.
pub(crate) fn action_link(
    text: &str,
    action: &str,
    namespace: &NamespaceName,
    fields: &[(&str, &str)],
) -> Markup {
    dialog_link(text, action, &[&[("ns", namespace.as_str())], fields].concat())
}

pub(crate) fn namespace_link(name: &NamespaceName) -> Markup {
    html! { a href=(format!("/ui/ns/{name}")) { (name.as_str()) } }
}
