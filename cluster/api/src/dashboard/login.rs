//! Starts and ends dashboard sessions.

use axum::Extension;
use axum::extract::State;
use axum::http::header::SET_COOKIE;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::Response;

use super::cookie;
use crate::access::{Caller, Client};
use crate::api::Api;
use crate::error::HttpError;
use crate::wire::response;

/// Exchanges the token of the request for a session.
pub(crate) async fn login(
    State(api): State<Api>,
    Extension(client): Extension<Client>,
    caller: Caller,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    // A session that could renew itself would never expire.
    if caller.session().is_some() {
        return Err(HttpError::missing_token());
    }
    let Some(token) = caller.token_hash() else { return Ok(with_cookie(None)) };

    let session = api.authenticator.sessions().log_in(caller.name(), &token).await;
    let is_secure = cookie::is_secure(&headers, client.security.is_tls);
    Ok(with_cookie(cookie::set_session(Some(&session), api.member().cluster_id(), is_secure)))
}

/// Ends the browser's session, unless another site asks for it.
pub(crate) async fn logout(
    State(api): State<Api>,
    Extension(client): Extension<Client>,
    headers: HeaderMap,
) -> Response {
    if !headers.contains_key(cookie::PAGE) {
        return with_cookie(None);
    }

    let cluster = api.member().cluster_id();
    for session in cookie::sessions(&headers, cluster) {
        api.authenticator.log_out(&session).await;
    }
    with_cookie(cookie::set_session(None, cluster, cookie::is_secure(&headers, client.security.is_tls)))
}

fn with_cookie(cookie: Option<HeaderValue>) -> Response {
    let mut response = response::ok(());
    response.headers_mut().extend(cookie.map(|cookie| (SET_COOKIE, cookie)));
    response
}
