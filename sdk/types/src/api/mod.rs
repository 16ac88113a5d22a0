//! Bodies of requests and answers of the HTTP API.
//!
//! Requests with unknown fields are refused: a misspelt `weight` must not register a node with the default
//! weight. To build a request, call its `new` or `default`, and set optional fields with the struct update
//! syntax; code written this way still compiles when a later version adds a field.

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

mod config;
mod heartbeat;
mod namespace;
mod node;
mod resource;
mod rollout;
pub(crate) mod rollout_request;
mod split;
mod sync;
pub mod tls;

pub use config::{ConfigAdd, ConfigDelete, ConfigPage, ConfigUpdate};
pub use heartbeat::{HeartbeatAck, HeartbeatBatch, HeartbeatBatchAck, HeartbeatBatchItem};
pub use namespace::{NamespaceAdd, NamespaceDelete, NamespaceUpdate};
pub use node::{NodeAddress, NodeDelete, NodeDeregister, NodeDrain, NodeRegister, NodeUpdate, NodeWeight};
pub use resource::{ResourceBatch, ResourceBatchResult, ResourceDelete, ResourcePut};
pub use rollout::{
    NamespaceRollouts, RolloutDetails, RolloutNow, RolloutPromote, RolloutSelect, RolloutStart,
};
pub use rollout_request::RolloutRequest;
pub use split::{SplitClear, SplitSet};
pub use sync::{SyncEnvelope, SyncNamespace, SyncNode};

