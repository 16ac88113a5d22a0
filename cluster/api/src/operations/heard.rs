//! Tells gateways when the leader last heard from a node.

use std::time::Duration;

use kenger_cluster::NodeAges;
use kenger_cluster::state::Schema;
use kenger_types::ErrorCode;
use kenger_types::api::{HeardQuery, NodeHeard};

use super::{At, Authorized, Consistency, Result, read, role};
use crate::api::Api;
use crate::error::HttpError;

pub(crate) async fn list(
    api: &Api,
    caller: &Authorized<role::Read>,
    query: HeardQuery,
) -> Result<At<Vec<NodeHeard>>> {
    if query.ids.len() > HeardQuery::NODES_MAX {
        return Err(HttpError::invalid("ids", format!("must have at most {} nodes", HeardQuery::NODES_MAX)));
    }
    // The same error as from the members that are not upgraded yet.
    if !api.member().supports(Schema::V7).await {
        let message = "this endpoint exists once all members run release 0.7 or later";
        return Err(HttpError::new(ErrorCode::PathNotFound, message));
    }

    // A leader that was cut off must fail here: the heartbeats may go to its successor.
    let state = read(api, Consistency::default()).await?;
    let ages = api.member().node_ages(query.ids).await?;
    Ok(state.map(|state| {
        let describe = |ages: NodeAges| {
            let node = state.node_by_id(ages.id).filter(|node| caller.allows(&node.ns))?;
            let mut heard = NodeHeard::never(node.id);
            heard.heard_ms_ago = ages.heard.map(rounded_up_ms);
            heard.registered_ms_ago = ages.registered.map(rounded_up_ms);
            heard.is_static = node.is_static;
            Some(heard)
        };
        ages.into_iter().filter_map(describe).collect()
    }))
}

/// A heartbeat must never seem newer than it is.
fn rounded_up_ms(age: Duration) -> u64 {
    u64::try_from(age.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX)
}
