//! Links to actions, namespaces and members.

use kenger_types::NamespaceName;
use kenger_types::address::is_local_host;
use maud::{Markup, html};

use crate::model::{OpenedAt, Viewer};
use crate::search::HealthFilter;

/// Returns a link to an action. `dialog.js` opens it as a dialog.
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

pub(crate) fn namespace_path(name: &NamespaceName) -> String {
    format!("/ui/ns/{name}")
}

pub(crate) fn namespace_link(name: &NamespaceName) -> Markup {
    html! { a href=(namespace_path(name)) { (name.as_str()) } }
}

/// Returns the address of a page with only the nodes of this health.
pub(crate) fn health_path(page: &str, filter: HealthFilter) -> String {
    format!("{page}?health={}", filter.value())
}

/// Returns a link to the dashboard of the member at `api`, unless its name is probably known only in the members' network,
/// as `member-2` is under Compose.
pub(crate) fn member_link(viewer: &Viewer, api: &str) -> Option<Markup> {
    let resolves = is_local_host(api)
        || match viewer.opened_at {
            OpenedAt::ListedAddress => true,
            OpenedAt::Loopback => false,
            OpenedAt::Other => api.contains('.'),
        };
    resolves.then(|| html! { a href=(format!("http://{api}/")) { (api) } })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::language::Language;

    #[test]
    fn a_member_is_linked_only_if_the_browser_can_resolve_its_name() {
        for (host, own, other, is_linked) in [
            ("127.0.0.1:5000", "member-1:5000", "member-2:5000", false),
            ("kenger.example.com", "member-1:5000", "member-2:5000", false),
            ("localhost:5000", "kenger-0.kenger:5000", "kenger-1.kenger:5000", false),
            ("member-1:5000", "member-1:5000", "member-2:5000", true),
            ("localhost:5000", "127.0.0.1:5000", "127.0.0.1:5100", true),
            ("kenger.example.com", "192.0.2.1:5000", "[2001:db8::2]:5000", true),
            ("192.0.2.1:5000", "a.example.com:5000", "b.example.com:5000", true),
        ] {
            let viewer =
                Viewer { opened_at: OpenedAt::of(host, Some(own)), ..Viewer::reader(Language::English) };
            assert_eq!(member_link(&viewer, other).is_some(), is_linked, "{other} from {host}");
        }
    }
}
