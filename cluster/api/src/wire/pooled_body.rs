//! Keeps a connection in the read pool until its response is sent. Its next request may be a heartbeat.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::{Body, Bytes, HttpBody};
use hyper::body::{Frame, SizeHint};
use kenger_cluster::read_pool;

/// hyper drops a body as soon as it has buffered the last frame, which the main runtime may then have to send.
const FRAME_MAX_BYTES: usize = 64 << 10;

pub(crate) fn leave_pool_after(body: Body) -> Body {
    if read_pool::is_entered() { Body::new(PooledBody { body, unsent: Bytes::new() }) } else { body }
}

struct PooledBody {
    body: Body,
    unsent: Bytes,
}

impl HttpBody for PooledBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(context)?).map(Frame::into_data) {
                Some(Ok(data)) => self.unsent = data,
                Some(Err(trailers)) => return Poll::Ready(Some(Ok(trailers))),
                None => return Poll::Ready(None),
            }
        }

        let length = self.unsent.len().min(FRAME_MAX_BYTES);
        let data = self.unsent.split_to(length);
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.unsent.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let bytes = self.body.size_hint().exact().map(|bytes| bytes + self.unsent.len() as u64);
        bytes.map(SizeHint::with_exact).unwrap_or_default()
    }
}

impl Drop for PooledBody {
    fn drop(&mut self) {
        read_pool::leave();
    }
}
