//! Requests that change the split of a namespace.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::given;
use crate::split::{RequestKey, SplitRule};
use crate::{NamespaceName, Revision, Shares};

pub(crate) mod paths {
    /// `POST` [`SplitSet`](super::SplitSet), answers with the [namespace](crate::Namespace).
    pub const SPLIT_SET: &str = "/api/upstream/split/set";
    /// `POST` [`SplitClear`](super::SplitClear), answers with the [namespace](crate::Namespace).
    pub const SPLIT_CLEAR: &str = "/api/upstream/split/clear";
}

/// Body of `split/set`: divides the traffic of a namespace among versions. Fields other than the shares stay unchanged
/// if they are absent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SplitSet {
    /// The name of the namespace.
    #[serde(alias = "namespace")]
    pub ns: NamespaceName,
    /// The shares of the versions. Replaces all earlier ones.
    pub shares: Shares,
    /// Requests with the same value get the same version. `Some(None)` (`null`) divides requests at random.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub sticky: Option<Option<RequestKey>>,
    /// Rules by which some requests get another version, at most 16. Replaces all earlier ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = crate::limits::SPLIT_MAX_RULES))]
    pub rules: Option<Vec<SplitRule>>,
    /// If set, the request is refused unless the namespace's `mod_revision` equals it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_revision: Option<Revision>,
}

impl SplitSet {
    /// Changes only the shares.
    pub const fn new(ns: NamespaceName, shares: Shares) -> Self {
        Self { ns, shares, sticky: None, rules: None, if_revision: None }
    }
}

/// Body of `split/clear`: all nodes of the namespace get requests by their weights again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SplitClear {
    /// The name of the namespace.
    #[serde(alias = "namespace")]
    pub ns: NamespaceName,
    /// If set, the request is refused unless the namespace's `mod_revision` equals it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_revision: Option<Revision>,
}

impl SplitClear {
    /// Removes the split whatever the namespace's revision is.
    pub const fn new(ns: NamespaceName) -> Self {
        Self { ns, if_revision: None }
    }
}
