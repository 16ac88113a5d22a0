//! How the result of an operation becomes an HTTP response.

use axum::response::Response;
use kenger_types::api::header;
use kenger_types::review::Review;
use kenger_types::{Envelope, Revision};
use schemars::JsonSchema;
use serde::Serialize;

use super::describe::Description;
use crate::operations::{At, List, Reviewed};
use crate::wire::response;

/// The successful result of an operation.
pub(crate) trait Reply: 'static {
    fn render(self) -> Response;

    fn describe(description: &mut Description<'_>);
}

/// The `data` of an [`Envelope`].
impl<T: Serialize + JsonSchema + 'static> Reply for T {
    fn render(self) -> Response {
        response::ok(self)
    }

    fn describe(description: &mut Description<'_>) {
        description.json_response::<Envelope<T>>();
    }
}

/// An [`Envelope`] with the hazards and remarks of a change beside its `data`.
#[derive(Serialize, JsonSchema)]
#[schemars(inline, description = "")]
struct ReviewedEnvelope<T> {
    #[serde(flatten)]
    envelope: Envelope<T>,
    #[serde(flatten)]
    review: Review,
}

impl<T: Serialize + JsonSchema + 'static> Reply for Reviewed<T> {
    fn render(self) -> Response {
        response::whole(&ReviewedEnvelope { envelope: Envelope::ok(self.data), review: self.review })
    }

    fn describe(description: &mut Description<'_>) {
        description.json_response::<ReviewedEnvelope<T>>();
    }
}

impl<T: Serialize + JsonSchema + Send + 'static> Reply for List<T> {
    fn render(self) -> Response {
        response::ok_list("", self, "")
    }

    fn describe(description: &mut Description<'_>) {
        description.json_response::<Envelope<Vec<T>>>();
    }
}

impl<T: Reply> Reply for At<T> {
    fn render(self) -> Response {
        let response = response::with_revision(self.value.render(), self.revision);
        match self.leader_lag {
            Some(lag) => response::with_leader_lag(response, lag),
            None => response,
        }
    }

    fn describe(description: &mut Description<'_>) {
        T::describe(description);
        description.response_header::<Revision>(header::REVISION, "The revision that the response reflects.");

        if !description.is_post() {
            let purpose = "For a stale read, the milliseconds since the member heard from a leader.";
            description.response_header::<u64>(header::LEADER_LAG_MS, purpose);
        }
    }
}
