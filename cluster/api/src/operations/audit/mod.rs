//! Lists the audit log, and undoes changes.

mod filter;
mod rights;
mod view;

use std::collections::{BTreeSet, HashMap};

use kenger_cluster::has_auto_rollouts;
use kenger_cluster::state::audit::{AuditRecord, Delta};
use kenger_cluster::state::{Command, Proposal, Rejection, State};
use kenger_types::audit::{
    AuditEntry, AuditPage, PAGE_DEFAULT_ENTRIES, PAGE_MAX_ENTRIES, Since, Undo, Undone,
};
use kenger_types::review::Change;
use kenger_types::{ConfigKey, NamespaceName, Revision};
use schemars::JsonSchema;
use serde::Deserialize;

pub(crate) use filter::{NamespaceFilter, is_of_key};
pub(super) use view::entry;

use super::review::make;
use super::{At, Authorized, Consistency, Result, Reviewed, config, read, role, split};
use crate::access::Caller;
use crate::api::Api;
use crate::error::HttpError;

/// A page ends with the entry that reaches this size.
const PAGE_MAX_BYTES: usize = 1 << 20;

/// Says whether a listing has one change of a record.
type Filter<'a> = &'a dyn Fn(&AuditRecord, &Delta) -> bool;

#[derive(Default, Deserialize, JsonSchema)]
pub(crate) struct AuditQuery {
    /// Only changes in the namespace that has this name now, or had it at the time, and of its routes.
    ns: Option<NamespaceName>,
    /// Only changes of this configuration entry.
    key: Option<ConfigKey>,
    since: Option<Since>,
    /// Only the entry of this revision.
    revision: Option<Revision>,
    /// Only entries with a smaller id: `next` of the previous page.
    before: Option<u64>,
    /// Maximum number of entries. Default: 100.
    #[schemars(range(min = 1, max = PAGE_MAX_ENTRIES))]
    limit: Option<usize>,
    /// Returns secrets instead of placeholders, as far as the token may read them.
    #[serde(default)]
    show_secrets: bool,
    #[serde(default)]
    consistency: Consistency,
}

/// Lists the changes that the caller may see, newest first.
pub(crate) async fn list(
    api: &Api,
    caller: &Authorized<role::Read>,
    query: AuditQuery,
) -> Result<At<AuditPage>> {
    if let Some(ns) = &query.ns {
        caller.check_read(ns)?;
    }
    if let Some(limit) = query.limit.filter(|limit| !(1..=PAGE_MAX_ENTRIES).contains(limit)) {
        return Err(HttpError::invalid(
            "limit",
            format!("must be from 1 to {PAGE_MAX_ENTRIES}, not {limit}"),
        ));
    }

    let since_ms = query.since.map_or(0, |since| since.start(api.member().wall_clock()).unix_ms());
    Ok(read(api, query.consistency).await?.map(|state| {
        let namespace = query.ns.as_ref().map(|ns| NamespaceFilter::new(&state, ns));
        let filter = |record: &AuditRecord, delta: &Delta| {
            // The times are not sorted, because a leader's clock may jump.
            record.at_ms >= since_ms
                && namespace.as_ref().is_none_or(|namespace| namespace.selects(record, delta))
                && query.key.as_ref().is_none_or(|key| is_of_key(delta, key.as_str()))
        };
        page(&state, caller, &query, &filter)
    }))
}

/// As [`list`], from this member's state. An entry is `undoable` only if this caller may undo it.
pub(crate) fn recent(
    state: &State,
    caller: &Caller,
    filter: Filter<'_>,
    before: Option<u64>,
    limit: usize,
) -> AuditPage {
    page_with_rights(
        state,
        caller,
        &AuditQuery { before, limit: Some(limit), ..AuditQuery::default() },
        filter,
    )
}

/// Returns what the caller may see of a revision's entry.
pub(crate) fn find(
    state: &State,
    caller: &Caller,
    revision: Revision,
    show_secrets: bool,
) -> Option<AuditEntry> {
    let query = AuditQuery { revision: Some(revision), show_secrets, ..AuditQuery::default() };
    page_with_rights(state, caller, &query, &|_, _| true).entries.pop()
}

/// Returns the last change that the caller may see of each object, by its kind and name.
pub(super) fn last_changes<'a>(
    state: &'a State,
    caller: &Caller,
) -> HashMap<(String, String), (&'a AuditRecord, &'a Delta)> {
    let mut last = HashMap::new();
    for record in state.audit().records() {
        for delta in record.deltas.iter().filter(|delta| rights::may_read(caller, state, delta)) {
            let subject = &delta.target.subject;
            let name = subject.name().or_else(|| Some(delta.ns.as_ref()?.to_string())).unwrap_or_default();
            last.entry((subject.kind().to_owned(), name)).or_insert((&**record, delta));
        }
    }
    last
}

