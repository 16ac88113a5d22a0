//! `/api/tools/email/_send`: the original system sent emails for its clients.

use kenger_types::ErrorCode;

use crate::api::Api;
use crate::endpoint::Ignored;
use crate::error::HttpError;
use crate::operations::{Authorized, Result, role};

/// Refuses every request. `kengerkit` shows the message in a `ServerError`.
pub(crate) async fn send(_: &Api, _: &Authorized<role::Read>, _: Ignored) -> Result<()> {
    let message = "Kenger sends no emails; use a mail server or a mail service instead of `client.email`";
    Err(HttpError::new(ErrorCode::NotImplemented, message))
}
