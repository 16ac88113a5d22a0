//! Finds the object of an action, and checks that the viewer may see it.

use kenger_cluster::state::{Command, State as Registry};
use kenger_manifest::route_name;
use kenger_page::{Fields, Figures, Preview, Viewer};
use kenger_types::api::ResourceBatch;
use kenger_types::policy::Policy;
use kenger_types::resource::ResourceKey;
use kenger_types::route::{Restrictions, Route};
use kenger_types::{ConfigKey, ErrorCode, NamespaceName, Revision};

use super::service::{Services, find};
use crate::access::Caller;
use crate::error::HttpError;
use crate::operations::{audit, openings, resource};

pub(super) fn preview(
    state: &Registry,
    caller: &Caller,
    viewer: &Viewer,
    figures: &Figures,
    fields: &Fields,
) -> Result<Preview, HttpError> {
    let field = |name: &str| fields.get(name).map_or("", String::as_str);
    let name = fields.get("name").map_or(field("new-name").trim(), String::as_str);
    let has_namespace = |name: &NamespaceName| state.namespace(name).is_some();
    let loss_of = |command: &Command| openings::unconfirmed(state, command, Restrictions::default());
    let batch_loss = |batch: &ResourceBatch| {
        let writes = resource::checked_writes(caller, batch).ok()?;
        loss_of(&Command::WriteResources { writes, create_namespaces: batch.create_namespaces })
    };

    let preview = match field("do") {
        "config" | "delete-config" => {
            caller.check_config()?;
            let current = state.config_entry(name).filter(|_| caller.may_read_key(name)).map(|it| it.view());
            let may_edit = name.parse::<ConfigKey>().map_or(true, |key| caller.check_write_key(&key).is_ok());
            kenger_page::config_action(&Viewer { may_edit, ..*viewer }, current.as_ref(), fields)
        }
        "route" | "delete-route" => {
            caller.check_unscoped()?;
            let key = route_name(name).and_then(|name| ResourceKey::of::<Route>(name.as_str()));
            let record = key.ok().and_then(|key| state.resource_record(&key));
            let current = record.map(|record| caller.route_secrets().view(record));
            kenger_page::resource_action(viewer, current.as_ref(), &has_namespace, &batch_loss, fields)
        }
        "policy" => {
            caller.check(&namespace_name(name)?)?;
            let current = state.resource::<Policy>(name).map(|policy| policy.record.view());
            kenger_page::resource_action(viewer, current.as_ref(), &has_namespace, &batch_loss, fields)
        }
        "undo" => {
            let revision =
                field("revision").parse().map_err(|error| HttpError::invalid("revision", error))?;
            let entry = audit::find(state, caller, Revision(revision)).filter(|entry| entry.undoable);
            entry.and_then(|entry| {
                let loss = loss_of(&Command::Undo { revision: Revision(revision) });
                kenger_page::undo_action(&Viewer { may_edit: true, ..*viewer }, &entry, loss, fields)
            })
        }
        _ => {
            let name = namespace_name(field("ns"))?;
            caller.check(&name)?;
            let record = find(state, &name)?;
            let nodes = state.nodes_of(record.id).map(|node| state.node_view(node));
            let policy =
                state.resource::<Policy>(name.as_str()).map(|policy| policy.value).unwrap_or_default();
            let service = Services { state, reports: &figures.node_reports, now: viewer.now }.service(record);
            kenger_page::namespace_action(
                viewer,
                figures,
                &service,
                &nodes.collect::<Vec<_>>(),
                &policy,
                fields,
            )
        }
    };

    let message = "this action is no longer possible: its object is gone, or the rollout has ended";
    preview.ok_or_else(|| HttpError::new(ErrorCode::PathNotFound, message))
}

fn namespace_name(text: &str) -> Result<NamespaceName, HttpError> {
    text.parse().map_err(|error| HttpError::invalid("ns", error))
}
