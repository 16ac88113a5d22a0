//! A cluster is one data center. Until the operator has named it, it has the name that each client asks for.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use kenger_api::adapter::{Principal, Result};
use kenger_types::{ApiError, ErrorCode, reason};

const DEFAULT_NAME: &str = "dc1";
const NAME_MAX_CHARS: usize = 64;
const PROBLEM_LASTS: Duration = Duration::from_hours(1);

pub(super) struct Datacenter {
    name: Option<String>,
    last_written: Mutex<Option<String>>,
}

impl Datacenter {
    pub(super) fn new(name: Option<String>) -> Self {
        Self { name, last_written: Mutex::default() }
    }

    /// Returns the name for the response. As in Consul, some endpoints ignore `dc`.
    pub(super) fn resolve<'a>(&'a self, path: &str, asked: Option<&'a str>) -> Result<&'a str> {
        let is_local = path.starts_with("agent/") || path == "catalog/datacenters";
        match (self.name.as_deref(), asked) {
            (Some(own), Some(asked)) if !asked.eq_ignore_ascii_case(own) && !is_local => {
                let message = format!("No path to datacenter {asked:?}: `dc` must be {own:?}");
                Err(ApiError { code: 500, ..ApiError::new(ErrorCode::InvalidArgument, message) })
            }
            (own, asked) => Ok(own.or(asked).unwrap_or(DEFAULT_NAME)),
        }
    }

    /// Writers that use several names overwrite each other's keys.
    pub(super) fn note_write(&self, principal: &Principal, asked: &str) {
        let name: String = asked.to_ascii_lowercase().escape_debug().take(NAME_MAX_CHARS).collect();
        let last = self.last_written.lock().unwrap_or_else(PoisonError::into_inner).replace(name.clone());
        if let Some(last) = last.filter(|last| *last != name) {
            principal.raise_problem(
                reason::datacenters_mixed(last, name),
                reason::name_datacenter(),
                PROBLEM_LASTS,
            );
        }
    }
}
