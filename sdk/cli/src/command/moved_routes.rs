//! Asks before a mistyped namespace takes a site down.

use kenger_types::{Namespace, NamespaceName};

use crate::confirm::{confirm, has_terminal};
use crate::error::CommandError;

/// Asks before a route that serves moves to a namespace that does not exist. A route without a namespace, such as a
/// redirect, always serves. Without a terminal nobody is asked: scripts set a route before its first deployment.
pub(super) fn confirm_move(
    route: &str,
    from: Option<&NamespaceName>,
    to: &NamespaceName,
    namespaces: &[Namespace],
    yes: bool,
) -> Result<(), CommandError> {
    let find = |name: &NamespaceName| namespaces.iter().find(|namespace| namespace.name == *name);
    // A node that is offline may only have lost the registry.
    let is_serving = from.is_none_or(|from| find(from).is_some_and(|from| from.node_count != Some(0)));
    if !is_serving || find(to).is_some() || !has_terminal() {
        return Ok(());
    }

    let now = from.map_or_else(|| "is in use".to_owned(), |from| format!("is served by {from:?}"));
    let fact =
        format!("route {route:?} {now}, and would respond with 503 because there is no namespace {to:?}");
    confirm(&fact, "create it and move the route", yes)
}
