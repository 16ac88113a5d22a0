//! Successful responses: the envelope, and long bodies that are rendered in chunks.

use std::borrow::Cow;
use std::convert::Infallible;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::HeaderValue;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName};
use axum::response::Response;
use futures_util::{Stream, stream};
use kenger_types::Revision;
use kenger_types::api::{Envelope, header};
use serde::Serialize;

/// Approximate size of a chunk of a long body. Rendering a list of 100,000 nodes at once would block the
/// other requests of the thread.
const CHUNK_BYTES: usize = 64 << 10;
/// Enough for a dozen nodes.
const CHUNK_INITIAL_BYTES: usize = 4 << 10;

const JSON: HeaderValue = HeaderValue::from_static("application/json");
/// Keeps nginx from buffering events.
const X_ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");
const REVISION: HeaderName = HeaderName::from_static(header::REVISION);
const LEADER_LAG_MS: HeaderName = HeaderName::from_static(header::LEADER_LAG_MS);

/// `{"code": 0, "message": "ok", "data": …}`
pub(crate) fn ok<T: Serialize>(data: T) -> Response {
    whole(&Envelope::ok(data))
}

/// Returns a response whose whole body is this value.
pub(crate) fn whole(value: &impl Serialize) -> Response {
    let mut body = Vec::with_capacity(256);
    write_json(value, &mut body);
    json(Body::from(body))
}

/// As [`ok`] in chunks, for data that is an array between two pieces of JSON text.
pub(crate) fn ok_list<T: Serialize + Send + 'static>(
    before: &str,
    items: impl Iterator<Item = T> + Send + 'static,
    after: &str,
) -> Response {
    let head = (Cow::from(format!(r#"{{"code":0,"message":"ok","data":{before}["#)), None);
    let items = items.enumerate().map(|(i, item)| (Cow::from(if i == 0 { "" } else { "," }), Some(item)));
    let tail = (Cow::from(format!("]{after}}}")), None);

    json(body(chunks([head].into_iter().chain(items).chain([tail]), |(text, item), out| {
        out.extend_from_slice(text.as_bytes());
        if let Some(item) = item {
            write_json(&item, out);
        }
    })))
}

/// Returns a response with a body that is JSON already.
pub(crate) fn json(body: Body) -> Response {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, JSON);
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    response
}

pub(crate) fn with_revision(mut response: Response, revision: Revision) -> Response {
    response.headers_mut().insert(REVISION, HeaderValue::from(revision.0));
    response
}

/// Adds the time since the member heard from a leader, unless it never did.
pub(crate) fn with_leader_lag(mut response: Response, lag: Duration) -> Response {
    if lag != Duration::MAX
        && let Ok(ms) = u64::try_from(lag.as_millis())
    {
        response.headers_mut().insert(LEADER_LAG_MS, HeaderValue::from(ms));
    }
    response
}

/// Appends `value` as JSON.
#[expect(
    clippy::expect_used,
    reason = "writing to a Vec does not fail, and the keys of all maps in the contract are strings"
)]
pub(crate) fn write_json(value: &impl Serialize, out: &mut Vec<u8>) {
    serde_json::to_writer(out, value).expect("JSON of a wire type");
}

/// Renders `pieces` into chunks. Each chunk is rendered when the connection is ready to send it.
pub(crate) fn chunks<P>(
    pieces: impl IntoIterator<Item = P>,
    mut write: impl FnMut(P, &mut Vec<u8>),
) -> impl Iterator<Item = Bytes> {
    let mut pieces = pieces.into_iter();
    std::iter::from_fn(move || {
        let first = pieces.next()?;
        let mut chunk = Vec::with_capacity(CHUNK_INITIAL_BYTES);
        write(first, &mut chunk);
        while chunk.len() < CHUNK_BYTES
            && let Some(piece) = pieces.next()
        {
            write(piece, &mut chunk);
        }
        (!chunk.is_empty()).then(|| Bytes::from(chunk))
    })
}

/// Makes a body of chunks. A single chunk is sent with its length, several are streamed.
pub(crate) fn body(mut chunks: impl Iterator<Item = Bytes> + Send + 'static) -> Body {
    let first = chunks.next().unwrap_or_default();
    match chunks.next() {
        None => Body::from(first),
        Some(second) => {
            let all = [first, second].into_iter().chain(chunks);
            Body::from_stream(stream::iter(all.map(Ok::<_, Infallible>)))
        }
    }
}

/// Streams server-sent events.
pub(crate) fn events(events: impl Stream<Item = Result<Bytes, Infallible>> + Send + 'static) -> Response {
    let mut response = Response::new(Body::from_stream(events));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(X_ACCEL_BUFFERING, HeaderValue::from_static("no"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::HttpBody;
    use http_body_util::BodyExt;

    fn numbers(n: u32) -> impl Iterator<Item = Bytes> {
        chunks(0..n, |i, out| out.extend_from_slice(format!("{i:09}\n").as_bytes()))
    }

    #[test]
    fn chunks_are_bounded_and_lose_nothing() {
        let chunks: Vec<Bytes> = numbers(20_000).collect();
        assert_eq!(chunks.len(), 4);
        assert!(chunks.iter().all(|chunk| chunk.len() < CHUNK_BYTES + 10));
        let expected: String = (0..20_000).map(|i| format!("{i:09}\n")).collect();
        assert_eq!(chunks.concat(), expected.as_bytes());
    }

    #[tokio::test]
    async fn a_short_body_has_a_length_and_a_long_one_is_streamed() {
        assert_eq!(body(numbers(0)).size_hint().exact(), Some(0));
        assert_eq!(body(numbers(10)).size_hint().exact(), Some(100));
        let long = body(numbers(20_000));
        assert_eq!(long.size_hint().exact(), None);
        assert_eq!(long.collect().await.unwrap().to_bytes().len(), 200_000);
    }
}
