//! Renews the leases of nodes.

use kenger_cluster::HeartbeatOutcome;
use kenger_types::ErrorCode;
use kenger_types::api::{HeartbeatAck, HeartbeatBatchAck, HeartbeatBatchItem, NodeAddress};
use kenger_types::limits::HEARTBEAT_BATCH_MAX_NODES;

use super::{Authorized, Result, role};
use crate::api::Api;
use crate::error::HttpError;

pub(crate) async fn one(
    api: &Api,
    caller: &Authorized<role::Register>,
    node: NodeAddress,
) -> Result<HeartbeatAck> {
    match batch(api, caller, vec![node.clone()]).await?.nodes.as_slice() {
        [HeartbeatBatchItem::Ok(ack)] => Ok(*ack),
        [HeartbeatBatchItem::NodeNotFound] => Err(not_found(&node)),
        other => Err(HttpError::unexpected(&other)),
    }
}

pub(crate) async fn batch(
    api: &Api,
    caller: &Authorized<role::Register>,
    nodes: Vec<NodeAddress>,
) -> Result<HeartbeatBatchAck> {
    check_size(nodes.len())?;
    nodes.iter().try_for_each(|node| caller.check(&node.ns))?;

    let _reservation = api.limits.reserve_heartbeat_nodes(caller, nodes.len())?;
    let outcomes = api.member().heartbeat(nodes).await?;
    Ok(HeartbeatBatchAck::new(outcomes.into_iter().map(item).collect()))
}

fn check_size(nodes: usize) -> Result<()> {
    if nodes <= HEARTBEAT_BATCH_MAX_NODES {
        return Ok(());
    }
    Err(HttpError::invalid("nodes", format!("has {nodes} nodes, at most {HEARTBEAT_BATCH_MAX_NODES}")))
}

fn item(outcome: HeartbeatOutcome) -> HeartbeatBatchItem {
    match outcome {
        HeartbeatOutcome::Alive { status, ttl_seconds } => {
            HeartbeatBatchItem::Ok(HeartbeatAck::new(status, ttl_seconds))
        }
        HeartbeatOutcome::NotFound => HeartbeatBatchItem::NodeNotFound,
    }
}

fn not_found(NodeAddress { ns, host, port }: &NodeAddress) -> HttpError {
    let message = format!("there is no node {} in {ns:?}; register it again", host.authority(*port));
    HttpError::new(ErrorCode::NodeNotFound, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_bounded() {
        assert!(check_size(HEARTBEAT_BATCH_MAX_NODES).is_ok());
        let error = check_size(HEARTBEAT_BATCH_MAX_NODES + 1).unwrap_err();
        assert_eq!(error.error().field.as_deref(), Some("nodes"));
    }
}
