//! Sets an operator's weight, and ends it where it cannot be meant for the next service on that port.
//!
//! An operator who lowers a weight and "restores" it to 100 does not mean to pin the next service to 100, so the declared weight
//! ends the override. Nor does one who raises a canary from 10 to 100, so the next version ends that override. Without
//! versions, only a deregistration tells the next canary from a restart.

use std::sync::Arc;

use kenger_cluster::ProposeError;
use kenger_cluster::state::{Command, NodeRecord, Output, State};
use kenger_types::api::NodeAddress;
use kenger_types::review::Terms;
use kenger_types::{ErrorCode, Metadata, Reason, Revision, Weight, parse, reason};

use super::review::{Made, make};
use super::{Result, propose};
use crate::access::Caller;
use crate::api::Api;

/// After this many concurrent changes of the node, a weight is set as an override, and an override stays.
const ATTEMPTS_MAX: usize = 8;

/// A canary is raised up to the default weight. More than that describes the machine, whatever version it runs.
const CANARY_WEIGHT_MAX: u16 = 100;

/// Makes the `command` for a weight and a condition. `find` returns the node that it changes.
pub(super) async fn make_weight(
    api: &Api,
    caller: &Caller,
    terms: &Terms,
    (weight, if_revision): (Option<Weight>, Option<Revision>),
    find: impl Fn(&State) -> Option<&Arc<NodeRecord>>,
    command: impl Fn(Option<Weight>, Option<Revision>) -> Command,
) -> Result<Made> {
    // An operator's 0 must hold even if the service declares 0 now and more later.
    if let Some(weight) = weight.filter(|weight| *weight > Weight::ZERO) {
        for _ in 0..ATTEMPTS_MAX {
            api.prepare_read(false).await?;
            let declaring =
                find(&api.member().state()).filter(|node| node.registered_weight == weight).cloned();
            let Some(node) = declaring else { break };

            // The service may declare another weight meanwhile, which the operator has not asked for.
            match make(api, caller, command(None, if_revision.or(Some(node.mod_revision))), terms).await {
                Err(error) if error.error().error == ErrorCode::RevisionMismatch && if_revision.is_none() => {
                }
                result => return result,
            }
        }
    }

    let mut made = make(api, caller, command(weight, if_revision), terms).await?;
    if let (Some(weight), Output::Node(node)) = (weight, &made.output) {
        made.review.remarks.extend(describe_end(node, weight));
    }
    Ok(made)
}

/// Says when an operator's weight ends, unless it outlasts all restarts and versions.
fn describe_end(node: &NodeRecord, weight: Weight) -> Option<Reason> {
    let is_raised = weight > node.registered_weight;
    match (version_of(&node.metadata), weight.get()) {
        _ if node.is_static => None,
        (_, 0) => Some(reason::zero_weight_ends()),
        (_, weight) if weight > CANARY_WEIGHT_MAX => None,
        (Some(_), weight) if is_raised => Some(reason::weight_ends_with_version(weight)),
        (Some(_), weight) => Some(reason::weight_ends_with_lower_version(weight)),
        (None, weight) => is_raised.then(|| reason::weight_ends_with_node(weight)),
    }
}

/// Ends the raised weight of an earlier canary, before a node with this metadata and weight registers at its address. Returns the
/// condition for the registration, because ending the override changes the node's revision.
///
/// In this order, the new version never has the old weight, and a registration that fails in between can be retried.
pub(super) async fn end_canary_weight(
    api: &Api,
    caller: &Caller,
    key: &NodeAddress,
    metadata: &Metadata,
    weight: Weight,
    if_revision: Option<Revision>,
) -> Result<Option<Revision>> {
    let version = version_of(metadata);
    let predecessor =
        |state: &State| node_at(state, key).filter(|node| may_be_canary(node, version)).cloned();
    // Most registrations replace no canary, and need no round trip to the leader.
    if api.member().is_ready() && predecessor(&api.member().state()).is_none() {
        return Ok(if_revision);
    }

    for _ in 0..ATTEMPTS_MAX {
        api.prepare_read(false).await?;
        let state = api.member().state();
        let Some(node) = predecessor(&state).filter(|node| has_canary_weight(&state, node, weight)) else {
            break;
        };

        // A registration that `apply` will reject must change nothing.
        let is_listed = state.node_by_id(node.id).is_some();
        let revision = if is_listed { node.mod_revision } else { Revision(0) };
        let is_forbidden = is_listed && node.is_static && !caller.is_admin();
        if is_forbidden || if_revision.is_some_and(|expected| expected != revision) {
            break;
        }

        let command =
            Command::SetWeight { key: key.clone(), weight: None, if_revision: Some(node.mod_revision) };
        match propose(api, caller, command).await {
            Ok(ended) if is_listed => return Ok(if_revision.map(|_| ended.revision)),
            Ok(_) => break,
            // The node has changed, or has been removed.
            Err(ProposeError::Rejected(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(if_revision)
}

fn version_of(metadata: &Metadata) -> Option<&str> {
    metadata.version().map(parse::trim).filter(|version| !version.is_empty())
}

/// Leaves out the node's override and its deregistration, which this member may not have applied yet.
fn may_be_canary(node: &NodeRecord, successor: Option<&str>) -> bool {
    match version_of(&node.metadata) {
        Some(version) => successor.is_some_and(|successor| successor != version),
        None => node.registered_weight.get() < CANARY_WEIGHT_MAX,
    }
}

fn has_canary_weight(state: &State, node: &NodeRecord, successor: Weight) -> bool {
    let is_raised_from = |declared| {
        node.weight_override.is_some_and(|weight| weight > declared && weight.get() <= CANARY_WEIGHT_MAX)
    };
    if version_of(&node.metadata).is_some() {
        // An override that has lowered the node's weight would still raise that of a successor which declares even less.
        return is_raised_from(node.registered_weight.min(successor));
    }

    let has_deregistered =
        state.node_by_id(node.id).is_none() && state.expired_node(&node.ns, &node.host, node.port).is_none();
    has_deregistered && is_raised_from(node.registered_weight)
}

/// Also finds the record of a node that has left.
pub(super) fn node_at<'a>(state: &'a State, address: &NodeAddress) -> Option<&'a Arc<NodeRecord>> {
    let NodeAddress { ns, host, port } = address;
    state.node(ns, host, *port).or_else(|| state.departed_node(ns, host, *port))
}
