//! The ends of a request, independent of their protocol: each sends and receives a head, data, trailers and an end.
//!
//! Heads are HTTP/1 text in all protocols, so that splits, skew protection and header edits exist once.

use std::task::{Context, Poll};

use bytes::Bytes;
use http::HeaderMap;

use super::message::{BrokenBody, Request, ResponseHead, ResponseRules};
use super::stall_timer::StallTimer;
use crate::routing::InFlight;

/// A piece of a body, without transfer coding. The default value is empty, and sending it has no effect.
#[derive(Debug, Clone, Default)]
pub(crate) struct Frame {
    pub(crate) data: Bytes,
    /// The body ends after `data`.
    pub(crate) is_last: bool,
    /// Only in the last frame.
    pub(crate) trailers: Option<HeaderMap>,
}

impl Frame {
    pub(crate) fn data(data: Bytes) -> Self {
        Self { data, is_last: false, trailers: None }
    }

    pub(crate) fn last(data: Bytes) -> Self {
        Self { data, is_last: true, trailers: None }
    }
}

/// The receiver has closed its connection or reset its stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Closed;

/// The reason why a node sends no response head.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeError {
    /// The node has certainly not processed the request: nothing was sent, or it says so (RFC 9113, section 8.7).
    Unprocessed,
    /// The connection has ended. The node may have processed the request.
    Disconnected,
    /// The same for a stream, which the node has ended on purpose.
    Reset,
    BadResponse,
    /// The node's protocol cannot express the request, so nothing was sent.
    Unsendable,
}

/// The body that an end receives.
pub(crate) trait BodySource {
    /// Returns whether there is no body, or its last frame has been returned.
    fn is_complete(&self) -> bool;

    /// Returns what has arrived. Must not be called once the body [is complete](BodySource::is_complete).
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Result<Frame, BrokenBody>>;
}

/// The body that an end sends. It holds at most one frame that the receiver has not accepted.
pub(crate) trait BodySink {
    /// Ready when the receiver has accepted all frames so far, also before the head and after the last frame. Records partial
    /// progress in `timer`.
    fn poll_flush(&mut self, cx: &mut Context<'_>, timer: &StallTimer) -> Poll<Result<(), Closed>>;

    /// Sends a frame of any size. [`BodySink::poll_flush`] must have been ready since the previous one.
    fn send(&mut self, frame: Frame) -> Result<(), Closed>;
}

/// The client's side of one request.
pub(crate) trait ClientEnd: BodySource + BodySink {
    /// Sends `100 Continue`. If the client is gone, reading from it returns the error.
    fn send_continue(&mut self);

    /// Sends the response head, whose `text` may be overwritten, and the `first` frame.
    fn send_head(&mut self, head: &ResponseHead, text: &mut Vec<u8>, first: Frame) -> Result<(), Closed>;

    /// Ready when the client no longer waits for the response.
    fn poll_gone(&mut self, cx: &mut Context<'_>) -> Poll<()>;

    /// Returns whether the client has left although [`ClientEnd::poll_gone`] is pending, because its last bytes are unread.
    fn has_left(&self, _: &mut Context<'_>) -> bool {
        false
    }
}

/// The node's side of one attempt. Dropping it cancels the request.
pub(crate) trait NodeEnd: BodySource + BodySink {
    fn usage(&mut self) -> &mut InFlight;

    /// Sends the request head and the `first` frame.
    fn send_head(&mut self, request: &Request, first: Frame) -> Result<(), NodeError>;

    /// Waits for the final response head, and appends its text for the client to `text`.
    fn poll_head(
        &mut self,
        cx: &mut Context<'_>,
        rules: ResponseRules,
        text: &mut Vec<u8>,
    ) -> Poll<Result<ResponseHead, NodeError>>;

    /// Returns whether the node has read sent bytes since the last call, if [`BodySink::poll_flush`] cannot tell.
    fn is_reading(&mut self) -> bool {
        false
    }
}
