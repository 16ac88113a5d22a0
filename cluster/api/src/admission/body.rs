//! Receives a request's body, within limits of size, memory and time.

use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use http_body_util::BodyExt;
use kenger_types::ErrorCode;

use crate::access::Reservation;
use crate::error::HttpError;

const BODY_READ_MAX: Duration = Duration::from_secs(10);
/// A larger body is not parsed on the main runtime.
pub(crate) const SMALL_BODY_MAX_BYTES: usize = 64 << 10;

/// Waits for the whole body before the request gets a place among those in progress, so that slow clients
/// occupy none. `memory` grows with the body. With `needs_type`, a body without a `Content-Type` is refused.
pub(super) async fn receive(
    headers: &HeaderMap,
    body: Body,
    max_bytes: usize,
    memory: &mut Reservation,
    needs_type: bool,
) -> Result<Bytes, HttpError> {
    check_content_type(headers, needs_type)?;
    Ok(read_in_time(body, max_bytes, memory).await?.into())
}

pub(crate) async fn read_in_time(
    body: Body,
    max_bytes: usize,
    memory: &mut Reservation,
) -> Result<Vec<u8>, HttpError> {
    tokio::time::timeout(BODY_READ_MAX, read(body, max_bytes, memory)).await.unwrap_or_else(|_| {
        let message = format!("the body did not arrive within {} s", BODY_READ_MAX.as_secs());
        Err(HttpError::invalid("", message).closing())
    })
}

/// A browser lets any web page send text, or a body without a type, to other sites, but asks the other site
/// before it sends JSON (CORS preflight). So a member without tokens needs the type: otherwise a web page
/// could write to it.
fn check_content_type(headers: &HeaderMap, needs_type: bool) -> Result<(), HttpError> {
    let found = match headers.get(CONTENT_TYPE) {
        None if !needs_type => return Ok(()),
        None => "nothing".to_owned(),
        Some(value) => {
            let essence = value.to_str().unwrap_or("").split(';').next().unwrap_or("");
            let essence = essence.trim().to_ascii_lowercase();
            if essence == "application/json"
                || (essence.starts_with("application/") && essence.ends_with("+json"))
            {
                return Ok(());
            }
            format!("{value:?}")
        }
    };
    let message = format!(
        "the body must be JSON: send `Content-Type: application/json`, not {found} \
         (curl: -H 'Content-Type: application/json')"
    );
    Err(HttpError::new(ErrorCode::UnsupportedMediaType, message))
}

async fn read(mut body: Body, max_bytes: usize, memory: &mut Reservation) -> Result<Vec<u8>, HttpError> {
    if body.size_hint().lower() > max_bytes as u64 {
        return Err(too_large(max_bytes));
    }
    let mut whole = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame =
            frame.map_err(|e| HttpError::invalid("", format!("the body is incomplete: {e}")).closing())?;
        // Trailers are ignored.
        let Ok(data) = frame.into_data() else { continue };
        if whole.len() + data.len() > max_bytes {
            return Err(too_large(max_bytes));
        }
        if !memory.grow(data.len()) {
            let message = "the memory limit for request bodies is reached; try again";
            return Err(HttpError::new(ErrorCode::TooManyRequests, message).closing());
        }
        whole.extend_from_slice(&data);
    }
    Ok(whole)
}

fn too_large(max_bytes: usize) -> HttpError {
    let message = format!("a body has at most {max_bytes} bytes");
    HttpError::new(ErrorCode::PayloadTooLarge, message).closing()
}

#[cfg(test)]
mod tests {
    use kenger_types::limits::BODY_MAX_BYTES;
    use std::convert::Infallible;

    use axum::response::IntoResponse;
    use futures_util::{StreamExt, stream};
    use tokio::time::Instant;

    use super::*;
    use crate::access::{Caller, Quota};

    #[tokio::test(start_paused = true)]
    async fn a_body_that_does_not_arrive_ends_its_connection() {
        let begin = stream::iter([Ok::<_, Infallible>(Bytes::from_static(b"{"))]);
        let started = Instant::now();
        let body = Body::from_stream(begin.chain(stream::pending()));
        let mut memory = Quota::new(1_000).reserve_nothing(&Caller::default());
        let error = receive(&HeaderMap::new(), body, BODY_MAX_BYTES, &mut memory, false).await.unwrap_err();
        assert_eq!(started.elapsed(), BODY_READ_MAX);
        assert_eq!(error.code(), ErrorCode::InvalidArgument);
        assert!(error.error().message.contains("within 10 s"), "{}", error.error().message);
        assert_eq!(error.into_response().headers()["connection"], "close");
    }

    #[test]
    fn the_content_type_must_be_json_and_may_be_missing_if_tokens_protect_the_member() {
        let check = |value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(CONTENT_TYPE, value.parse().unwrap());
            check_content_type(&headers, false)
        };
        for good in ["application/json", "Application/JSON; charset=utf-8", "application/merge-patch+json"] {
            assert!(check(good).is_ok(), "{good}");
        }
        for bad in ["application/x-www-form-urlencoded", "text/plain", "", "json", "application/jsonx"] {
            assert_eq!(check(bad).unwrap_err().code(), ErrorCode::UnsupportedMediaType, "{bad}");
        }
        assert!(check_content_type(&HeaderMap::new(), false).is_ok());
        assert!(check_content_type(&HeaderMap::new(), true).is_err());
    }
}
