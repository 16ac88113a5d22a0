//! The commands `history` and `undo`.

use std::num::NonZeroUsize;

use kenger_sdk::{Client, HistoryQuery};
use kenger_types::audit::{PAGE_DEFAULT_ENTRIES, PAGE_MAX_ENTRIES, Undo};

use super::change::Change;
use super::{consistency, gateway, remark_staleness};
use crate::args::{HistoryArgs, UndoArgs};
use crate::error::CommandError;
use crate::output::{Output, audit};

pub(super) async fn history(client: &Client, args: HistoryArgs, output: Output) -> Result<(), CommandError> {
    let default_limit = if args.since.is_some() { usize::MAX } else { PAGE_DEFAULT_ENTRIES };
    let limit = args.limit.map_or(default_limit, NonZeroUsize::get);

    let mut query = HistoryQuery::default();
    query.ns = args.ns;
    query.key = args.key;
    query.since = args.since;
    query.revision = args.revision;
    query.before = args.before;
    query.show_secrets = output.shows_secrets();
    query.consistency = consistency(args.stale.stale);

    let mut entries = Vec::new();
    loop {
        query.limit = Some(PAGE_MAX_ENTRIES.min(limit - entries.len()));
        let mut page = client.history(&query).await?;
        entries.append(&mut page.data.entries);
        query.before = page.data.next;
        if query.before.is_none() || entries.len() >= limit {
            remark_staleness(&page, args.stale.stale, output);
            break;
        }
    }

    output
        .answer(&entries, || entries.iter().map(|entry| audit::entry(entry, output.is_wide())).collect())?;
    if let Some(next) = query.before {
        output.remark(&format!("there are older entries; continue with --before {next}"));
    } else if entries.is_empty() {
        output.remark("no matching changes in the audit log");
    }
    Ok(())
}

pub(super) async fn undo(client: &Client, args: UndoArgs, output: Output) -> Result<(), CommandError> {
    let change = Change::new(client, args.change, output);
    let undo = async |client: &Client| {
        let mut request = Undo::new(args.revision);
        request.allow_open = change.allow_open();
        client.undo_with(&request).await
    };
    let undone = change.make(undo).await?;
    output.done(&undone, || {
        let changes = audit::changes(&undone.changes, output.is_wide());
        format!("revision {} undone (revision {})\n{changes}", args.revision, undone.revision)
    })?;

    let mut affected = gateway::Affected::default();
    for change in &undone.changes {
        affected.namespaces.extend(change.ns.clone());
        let specs = [&change.before, &change.after].into_iter();
        let targets = specs.filter_map(|spec| spec["namespace"].as_str()?.parse().ok());
        affected.add_resource(&change.kind, change.name.as_deref().unwrap_or_default(), targets);
    }
    affected.confirm(client, args.wait, output).await
}
