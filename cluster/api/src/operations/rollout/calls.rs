//! `rollout/calls`

use kenger_types::calls::{CallReceipt, CallReport};

use crate::api::Api;
use crate::error::HttpError;
use crate::operations::{Authorized, Result, role};

/// Takes the report of a direct caller. A grant to read the namespace is enough, because callers usually own another one.
pub(crate) async fn calls(
    api: &Api,
    caller: &Authorized<role::Register>,
    report: CallReport,
) -> Result<CallReceipt> {
    caller.check_read(&report.ns)?;
    if report.calls.len() > CallReport::GROUPS_MAX {
        let message =
            format!("must have at most {} groups, not {}", CallReport::GROUPS_MAX, report.calls.len());
        return Err(HttpError::invalid("calls", message));
    }

    let _permit = api.limits.reserve_call_report(caller)?;
    Ok(api.member().report_calls(report).await?)
}
