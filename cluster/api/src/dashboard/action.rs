//! Finds the object of an action, and checks that the viewer may see it.

use std::collections::BTreeSet;

use kenger_cluster::state::{Command, State as Registry};
use kenger_cluster::{Callers, has_auto_rollouts};
use kenger_manifest::route_name;
use kenger_page::{Fields, Figures, NamespaceDetails, Preview, UndoEffects, Viewer};
use kenger_types::api::ResourceBatch;
use kenger_types::policy::Policy;
use kenger_types::resource::ResourceKey;
use kenger_types::route::{Restrictions, Route};
use kenger_types::{ApiError, ConfigKey, ErrorCode, NamespaceName, Revision};

use super::service::{Services, find};
use crate::access::Caller;
use crate::api::Api;
use crate::error::HttpError;
use crate::operations::{audit, dry_run, openings, resource, rollout};

/// Returns the direct callers of the namespace if the action starts a rollout, which they may judge.
pub(super) async fn direct_callers(api: &Api, caller: &Caller, fields: &Fields) -> Vec<Callers> {
    let starts = fields.get("do").is_some_and(|action| action == "start");
    match fields.get("ns").and_then(|ns| ns.parse().ok()).filter(|ns| starts && caller.allows(ns)) {
        Some(ns) => api.member().callers(&[ns]).await,
        None => Vec::new(),
    }
}

pub(super) fn preview(
    state: &Registry,
    caller: &Caller,
    viewer: &Viewer,
    figures: &Figures,
    callers: &[Callers],
    fields: &Fields,
) -> Result<Preview, HttpError> {
    let field = |name: &str| fields.get(name).map_or("", String::as_str);
    let name = fields.get("name").map_or(field("new-name").trim(), String::as_str);
    let has_namespace = |name: &NamespaceName| state.namespace(name).is_some();
    let batch_loss = |batch: &ResourceBatch| {
        let writes = resource::checked_writes(caller, batch).ok()?;
        let command = Command::WriteResources { writes, create_namespaces: batch.create_namespaces };
        openings::unconfirmed(state, &command, Restrictions::default())
    };

    let preview = match field("do") {
        "config" | "delete-config" => {
            caller.check_config()?;
            let current = state.config_entry(name).filter(|_| caller.may_read_key(name)).map(|it| it.view());
            let may_edit = name.parse::<ConfigKey>().map_or(true, |key| caller.check_write_key(&key).is_ok());
            kenger_page::config_action(&Viewer { may_edit, ..viewer.clone() }, current.as_ref(), fields)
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
        "undo" => undo(state, caller, viewer, figures, fields)?,
        _ => of_namespace(state, caller, viewer, figures, callers, fields)?,
    };

    let message = "this action is no longer possible: its object is gone, or the rollout has ended";
    preview.ok_or_else(|| HttpError::new(ErrorCode::PathNotFound, message))
}

fn undo(
    state: &Registry,
    caller: &Caller,
    viewer: &Viewer,
    figures: &Figures,
    fields: &Fields,
) -> Result<Option<Preview>, HttpError> {
    let revision = fields.get("revision").map_or("", String::as_str).parse();
    let revision = Revision(revision.map_err(|error| HttpError::invalid("revision", error))?);
    let Some(entry) = audit::find(state, caller, revision).filter(|entry| entry.undoable) else {
        return Ok(None);
    };

    let command = Command::Undo { revision };
    let loss = openings::unconfirmed(state, &command, Restrictions::default());
    let changed: BTreeSet<_> = entry.changes.iter().filter_map(|change| change.ns.as_ref()).collect();
    let with_nodes = |state: &Registry, ns| {
        let record = state.namespace(ns)?;
        Some((record.view(), Services { state, caller, figures, now: viewer.now }.registered_nodes(record)))
    };
    let namespaces = dry_run(state, command).map_err(ApiError::from).map(|after| {
        changed.iter().filter_map(|ns| Some([with_nodes(state, *ns)?, with_nodes(&after, *ns)?])).collect()
    });

    let viewer = Viewer { may_edit: true, ..viewer.clone() };
    Ok(kenger_page::undo_action(&viewer, &entry, UndoEffects { loss, namespaces }, fields))
}

fn of_namespace(
    state: &Registry,
    caller: &Caller,
    viewer: &Viewer,
    figures: &Figures,
    callers: &[Callers],
    fields: &Fields,
) -> Result<Option<Preview>, HttpError> {
    let name = namespace_name(fields.get("ns").map_or("", String::as_str))?;
    caller.check(&name)?;
    let record = find(state, &name)?;

    let services = Services { state, caller, figures, now: viewer.now };
    let others = record.active_rollout().into_iter().flat_map(|rollout| &rollout.with);
    let others = others.filter(|other| caller.allows(other)).filter_map(|other| state.namespace(other));
    let details = NamespaceDetails {
        nodes: services.registered_nodes(record),
        released_with: others.map(|other| (other.view(), services.registered_nodes(other))).collect(),
        policy: state.resource::<Policy>(name.as_str()).map(|policy| policy.value).unwrap_or_default(),
        standings: state.standings(record),
        stable: state.stable_version(record, None).filter(|_| has_auto_rollouts(state, &name)),
        rollout_rejection: &|request| {
            rollout::check_start(state, caller, request.clone(), &figures.gateways, callers)
                .err()
                .map(ApiError::from)
        },
    };
    Ok(kenger_page::namespace_action(viewer, figures, &services.service(record), &details, fields))
}

fn namespace_name(text: &str) -> Result<NamespaceName, HttpError> {
    text.parse().map_err(|error| HttpError::invalid("ns", error))
}
