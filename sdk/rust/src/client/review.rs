//! Changes with their [reviews](kenger_types::review): hazards to confirm, remarks, and dry runs.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use kenger_types::review::{Review, Terms};
use serde_json::{Map, Value, json};

use super::Client;

/// The terms of one change, and the review that its response has brought.
#[derive(Debug)]
pub(super) struct Negotiation {
    terms: Map<String, Value>,
    review: OnceLock<Review>,
}

impl Negotiation {
    /// Returns the body of a request with the terms.
    pub(super) fn add_terms(&self, body: &[u8]) -> Bytes {
        // Each body is a JSON object.
        let mut fields: Map<String, Value> = serde_json::from_slice(body).unwrap_or_default();
        fields.extend(self.terms.clone());
        Value::Object(fields).to_string().into()
    }

    pub(super) fn record(&self, response: &[u8]) {
        if let Ok(review) = serde_json::from_slice(response) {
            let _ = self.review.set(review);
        }
    }
}

impl Client {
    /// Makes one change of routes, policies, splits, nodes, rollouts or namespaces, or an undo, on these terms. Returns its
    /// result with the member's hazards and remarks.
    ///
    /// ```no_run
    /// # use kenger_sdk::types::api::SplitClear;
    /// # use kenger_sdk::types::review::{Confirmed, Terms};
    /// # async fn example(client: kenger_sdk::Client, request: SplitClear) -> Result<(), kenger_sdk::Error> {
    /// let dry_run = Terms::new(Some(Confirmed::all()), true);
    /// let (_, review) = client.reviewed(&dry_run, async |client| client.clear_split(&request).await).await?;
    /// println!("{:?}", review.remarks);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// That of `change`. [`Error::hazards`](crate::Error::hazards) has the hazards that the terms do not confirm. An endpoint or a member without
    /// reviews rejects the terms as unknown fields.
    pub async fn reviewed<T, E>(
        &self,
        terms: &Terms,
        change: impl AsyncFnOnce(&Self) -> Result<T, E>,
    ) -> Result<(T, Review), E> {
        let terms = json!(terms).as_object().cloned().unwrap_or_default();
        let negotiation = Arc::new(Negotiation { terms, review: OnceLock::new() });

        let result = change(&Self { negotiation: Some(Arc::clone(&negotiation)), ..self.clone() }).await?;
        Ok((result, negotiation.review.get().cloned().unwrap_or_default()))
    }
}
