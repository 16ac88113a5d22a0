//! `/api/tls/ca`

use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use kenger_types::ErrorCode;

use crate::api::Api;
use crate::endpoint::{Description, Ignored, Reply};
use crate::error::HttpError;
use crate::operations::{Authorized, Result, role};

const PEM: &str = "application/x-pem-file";

/// Returns the certificates of the CAs, newest first. A pinned client needs them before it can send its token.
pub(crate) async fn download(api: &Api, _: &Authorized<role::Anyone>, _: Ignored) -> Result<Certificates> {
    let pem: String = api.member().api_authorities().borrow().iter().rev().map(|ca| ca.pem()).collect();
    if pem.is_empty() {
        let message = "this member has no CA: it is starting, or it cannot unseal the CA (see its log)";
        return Err(HttpError::new(ErrorCode::NotReady, message));
    }
    Ok(Certificates(pem))
}

pub(crate) struct Certificates(String);

impl Reply for Certificates {
    fn render(self) -> Response {
        ([(CONTENT_TYPE, PEM)], self.0).into_response()
    }

    fn describe(description: &mut Description<'_>) {
        description.opaque_response(PEM, "Trust a certificate only if its SHA-256 is your pin.");
    }
}
