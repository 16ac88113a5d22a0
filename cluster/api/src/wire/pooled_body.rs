//! Keeps a connection in the read pool until its response is sent. Its next request may be a heartbeat.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::{Body, Bytes, HttpBody};
use hyper::body::{Frame, SizeHint};
use kenger_cluster::connections::Activity;
use kenger_cluster::read_pool;

use super::unsent::Unsent;

/// hyper drops a body as soon as it has buffered the last frame, which the main runtime may then have to send.
const FRAME_MAX_BYTES: usize = 64 << 10;
/// hyper buffers this much for each connection anyway. The chunks of lists are smaller.
const UNCOUNTED_MAX_BYTES: usize = 2 * FRAME_MAX_BYTES;

/// Also counts the large frames of such a response as `unsent`.
pub(crate) fn leave_pool_after(body: Body, unsent: &Arc<Unsent>, reader: &Arc<Activity>) -> Body {
    if !read_pool::is_entered() {
        return body;
    }
    Body::new(PooledBody { body, rest: Bytes::new(), unsent: Arc::clone(unsent), reader: Arc::clone(reader) })
}

struct PooledBody {
    body: Body,
    /// Of the body's latest frame.
    rest: Bytes,
    unsent: Arc<Unsent>,
    reader: Arc<Activity>,
}

impl HttpBody for PooledBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if self.rest.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(context)?).map(Frame::into_data) {
                Some(Ok(data)) if data.len() > UNCOUNTED_MAX_BYTES => {
                    self.rest = self.unsent.count(data, &self.reader);
                }
                Some(Ok(data)) => self.rest = data,
                Some(Err(trailers)) => return Poll::Ready(Some(Ok(trailers))),
                None => return Poll::Ready(None),
            }
        }

        let length = self.rest.len().min(FRAME_MAX_BYTES);
        let data = self.rest.split_to(length);
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let bytes = self.body.size_hint().exact().map(|bytes| bytes + self.rest.len() as u64);
        bytes.map(SizeHint::with_exact).unwrap_or_default()
    }
}

impl Drop for PooledBody {
    fn drop(&mut self) {
        read_pool::leave();
    }
}
