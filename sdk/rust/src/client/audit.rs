//! Calls about the audit log.

use http::HeaderValue;
use kenger_types::api::path;
use kenger_types::audit::{AuditPage, REASON_HEADER, Reason, Since, Undo, Undone};
use kenger_types::{ConfigKey, NamespaceName, Revision};

use super::call::{Call, Repeat};
use super::{Answer, Client, Consistency};
use crate::Error;
use crate::transport::RequestBuilder;

/// The parameters of [`Client::history`]. By default it returns the newest 100 entries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HistoryQuery {
    /// Only changes in the namespace that has this name now, or had it at the time, and of its routes.
    pub ns: Option<NamespaceName>,
    /// Only changes of this configuration entry.
    pub key: Option<ConfigKey>,
    /// Only entries from this time on.
    pub since: Option<Since>,
    /// Only the entry of this revision.
    pub revision: Option<Revision>,
    /// [`AuditPage::next`] of the previous page.
    pub before: Option<u64>,
    /// Maximum number of entries, up to [`PAGE_MAX_ENTRIES`](kenger_types::audit::PAGE_MAX_ENTRIES).
    pub limit: Option<usize>,
    /// Returns secrets instead of placeholders.
    pub show_secrets: bool,
    /// The consistency of the response.
    pub consistency: Consistency,
}

impl Client {
    /// Returns a client whose changes have this reason in the audit log. It shares the connections of this one.
    ///
    /// Its registrations, deregistrations and drains count as an operator's, and are recorded, too.
    #[must_use]
    pub fn with_reason(&self, reason: &Reason) -> Self {
        // The header is printable ASCII, so the conversion cannot fail.
        Self { reason: HeaderValue::try_from(reason.to_header()).ok(), ..self.clone() }
    }

    pub(super) fn add_reason(&self, request: RequestBuilder) -> RequestBuilder {
        match &self.reason {
            Some(reason) => request.header(REASON_HEADER, reason),
            None => request,
        }
    }

    /// Returns a page of the changes that the token may see, newest first.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn history(&self, query: &HistoryQuery) -> Result<Answer<AuditPage>, Error> {
        let call = Call::get(path::AUDIT_LIST)
            .query("ns", query.ns.as_ref())
            .query("key", query.key.as_ref())
            .query("since", query.since)
            .query("revision", query.revision)
            .query("before", query.before)
            .query("limit", query.limit)
            .query("show_secrets", query.show_secrets.then_some(true))
            .consistency(query.consistency);
        self.call(&call).await
    }

    /// Restores the values from before a revision. Never sent twice.
    ///
    /// # Errors
    /// See [`Error`]. Its code is [`Conflict`](kenger_types::ErrorCode::Conflict) if the change cannot be undone, or if
    /// that would overwrite a later change.
    pub async fn undo(&self, revision: Revision) -> Result<Undone, Error> {
        self.undo_with(&Undo::new(revision)).await
    }

    /// As [`Client::undo`], with all options of the request.
    ///
    /// # Errors
    /// As [`Client::undo`].
    pub async fn undo_with(&self, request: &Undo) -> Result<Undone, Error> {
        Ok(self.call(&Call::post(path::AUDIT_UNDO, request, Repeat::Never)?).await?.data)
    }
}
