//! The metadata by which a node names its container.

/// The id of the agent that has registered the node.
pub(super) const AGENT: &str = "agent";
pub(super) const CONTAINER_NAME: &str = "container";
pub(super) const CONTAINER_ID: &str = kenger_types::metadata::CONTAINER_ID_KEY;
/// Tells two runs of one container apart.
pub(super) const STARTED_AT: &str = "container-started";