/// Paths of the API.
pub mod path {
    /// `GET`: all [namespaces](crate::Namespace).
    pub const NAMESPACE_LIST: &str = "/api/upstream/namespace/list";
    /// `POST` [`NamespaceAdd`](super::NamespaceAdd).
    pub const NAMESPACE_ADD: &str = "/api/upstream/namespace/add";
    /// `POST` [`NamespaceUpdate`](super::NamespaceUpdate).
    pub const NAMESPACE_UPDATE: &str = "/api/upstream/namespace/update";
    /// `POST` [`NamespaceDelete`](super::NamespaceDelete).
    pub const NAMESPACE_DELETE: &str = "/api/upstream/namespace/delete";
    /// `GET`: [nodes](crate::Node), filtered by `ns`, `status` and `version`.
    pub const NODE_LIST: &str = "/api/upstream/node/list";
    /// `POST` [`NodeRegister`](super::NodeRegister).
    pub const NODE_REGISTER: &str = "/api/upstream/node/register";
    /// `POST` [`NodeDeregister`](super::NodeDeregister).
    pub const NODE_DEREGISTER: &str = "/api/upstream/node/deregister";
    /// `POST` [`NodeWeight`](super::NodeWeight).
    pub const NODE_WEIGHT: &str = "/api/upstream/node/weight";
    /// `POST` [`NodeDrain`](super::NodeDrain), answers with a [`DrainProgress`](crate::gateway::DrainProgress).
    pub const NODE_DRAIN: &str = "/api/upstream/node/drain";
    /// `POST` [`NodeUpdate`](super::NodeUpdate).
    pub const NODE_UPDATE: &str = "/api/upstream/node/update";
    /// `POST` [`NodeDelete`](super::NodeDelete).
    pub const NODE_DELETE: &str = "/api/upstream/node/delete";
    /// `POST` [`SplitSet`](super::SplitSet), answers with the [namespace](crate::Namespace).
    pub const SPLIT_SET: &str = "/api/upstream/split/set";
    /// `POST` [`SplitClear`](super::SplitClear), answers with the [namespace](crate::Namespace).
    pub const SPLIT_CLEAR: &str = "/api/upstream/split/clear";
    /// `GET`: the [rollouts](super::NamespaceRollouts) of all namespaces, or of those in `ns`.
    pub const ROLLOUT_LIST: &str = "/api/upstream/rollout/list";
    /// `POST` [`RolloutRequest`](super::RolloutRequest), returns the [rollout](crate::rollout::Rollout).
    pub const ROLLOUT_START: &str = "/api/upstream/rollout/start";
    /// `POST` [`RolloutSelect`](super::RolloutSelect), answers with the [rollout](crate::rollout::Rollout).
    pub const ROLLOUT_PAUSE: &str = "/api/upstream/rollout/pause";
    /// As [`ROLLOUT_PAUSE`].
    pub const ROLLOUT_RESUME: &str = "/api/upstream/rollout/resume";
    /// `POST` [`RolloutPromote`](super::RolloutPromote), responds with the [rollout](crate::rollout::Rollout).
    pub const ROLLOUT_PROMOTE: &str = "/api/upstream/rollout/promote";
    /// As [`ROLLOUT_PAUSE`].
    pub const ROLLOUT_ABORT: &str = "/api/upstream/rollout/abort";
    /// `POST` [`NodeAddress`](super::NodeAddress) for one node, [`HeartbeatBatch`](super::HeartbeatBatch) for
    /// many.
    pub const HEARTBEAT: &str = "/api/upstream/heartbeat";
    /// `GET`: the nodes that may take traffic, as a [`SyncEnvelope`](super::SyncEnvelope).
    pub const SYNC: &str = "/api/upstream/sync";
    /// `GET`: the [change feed](crate::feed).
    pub const WATCH: &str = "/api/upstream/watch";
    /// `POST` [`GatewayReport`](crate::gateway::GatewayReport).
    pub const GATEWAY_REPORT: &str = "/api/upstream/gateway/report";
    /// `GET`: all [gateways](crate::gateway::Gateway) that the registry knows.
    pub const GATEWAY_LIST: &str = "/api/upstream/gateway/list";
    /// `GET`: waits until all gateways route by a revision, as [`Propagation`](crate::gateway::Propagation).
    pub const GATEWAY_WAIT: &str = "/api/upstream/gateway/wait";
    /// `POST` [`GatewayForget`](crate::gateway::GatewayForget), responds with a
    /// [`ForgetOutcome`](crate::gateway::ForgetOutcome).
    pub const GATEWAY_FORGET: &str = "/api/upstream/gateway/forget";
    /// `GET` [`ClusterStatus`](crate::cluster::ClusterStatus).
    pub const CLUSTER_STATUS: &str = "/api/cluster/status";
    /// `POST` [`ClusterReplaces`](crate::cluster::ClusterReplaces).
    pub const CLUSTER_REPLACES: &str = "/api/cluster/replaces";
    /// `POST` [`TransferLeader`](crate::cluster::TransferLeader).
    pub const TRANSFER_LEADER: &str = "/api/cluster/transfer-leader";
    /// `GET`: the certificates of the cluster's CAs as PEM. Needs no token.
    pub const TLS_CA: &str = "/api/tls/ca";
    /// `GET`: a [`TlsStatus`](super::tls::TlsStatus).
    pub const TLS_STATUS: &str = "/api/tls/status";
    /// `POST` a [`TlsChange`](super::tls::TlsChange): rejects plaintext clients.
    pub const TLS_REQUIRE: &str = "/api/tls/require";
    /// `POST`: accepts plaintext clients.
    pub const TLS_ALLOW_PLAINTEXT: &str = "/api/tls/allow-plaintext";
    /// `POST`: adds a second CA, and returns its pin.
    pub const TLS_ROTATE: &str = "/api/tls/rotate";
    /// `POST` a [`TlsChange`](super::tls::TlsChange): removes the older CA, and returns its pin.
    pub const TLS_RETIRE: &str = "/api/tls/retire";
    /// `POST` [`MemberAdd`](crate::cluster::MemberAdd).
    pub const MEMBER_ADD: &str = "/api/cluster/member/add";
    /// `POST` [`MemberSelect`](crate::cluster::MemberSelect).
    pub const MEMBER_PROMOTE: &str = "/api/cluster/member/promote";
    /// `POST` [`MemberSelect`](crate::cluster::MemberSelect).
    pub const MEMBER_REMOVE: &str = "/api/cluster/member/remove";
    /// `POST` [`MemberReplace`](crate::cluster::MemberReplace).
    pub const MEMBER_REPLACE: &str = "/api/cluster/member/replace";
    /// `GET`: the whole state as a file.
    pub const BACKUP: &str = "/api/cluster/backup";
    /// `GET`: public [resources](crate::resource::Resource), filtered by `kind`, `name` and `ns`.
    pub const RESOURCE_LIST: &str = "/api/resource/list";
    /// `POST` [`ResourceBatch`](super::ResourceBatch).
    pub const RESOURCE_BATCH: &str = "/api/resource/batch";
    /// `GET` [`ConfigPage`](super::ConfigPage): all configuration entries.
    pub const CONFIG_LIST: &str = "/api/config/list";
    /// `GET` [`ConfigPage`](super::ConfigPage): the configuration entries whose key contains the text `key`.
    pub const CONFIG_SEARCH: &str = "/api/config/search";
    /// `POST` [`ConfigAdd`](super::ConfigAdd).
    pub const CONFIG_ADD: &str = "/api/config/add";
    /// `POST` [`ConfigUpdate`](super::ConfigUpdate).
    pub const CONFIG_UPDATE: &str = "/api/config/update";
    /// `POST` [`ConfigDelete`](super::ConfigDelete).
    pub const CONFIG_DELETE: &str = "/api/config/delete";
    /// `GET`: the [change feed](crate::feed) of the configuration.
    pub const CONFIG_WATCH: &str = "/api/config/watch";
    /// `GET`: a list of [`TokenInfo`](crate::token::TokenInfo).
    pub const TOKEN_LIST: &str = "/api/token/list";
    /// `POST` [`TokenCreate`](crate::token::TokenCreate).
    pub const TOKEN_CREATE: &str = "/api/token/create";
    /// `POST` [`TokenRevoke`](crate::token::TokenRevoke).
    pub const TOKEN_REVOKE: &str = "/api/token/revoke";
    /// `GET`: lists entries of the audit log, newest first.
    pub const AUDIT_LIST: &str = "/api/audit/list";
    /// `POST`: restores the values from before a revision.
    pub const AUDIT_UNDO: &str = "/api/audit/undo";
    /// `POST`: sends an email in the original system. Answered with an error.
    pub const EMAIL_SEND: &str = "/api/tools/email/_send";
    /// `GET`: succeeds while the member's process is up.
    pub const HEALTHZ: &str = "/healthz";
    /// `GET`: succeeds while the member has a leader and has caught up with it.
    pub const READYZ: &str = "/readyz";
    /// `GET`, without a token: the member's peer address, for members that join.
    pub const TLS_JOIN: &str = "/api/tls/join";
    /// `GET`: metrics for Prometheus.
    pub const METRICS: &str = "/metrics";
    /// `GET`: the OpenAPI 3.1 description of these endpoints.
    pub const OPENAPI: &str = "/openapi.json";
}

