//! Parameters that several reads share.

use std::collections::BTreeSet;

use derive_more::Into;
use kenger_types::limits::FILTER_MAX_NAMESPACES;
use kenger_types::{Invalid, NamespaceName, parse};
use schemars::JsonSchema;
use serde::Deserialize;

/// How current a read must be.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Consistency {
    /// Reflects every write that was acknowledged before the read began.
    #[default]
    Linearizable,
    /// Reads this member's own state, also without a quorum.
    Stale,
}

impl Consistency {
    pub(crate) fn is_stale(self) -> bool {
        self == Self::Stale
    }
}

/// The parameters of a read without filters.
#[derive(Deserialize, JsonSchema)]
pub(crate) struct ReadQuery {
    #[serde(default)]
    pub(crate) consistency: Consistency,
}

/// Names of namespaces, separated by commas. Default: all that the token may read.
#[derive(Debug, Clone, Deserialize, JsonSchema, Into)]
#[serde(try_from = "String")]
pub(crate) struct Namespaces(pub(crate) BTreeSet<NamespaceName>);

impl TryFrom<String> for Namespaces {
    type Error = Invalid;

    fn try_from(text: String) -> Result<Self, Invalid> {
        let names = BTreeSet::from_iter(parse::list(&text)?);
        if names.len() > FILTER_MAX_NAMESPACES {
            let count = names.len();
            return Err(Invalid(format!(
                "{count} namespaces are more than the limit of {FILTER_MAX_NAMESPACES}"
            )));
        }
        Ok(Self(names))
    }
}
