//! The part of a [`Member`]'s interface that concerns direct callers.

use futures_util::future::BoxFuture;
use kenger_types::NamespaceName;
use kenger_types::calls::{CallReceipt, CallReport};

use super::Member;
use crate::callers::{CallerKind, Callers};
use crate::error::ReadError;

impl Member {
    /// Notes that a client may call the nodes of a namespace without a gateway.
    pub fn note_caller(&self, ns: &NamespaceName, kind: CallerKind) {
        self.parts().callers.note(ns, kind);
    }

    /// Returns the callers that any member has noted recently, for each of these namespaces.
    pub fn callers<'a>(&'a self, names: &'a [NamespaceName]) -> BoxFuture<'a, Vec<Callers>> {
        Box::pin(self.parts().callers.of(names))
    }

    /// Takes the report of a direct caller.
    ///
    /// # Errors
    /// There is no leader.
    pub fn report_calls(&self, report: CallReport) -> BoxFuture<'_, Result<CallReceipt, ReadError>> {
        Box::pin(self.parts().callers.report(report))
    }
}
