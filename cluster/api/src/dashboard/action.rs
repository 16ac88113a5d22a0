//! Finds the object of an action, checks that the viewer may see it, and makes the dry run of its request.

use kenger_cluster::state::State as Registry;
use kenger_manifest::route_name;
use kenger_page::{Draft, Fields, Figures, NamespaceDetails, Preview, Viewer};
use kenger_types::api::path;
use kenger_types::policy::Policy;
use kenger_types::resource::ResourceKey;
use kenger_types::review::{Change, Confirmed, Review, Terms};
use kenger_types::route::Route;
use kenger_types::{ApiError, ConfigKey, ErrorCode, NamespaceName, Revision};
use serde::de::DeserializeOwned;

use super::service::{Services, find};
use crate::access::Caller;
use crate::api::Api;
use crate::endpoint::Operation;
use crate::error::HttpError;
use crate::operations::role::Requirement;
use crate::operations::{At, Authorized, Result, Reviewed, audit, node, resource, rollout, split};
use crate::wire::json;

pub(super) async fn preview(
    api: &Api,
    caller: &Caller,
    viewer: &Viewer,
    figures: &Figures,
    fields: &Fields,
) -> Result<Preview> {
    let mut viewer = viewer.clone();
    let draft = draft(&api.member().state(), caller, &mut viewer, figures, fields)?;
    let message = "this action is no longer possible: its object is gone, or the rollout has ended";
    let draft = draft.ok_or_else(|| HttpError::new(ErrorCode::PathNotFound, message))?;

    let review = match draft.request().filter(|_| viewer.may_edit) {
        Some((path, body)) => DryRun { api, caller, body }.of(path).await,
        None => Ok(None),
    };
    Ok(draft.preview(&viewer, fields, review.map_err(ApiError::from)))
}

/// Also sets whether the viewer may make this change.
fn draft(
    state: &Registry,
    caller: &Caller,
    viewer: &mut Viewer,
    figures: &Figures,
    fields: &Fields,
) -> Result<Option<Draft>> {
    let field = |name: &str| fields.get(name).map_or("", String::as_str);
    let name = fields.get("name").map_or(field("new-name").trim(), String::as_str);

    Ok(match field("do") {
        "config" | "delete-config" => {
            caller.check_config()?;
            let current = state.config_entry(name).filter(|_| caller.may_read_key(name)).map(|it| it.view());
            viewer.may_edit =
                name.parse::<ConfigKey>().map_or(true, |key| caller.check_write_key(&key).is_ok());
            kenger_page::config_action(viewer, current.as_ref(), fields)
        }
        "route" | "delete-route" => {
            caller.check_unscoped()?;
            let key = route_name(name).and_then(|name| ResourceKey::of::<Route>(name.as_str()));
            let record = key.ok().and_then(|key| state.resource_record(&key));
            let current = record.map(|record| caller.route_secrets().view(record));
            kenger_page::route_action(viewer, current.as_ref(), fields)
        }
        "policy" => {
            let ns = namespace_name(name)?;
            caller.check(&ns)?;
            let current = state.resource::<Policy>(name).map(|policy| policy.record.view());
            state.namespace(&ns).map(|_| kenger_page::policy_action(viewer, &ns, current.as_ref(), fields))
        }
        "undo" | "show-change" => {
            let revision =
                field("revision").parse().map_err(|error| HttpError::invalid("revision", error))?;
            // An entry is undoable only if the token has the rights for that.
            viewer.may_edit = true;
            audit::find(state, caller, Revision(revision), kenger_page::shows_secrets(fields))
                .and_then(|entry| kenger_page::undo_action(viewer, &entry, fields))
        }
        _ => {
            let ns = namespace_name(field("ns"))?;
            caller.check(&ns)?;
            let record = find(state, &ns)?;

            let service = Services { state, caller, figures, now: viewer.now }.service(record);
            let details = NamespaceDetails {
                nodes: state.nodes_of(record.id).map(|node| state.node_view(node)).collect(),
                policy: state.resource::<Policy>(ns.as_str()).map(|policy| policy.value).unwrap_or_default(),
            };
            kenger_page::namespace_action(viewer, figures, &service, &details, fields)
        }
    })
}

fn namespace_name(text: &str) -> Result<NamespaceName> {
    text.parse().map_err(|error| HttpError::invalid("ns", error))
}

/// The request of a dialog, to be reviewed by the operation that will get it.
#[derive(Clone, Copy)]
struct DryRun<'a> {
    api: &'a Api,
    caller: &'a Caller,
    body: &'a str,
}

impl DryRun<'_> {
    /// Returns `None` for an endpoint without a review.
    async fn of(self, path: &str) -> Result<Option<Review>> {
        match path {
            path::RESOURCE_BATCH => self.run(resource::batch).await,
            path::AUDIT_UNDO => self.run(audit::undo).await,
            path::SPLIT_SET => self.run(split::set).await,
            path::SPLIT_CLEAR => self.run(split::clear).await,
            path::NODE_WEIGHT => self.run(node::weight).await,
            path::NODE_DRAIN => self.run(node::drain).await,
            path::ROLLOUT_START => self.run(rollout::start).await,
            path::ROLLOUT_PAUSE => self.run(rollout::pause).await,
            path::ROLLOUT_RESUME => self.run(rollout::resume).await,
            path::ROLLOUT_PROMOTE => self.run(rollout::promote).await,
            path::ROLLOUT_ABORT => self.run(rollout::abort).await,
            path::ROLLOUT_ACCEPT => self.run(rollout::accept).await,
            _ => Ok(None),
        }
    }

    async fn run<R: Requirement, T: DeserializeOwned + Send, O>(
        self,
        operation: impl for<'a> Operation<'a, R, Change<T>, At<Reviewed<O>>>,
    ) -> Result<Option<Review>> {
        let caller = Authorized::new(self.caller.clone())?;
        let mut change: Change<T> = json::parse(self.body.as_bytes())?;
        change.terms = Terms::new(Some(Confirmed::all()), true);
        Ok(Some(Box::pin(operation.run(self.api, &caller, change)).await?.value.review))
    }
}
