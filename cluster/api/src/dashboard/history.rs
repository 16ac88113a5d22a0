//! Selects the entries of the audit log for a search.

use std::collections::BTreeSet;

use kenger_cluster::state::State as Registry;
use kenger_cluster::state::audit::{AuditRecord, Delta, Subject, Value};
use kenger_page::{Search, action_name, finds_undone};
use kenger_types::audit::AuditPage;
use kenger_types::{NamespaceName, Revision};

use super::selection::Selection;
use crate::access::Caller;
use crate::operations::audit::{self, NamespaceFilter};

const ENTRIES_PER_PAGE: usize = 25;

/// The name of a namespace selects what `kengerctl history` shows for it and the keys that are named after it, but no object with a
/// similar name. Any other text is searched for. `undone`: the revisions that are undone.
pub(super) fn entries(
    state: &Registry,
    caller: &Caller,
    selection: &Selection,
    undone: &BTreeSet<Revision>,
) -> AuditPage {
    let search = &selection.search;
    let name = search.text().parse::<NamespaceName>().ok();
    let name = name.filter(|name| caller.allows(name) && state.namespace(name).is_some());
    let namespace = name.as_ref().map(|name| NamespaceFilter::new(state, name));

    let number = search.text().parse().ok().map(Revision);
    let wants_undone = finds_undone(search);
    let is_wanted = |revision| Some(revision) == number || (wants_undone && undone.contains(&revision));

    let filter = |record: &AuditRecord, delta: &Delta| match &namespace {
        Some(namespace) => namespace.selects(record, delta) || is_key_of(delta, search.text()),
        None => record.revision.is_some_and(is_wanted) || mentions(search, record, delta),
    };
    audit::recent(state, caller, &filter, selection.before(), ENTRIES_PER_PAGE)
}

/// Selects the keys `shop`, `shop.limit`, `shop/limit` and `shop:limit`. `shop-admin.limit` belongs to another service.
fn is_key_of(delta: &Delta, name: &str) -> bool {
    let Subject::Config(key) = &delta.target.subject else { return false };
    key.as_str().strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '/', ':']))
}

/// Does not look at values, which may be secret.
fn mentions(search: &Search, record: &AuditRecord, delta: &Delta) -> bool {
    let client = record.actor.client();
    let kind = delta.target.subject.kind();
    let action = action_name(&record.action, kind, delta.after.is_none());
    let texts = [
        Some(action.as_str()),
        Some(kind),
        delta.ns.as_ref().map(NamespaceName::as_str),
        client.and_then(|client| client.token.as_deref()),
        client.and_then(|client| client.reason.as_deref()),
    ];
    let mut references = delta.before.iter().chain(&delta.after).filter_map(Value::reference);

    texts.into_iter().flatten().any(|text| search.finds(text))
        || delta.target.subject.name().is_some_and(|name| search.finds_name(&name))
        || references.any(|target| search.finds(target.as_str()))
}
