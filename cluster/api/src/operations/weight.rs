//! Sets an operator's weight. The weight that the service has declared ends the override instead: an operator who lowers a weight
//! and "restores" it to 100 does not mean to pin the next service on that port to 100.

use std::sync::Arc;

use kenger_cluster::state::{Command, NodeRecord, Rejection, State};
use kenger_cluster::{Committed, ProposeError};
use kenger_types::{Revision, Weight};

use super::{Result, propose};
use crate::access::Caller;
use crate::api::Api;

/// After this many concurrent changes of the node, the weight is set as an override.
const ATTEMPTS_MAX: usize = 8;

/// Proposes the `command` for a weight and a condition. `find` returns the node that it changes.
pub(super) async fn propose_weight(
    api: &Api,
    caller: &Caller,
    (weight, if_revision): (Option<Weight>, Option<Revision>),
    find: impl Fn(&State) -> Option<&Arc<NodeRecord>>,
    command: impl Fn(Option<Weight>, Option<Revision>) -> Command,
) -> Result<Committed> {
    // An operator's 0 must hold even if the service declares 0 now and more later.
    if let Some(weight) = weight.filter(|weight| *weight > Weight::ZERO) {
        for _ in 0..ATTEMPTS_MAX {
            api.prepare_read(false).await?;
            let declaring =
                find(&api.member().state()).filter(|node| node.registered_weight == weight).cloned();
            let Some(node) = declaring else { break };

            // The service may declare another weight meanwhile, which the operator has not asked for.
            match propose(api, caller, command(None, if_revision.or(Some(node.mod_revision)))).await {
                Err(ProposeError::Rejected(Rejection::RevisionMismatch { .. })) if if_revision.is_none() => {}
                result => return Ok(result?),
            }
        }
    }
    Ok(propose(api, caller, command(weight, if_revision)).await?)
}
