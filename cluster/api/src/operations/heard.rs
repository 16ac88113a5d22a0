//! Tells gateways when the leader last heard from a node, and from other services at its address.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kenger_types::api::{HeardQuery, NodeHeard};

use super::{At, Authorized, Consistency, Result, read, role};
use crate::api::Api;
use crate::error::HttpError;

/// Of the nodes that other namespaces have at one address, only this many of the newest count.
const RIVALS_MAX: usize = 16;

pub(crate) async fn list(
    api: &Api,
    caller: &Authorized<role::Read>,
    query: HeardQuery,
) -> Result<At<Vec<NodeHeard>>> {
    if query.ids.len() > HeardQuery::NODES_MAX {
        return Err(HttpError::invalid("ids", format!("must have at most {} nodes", HeardQuery::NODES_MAX)));
    }

    // A leader that was cut off must fail here: the heartbeats may go to its successor.
    let state = read(api, Consistency::default()).await?;
    let nodes = query.ids.iter().filter_map(|id| state.value.node_by_id(*id));
    let nodes: Vec<_> = nodes.filter(|node| caller.allows(&node.ns)).collect();
    let rivals = |node| state.value.rivals(node).rev().take(RIVALS_MAX).map(|rival| rival.id);

    let ids: BTreeSet<_> = nodes.iter().flat_map(|node| rivals(node).chain([node.id])).collect();
    let ages = api.member().node_ages(ids.into_iter().collect()).await?;
    let ages: BTreeMap<_, _> = ages.into_iter().map(|ages| (ages.id, ages)).collect();

    let mut described = Vec::new();
    for node in nodes {
        let Some(own) = ages.get(&node.id) else { continue };
        let mut heard = NodeHeard::never(node.id);
        heard.heard_ms_ago = own.heard.map(rounded_up_ms);
        heard.registered_ms_ago = own.registered.map(rounded_up_ms);
        heard.claimed_ms_ago =
            rivals(node).filter_map(|id| ages.get(&id)?.registered).min().map(rounded_up_ms);
        heard.is_static = node.is_static;
        described.push(heard);
    }
    Ok(state.map(|_| described))
}

/// A heartbeat must never seem newer than it is.
fn rounded_up_ms(age: Duration) -> u64 {
    u64::try_from(age.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX)
}
