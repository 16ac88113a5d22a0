//! Reads and writes the frames of a body on an HTTP/1 connection.

use std::task::{Context, Poll, ready};

use crate::proxy::frame::{Closed, Frame};
use crate::proxy::message::{Body, BodyWriter, BrokenBody};
use crate::proxy::stream::{Buffers, Stream};

/// Reads once. The frame is empty if only chunk framing has arrived.
pub(super) fn poll_frame(
    cx: &mut Context<'_>,
    stream: &mut Stream,
    buffers: &Buffers,
    body: &mut Body,
) -> Poll<Result<Frame, BrokenBody>> {
    let mut data = Vec::new();
    let decode = |bytes: &[u8]| match body.decode(bytes, &mut data) {
        Ok((used, trailers)) => (used, Ok(trailers)),
        Err(broken) => (0, Err(broken)),
    };
    let decoded = if stream.unused().is_empty() {
        ready!(stream.poll_receive(cx, buffers, decode)).map_err(|_| BrokenBody)?
    } else {
        Some(stream.use_bytes(decode))
    };

    let trailers = decoded.unwrap_or_else(|| body.end(&mut Vec::new()).map(|()| None))?;
    Poll::Ready(Ok(Frame { data: data.into(), is_last: body.is_complete(), trailers }))
}

/// Sends `prefix` and a frame together. Fails without sending if the frame contradicts the announced length.
pub(super) fn send_frame(
    stream: &mut Stream,
    writer: &mut BodyWriter,
    prefix: &mut Vec<u8>,
    frame: &Frame,
) -> Result<(), Closed> {
    let unchanged = writer.write(&frame.data, prefix).map_err(|BrokenBody| Closed)?;
    if frame.is_last {
        writer.end(frame.trailers.as_ref(), prefix).map_err(|BrokenBody| Closed)?;
    }

    if prefix.is_empty() && unchanged.is_empty() {
        return Ok(());
    }
    stream.send(prefix, unchanged).map_err(|_| Closed)
}
