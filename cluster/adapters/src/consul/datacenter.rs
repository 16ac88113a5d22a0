//! A cluster is one data center. Until the operator has named it, keys are written to `dc1`, and other requests may use any name.

use kenger_api::adapter::Result;
use kenger_types::{ApiError, ErrorCode};

const DEFAULT_NAME: &str = "dc1";

pub(super) struct Datacenter {
    name: Option<String>,
}

impl Datacenter {
    pub(super) fn new(name: Option<String>) -> Self {
        Self { name }
    }

    /// Returns the name for the response. As in Consul, some endpoints ignore `dc`.
    pub(super) fn resolve<'a>(&'a self, path: &str, asked: Option<&'a str>) -> Result<&'a str> {
        let is_local = path.starts_with("agent/") || path == "catalog/datacenters";
        match (self.name.as_deref(), asked) {
            (Some(own), Some(asked)) if !asked.eq_ignore_ascii_case(own) && !is_local => {
                Err(no_path(asked, own))
            }
            (own, asked) => Ok(own.or(asked).unwrap_or(DEFAULT_NAME)),
        }
    }

    /// Writers that use several names would overwrite each other's keys.
    pub(super) fn check_write(&self, asked: Option<&str>) -> Result<()> {
        let own = self.name.as_deref().unwrap_or(DEFAULT_NAME);
        match asked {
            Some(asked) if !asked.eq_ignore_ascii_case(own) => Err(no_path(asked, own)),
            _ => Ok(()),
        }
    }
}

/// Has Consul's status and first words, which clients recognize.
fn no_path(asked: &str, own: &str) -> ApiError {
    let message = format!(
        "No path to datacenter {asked:?}: this one is {own:?}; the members' setting `consul_datacenter` names it"
    );
    let mut error = ApiError::new(ErrorCode::InvalidArgument, message);
    error.code = 500;
    error
}
