//! The callers that may use an endpoint or an operation.

use super::caller::Caller;
use crate::error::HttpError;
use crate::token::Role;

/// The part of authorization that does not depend on the request's content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Open,
    /// Tokens whose role includes this one.
    Role(Role),
    /// Tokens with the role `admin` for all namespaces.
    ClusterAdmin,
    /// Tokens that are valid for the configuration.
    Config,
    /// Tokens with the role `read`; open if `metrics_without_token` is set.
    Metrics,
}

impl Access {
    /// Fails unless the rule admits an authenticated caller.
    pub(crate) fn check(self, caller: &Caller) -> Result<(), HttpError> {
        match self {
            Self::Open | Self::Metrics => Ok(()),
            Self::Role(role) => caller.check_role(role),
            Self::ClusterAdmin => caller.check_role(Role::Admin).and_then(|()| caller.check_unscoped()),
            Self::Config => caller.check_config(),
        }
    }
}