/// Names of the headers that Kenger defines.
pub mod header {
    /// Carries a token from clients that cannot set `Authorization`.
    pub const API_TOKEN: &str = "x-api-token";
    /// The revision of the state that an answer was made from.
    pub const REVISION: &str = "x-kenger-revision";
    /// The id of the cluster that a subscriber has followed so far. A cluster that has replaced it answers
    /// with a snapshot, any other cluster only with a bookmark.
    pub const CLUSTER: &str = "x-kenger-cluster";
    /// The id of a gateway's process and its name, separated by a space. Gateways send it with their requests for
    /// the feed.
    pub const GATEWAY: &str = "x-kenger-gateway";
    /// The kinds of [resources](crate::resource) that a subscriber follows, separated by commas. It is a header
    /// because members of release 0.3 reject unknown parameters.
    pub const RESOURCES: &str = "x-kenger-resources";
    /// The IP address of a remote client whose plaintext request a gateway relays. Members treat the request as
    /// plaintext. The header can only take rights away, so it needs no authentication.
    pub const PLAINTEXT_CLIENT: &str = "x-kenger-plaintext-client";
    /// Milliseconds since the answering member last heard from a leader. Only on stale reads.
    pub const LEADER_LAG_MS: &str = "x-kenger-leader-lag-ms";
}

/// The names of the cookies with the token of the web page begin with this.
pub const PAGE_TOKEN_COOKIE: &str = "kenger_token";

/// The body of a successful answer: `{"code": 0, "message": "ok", "data": …}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline, description = "")]
pub struct Envelope<T> {
    /// Always 0.
    pub code: u16,
    /// Always `ok`.
    pub message: String,
    /// The result; its type depends on the path.
    pub data: T,
}

impl<T> Envelope<T> {
    /// Wraps the result of a successful request.
    pub fn ok(data: T) -> Self {
        Self { code: 0, message: "ok".to_owned(), data }
    }
}

/// Reads the value of a key that is present, so that `null` becomes `Some(None)` and not `None`.
fn given<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Option<Option<T>>, D::Error> {
    Option::deserialize(from).map(Some)
}
