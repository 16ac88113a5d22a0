//! Finds the namespaces whose outage is planned, and so needs no alert.

use std::collections::BTreeSet;

use super::spec::Route;
use crate::NamespaceName;

/// Returns the namespaces that have routes, all of which are in maintenance.
pub fn namespaces_in_maintenance<'a>(routes: impl IntoIterator<Item = &'a Route>) -> BTreeSet<NamespaceName> {
    let mut closed = BTreeSet::<&NamespaceName>::new();
    let mut open = BTreeSet::new();
    for route in routes {
        let namespaces = if route.maintenance { &mut closed } else { &mut open };
        namespaces.extend(&route.namespace);
    }
    closed.difference(&open).copied().cloned().collect()
}
