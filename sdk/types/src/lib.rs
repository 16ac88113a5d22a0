//! Wire types of the Kenger service registry: the JSON that clients, registry members and gateways exchange.
//!
//! Values are validated when they are parsed, and their types cannot hold invalid ones. Code that receives a
//! [`Host`], a [`Port`] or a [`Weight`] does not check it again.
//!
//! ```
//! use kenger_types::api::NodeRegister;
//! use kenger_types::{Port, Weight};
//!
//! # fn main() -> Result<(), kenger_types::Invalid> {
//! let node = NodeRegister {
//!     weight: Weight::try_from(10)?,
//!     ..NodeRegister::new("payments".parse()?, "192.0.2.17".parse()?, 8080.try_into()?)
//! };
//! assert_eq!(node.host.authority(node.port), "192.0.2.17:8080");
//!
//! let error = "70000".parse::<Port>().unwrap_err();
//! assert_eq!(error.to_string(), "a port is an integer from 1 to 65535, not 70000");
//! # Ok(())
//! # }
//! ```
//!
//! [`api`] has the bodies of requests and answers, [`feed`] the events of the change feed, and [`limits`] all
//! bounds.

#![warn(missing_docs)]

pub mod address;
pub mod api;
pub mod audit;
pub mod calls;
pub mod certificate;
pub mod cluster;
pub mod config;
#[doc(hidden)]
pub mod consul_kv;
pub mod error;
pub mod exposition;
pub mod extended;
pub mod feed;
pub mod feed_digest;
pub mod gateway;
pub mod id;
pub mod inventory;
pub mod latency;
pub mod limits;
pub mod log;
pub mod metadata;
pub mod name;
pub mod number;
pub mod outcome;
pub mod parse;
pub mod policy;
pub mod problem;
pub mod reason;
pub mod resource;
pub mod review;
pub mod rollout;
pub mod rollout_account;
pub mod rollout_options;
pub mod rollout_plan;
pub mod route;
mod schema;
pub mod secret;
pub mod silence;
pub mod size;
pub mod split;
pub mod standing;
pub mod step_report;
pub mod text;
pub mod time;
pub mod token;
pub mod traffic;
pub mod trust;
mod unique_keys;
pub mod version_check;
pub mod view;
pub mod webhook;

use derive_more::{Display, Into};

pub use address::{ForbiddenAddress, Network, check_node_address};
pub use api::{Envelope, SyncEnvelope};
pub use error::{ApiError, ErrorCode};
pub use extended::Extended;
pub use feed_digest::FeedDigest;
pub use id::{ClusterId, ConfigId, Incarnation, MemberId, NamespaceId, NodeId, ProcessId, Revision};
pub use metadata::Metadata;
pub use name::{
    ConfigKey, Description, FieldName, GatewayName, HealthPath, Host, NamespaceName, RuleValue,
    ServiceVersion, Zone,
};
pub use number::{Port, TtlSeconds, Weight};
pub use reason::Reason;
pub use size::ByteSize;
pub use split::{Share, Shares, Split};
pub use time::{Timestamp, Wait};
pub use view::{Namespace, Node, NodeStatus};

/// A value was refused. The message gives the value and the rule that it breaks.
///
/// It does not name the field: callers add the JSON path, flag or query parameter that the value came from.
#[derive(Debug, Clone, PartialEq, Eq, Display, Into)]
pub struct Invalid(pub String);

impl std::error::Error for Invalid {}
