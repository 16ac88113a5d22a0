//! Reads a request body before a node is picked, so that a slow client occupies no node, and the node learns the length.

use std::future::poll_fn;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use kenger_types::policy::Protocol;

use super::attempt::{NoResponse, READS_PER_TURN};
use super::client::Client;
use super::request_context::RequestContext;
use super::upload::Upload;
use crate::proxy::dispatch::Destination;
use crate::proxy::error::ProxyError;
use crate::proxy::frame::ClientEnd;
use crate::proxy::message::{MediaType, Request};
use crate::proxy::spool::{Full, MEMORY_BYTES_MAX};
use crate::proxy::stall_timer::Awaited;

/// Longest wait in [`Buffering::Prompt`]. It allows for one round trip, and delays only the beginning of a stream.
const PROMPT_WAIT: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Buffering {
    Whole,
    /// Only a small body that is promptly complete. WSGI applications such as Django read a chunked body as an empty one.
    Prompt,
}

impl Buffering {
    /// Returns `None` if the request is forwarded immediately.
    #[inline]
    pub(super) fn of(request: &Request, client: &Client<'_>, destination: &Destination) -> Option<Self> {
        let buffering = match request.body_bytes {
            Some(0) => return None,
            Some(_) if !destination.buffer || client.has_arrived() => return None,
            None if !destination.buffer => Buffering::Prompt,
            _ => Buffering::Whole,
        };

        // Streaming calls need HTTP/2 on both sides. The media type alone would let any client occupy a node.
        let is_stream = matches!(client, Client::Http2(_))
            && MediaType::of(request.head.as_bytes()).is_stream()
            && destination.table.load().policy.upstream.protocol.is_some_and(Protocol::is_http2);
        (!is_stream).then_some(buffering)
    }

    /// Moves the body into `upload`, or as much of it as possible. A complete body gets `Content-Length`.
    pub(super) async fn receive(
        self,
        context: &RequestContext<'_>,
        client: &mut dyn ClientEnd,
        request: &mut Request,
        upload: &mut Upload,
    ) -> Result<(), NoResponse> {
        upload.invite(client);
        context.timer.set_awaited(Awaited::RequestBody);
        let received = poll_fn(|cx| match self.poll_body(cx, context, client, request, upload) {
            Poll::Pending => self.poll_timeout(cx, context).map_ok(|()| None),
            received => received,
        });
        let received = received.await;
        context.timer.set_awaited(Awaited::Other);
        // The latency of a version begins here.
        context.timer.record_progress();

        if let Some(bytes) = received?
            && request.body_bytes.replace(bytes).is_none()
        {
            request.head.remove(&["transfer-encoding", "trailer"]);
            request.head.push_line(b"content-length", itoa::Buffer::new().format(bytes).as_bytes());
        }
        Ok(())
    }

    /// Returns the length of the body, or `None` if the rest must be streamed or there are trailers, which need chunks.
    fn poll_body(
        self,
        cx: &mut Context<'_>,
        context: &RequestContext<'_>,
        client: &mut dyn ClientEnd,
        request: &Request,
        upload: &mut Upload,
    ) -> Poll<Result<Option<u64>, NoResponse>> {
        // `100 Continue`. If the client is gone, reading from it returns the error.
        let _ = client.poll_flush(cx, context.timer);
        let received_bytes = &context.record.request_bytes;

        for _ in 0..READS_PER_TURN {
            if self == Buffering::Prompt && received_bytes.get() > MEMORY_BYTES_MAX as u64 {
                return Poll::Ready(Ok(None));
            }
            match ready!(upload.poll_room(cx)) {
                Ok(()) => {}
                // A node that relies on the length would silently lose the body, and only under load.
                Err(Full::Storage) if self == Buffering::Whole && request.body_bytes.is_none() => {
                    return Poll::Ready(Err(NoResponse::Error(ProxyError::BufferFull)));
                }
                Err(_) => return Poll::Ready(Ok(None)),
            }

            let frame = ready!(upload.poll_client(cx, context, client))?;
            let end = frame.is_last.then(|| frame.trailers.is_none().then_some(received_bytes.get()));
            upload.store(frame, &context.client.worker.storage);
            if let Some(length) = end {
                return Poll::Ready(Ok(length));
            }
        }
        // Other connections have their turn first.
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    fn poll_timeout(
        self,
        cx: &mut Context<'_>,
        context: &RequestContext<'_>,
    ) -> Poll<Result<(), NoResponse>> {
        if self == Buffering::Prompt {
            return context.poll_deadline(context.began + PROMPT_WAIT, cx).map(Ok);
        }
        ready!(context.timer.poll_stalled(context.client_timeout(), cx));
        Poll::Ready(Err(NoResponse::Error(ProxyError::ClientBodyTimeout)))
    }
}
