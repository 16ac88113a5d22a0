//! Bodies of requests and answers of the HTTP API.
//!
//! Requests with unknown fields are refused: a misspelt `weight` must not register a node with the default
//! weight. To build a request, call its `new` or `default`, and set optional fields with the struct update
//! syntax; code written this way still compiles when a later version adds a field.

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use crate::limits::{BATCH_BODY_MAX_BYTES, BODY_MAX_BYTES, CALL_REPORT_MAX_BYTES};

mod config;
mod config_batch;
mod file;
mod heard;
mod heartbeat;
mod namespace;
mod node;
mod resource;
mod rollout;
pub(crate) mod rollout_request;
mod split;
mod sync;
pub mod tls;

pub use config::*;
pub use config_batch::*;
pub use file::*;
pub use heard::*;
pub use heartbeat::*;
pub use namespace::*;
pub use node::*;
pub use resource::*;
pub use rollout::*;
pub use rollout_request::RolloutRequest;
pub use split::*;
pub use sync::*;

/// Returns the size limit of a request's body at this path.
pub fn body_max_bytes(path: &str) -> usize {
    match path {
        path::RESOURCE_BATCH | path::CONFIG_BATCH => BATCH_BODY_MAX_BYTES,
        path::FILE_DIGEST | path::FILE_CHECK | path::FILE_RECORD => BATCH_BODY_MAX_BYTES,
        path::ROLLOUT_CALLS => CALL_REPORT_MAX_BYTES,
        _ => BODY_MAX_BYTES,
    }
}

/// Paths of the API. Each is defined beside the types of its request and response.
pub mod path {
    pub use crate::api::config::paths::*;
    pub use crate::api::file::paths::*;
    pub use crate::api::heartbeat::paths::*;
    pub use crate::api::namespace::paths::*;
    pub use crate::api::node::paths::*;
    pub use crate::api::resource::paths::*;
    pub use crate::api::rollout::paths::*;
    pub use crate::api::split::paths::*;
    pub use crate::api::sync::paths::*;
    pub use crate::api::tls::paths::*;
    pub use crate::audit::paths::*;
    pub use crate::calls::paths::*;
    pub use crate::certificate::paths::*;
    pub use crate::cluster::paths::*;
    pub use crate::feed::paths::*;
    pub use crate::gateway::paths::*;
    pub use crate::inventory::paths::*;
    pub use crate::problem::paths::*;
    pub use crate::token::paths::*;
    pub use crate::webhook::paths::*;

    /// `POST`: sends an email in the original system. Answered with an error.
    pub const EMAIL_SEND: &str = "/api/tools/email/_send";
    /// `GET`: succeeds while the member's process is up.
    pub const HEALTHZ: &str = "/healthz";
    /// `GET`: succeeds while the member has a leader and has caught up with it.
    pub const READYZ: &str = "/readyz";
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
    /// The kinds of [resources](crate::resource) that a subscriber follows, separated by commas.
    pub const RESOURCES: &str = "x-kenger-resources";
    /// What a program [has done](crate::calls::ViewUse) with the feed of one namespace.
    pub const VIEW: &str = "x-kenger-view";
    /// The start of the keys that a watch of the configuration needs, percent-encoded. A member may still send other keys.
    pub const PREFIX: &str = "x-kenger-prefix";
    /// The milliseconds after which a subscriber wants a comment on an idle stream. The response has the interval in
    /// effect.
    pub const KEEPALIVE_MS: &str = "x-kenger-keepalive-ms";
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