/// Returns the revisions that are undone. An undo that was undone itself does not count.
pub(crate) fn undone_revisions(state: &State) -> BTreeSet<Revision> {
    let mut undone = BTreeSet::new();
    for record in state.audit().records() {
        if record.revision.is_some_and(|revision| !undone.contains(&revision)) {
            undone.extend(record.undoes);
        }
    }
    undone
}

fn page_with_rights(state: &State, caller: &Caller, query: &AuditQuery, filter: Filter<'_>) -> AuditPage {
    let mut page = page(state, caller, query, filter);
    for entry in page.entries.iter_mut().filter(|entry| entry.undoable) {
        let deltas =
            entry.revision.and_then(|revision| state.audit().at_revision(revision)?.undoable_deltas().ok());
        entry.undoable = deltas.is_some_and(|deltas| {
            deltas.iter().all(|delta| rights::check_write(caller, state, delta).is_ok())
        });
    }
    page
}

fn page(state: &State, caller: &Caller, query: &AuditQuery, filter: Filter<'_>) -> AuditPage {
    let is_selected = |record: &AuditRecord| {
        query.before.is_none_or(|before| record.id < before)
            && query.revision.is_none_or(|revision| record.revision == Some(revision))
    };

    let disclosure = view::Disclosure::new(state, caller, query.show_secrets);
    let mut page = AuditPage::default();
    let mut bytes = 0;
    for record in state.audit().records().filter(|record| is_selected(record)) {
        let is_shown = |delta: &&Delta| filter(record, delta) && rights::may_read(caller, state, delta);
        let deltas: Vec<_> = record.deltas.iter().filter(is_shown).collect();
        if deltas.is_empty() {
            continue;
        }
        if page.entries.len() == query.limit.unwrap_or(PAGE_DEFAULT_ENTRIES) || bytes >= PAGE_MAX_BYTES {
            page.next = page.entries.last().map(|entry| entry.id);
            break;
        }

        bytes += record.bytes();
        let mut entry = view::entry(record);
        entry.changes =
            deltas.iter().map(|it| disclosure.change(record, it, [&it.before, &it.after])).collect();
        let readable = record.deltas.iter().filter(|delta| rights::may_read(caller, state, delta));
        entry.more_changes = readable.count() - deltas.len();
        page.entries.push(entry);
    }
    page
}

/// Undoes a revision. The caller needs the rights of the original change, which for the configuration are a grant rather
/// than a role. `apply` decides about conflicts.
pub(crate) async fn undo(
    api: &Api,
    caller: &Authorized<role::Read>,
    Change { request: Undo { revision, allow_open, .. }, mut terms }: Change<Undo>,
) -> Result<At<Reviewed<Undone>>> {
    let reject = |reason: &str| Rejection::Undo { revision, reason: reason.to_owned().into() };
    let state = read(api, Consistency::Linearizable).await?.value;

    let record = state
        .audit()
        .at_revision(revision)
        .filter(|record| record.deltas.iter().any(|delta| rights::may_read(caller, &state, delta)))
        .ok_or_else(|| {
            reject("it is not in the audit log, or not visible to this token; see `kengerctl history`")
        })?;
    let deltas = record.undoable_deltas().map_err(reject)?;
    for delta in &deltas {
        rights::check_write(caller, &state, delta)?;
    }

    let namespaces: Vec<_> = deltas.iter().filter_map(|delta| rights::namespace(&state, delta)).collect();
    check_holds(&state, revision, &namespaces)?;

    let config_writes: Vec<_> = deltas.iter().filter_map(|delta| delta.config_undo()).collect();
    let _turn = config::check_share(api, caller, &config_writes).await?;

    terms.confirm.get_or_insert_default().allow_open(allow_open);
    let made = make(api, caller, Command::Undo { revision }, &terms).await?;
    if !terms.dry_run {
        split::follow_policies(api, &namespaces).await;
    }

    let mut undone = Undone::default();
    undone.revision = made.revision;
    let disclosure = view::Disclosure::new(&state, caller, false);
    for delta in deltas {
        let mut change = disclosure.change(record, delta, [&delta.after, &delta.before]);
        change.ns = rights::namespace(&state, delta).cloned();
        undone.changes.push(change);
    }
    Ok(made.respond(undone))
}

/// Fails if the undo would remove a split that automatic rollouts need.
fn check_holds(before: &State, revision: Revision, namespaces: &[&NamespaceName]) -> Result<()> {
    let mut after = before.clone();
    after.apply(&Proposal::new(0, Command::Undo { revision }));

    let admits =
        |state: &State, ns: &NamespaceName| state.namespace(ns).is_some_and(|it| it.admits_new_versions());
    let opened = namespaces
        .iter()
        .find(|ns| !admits(before, ns) && admits(&after, ns) && has_auto_rollouts(&after, ns));
    opened.map_or(Ok(()), |ns| Err(split::must_hold_new_versions(ns)))
}
