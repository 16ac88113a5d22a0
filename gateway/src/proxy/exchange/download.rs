//! The response body on its way to the client.

use std::task::{Context, Poll};

use super::request_context::RequestContext;
use crate::proxy::frame::{ClientEnd, Closed, Frame};
use crate::proxy::message::ResponseHead;

pub(super) struct Download<'a> {
    context: &'a RequestContext<'a>,
    pub(super) client: &'a mut dyn ClientEnd,
    /// At the last poll, the client had not accepted everything.
    pub(super) is_behind: bool,
}

impl<'a> Download<'a> {
    pub(super) fn new(context: &'a RequestContext<'a>, client: &'a mut dyn ClientEnd) -> Self {
        Self { context, client, is_behind: false }
    }

    pub(super) fn send_head(
        &mut self,
        head: &mut ResponseHead,
        text: &mut Vec<u8>,
        first: Frame,
    ) -> Result<(), Closed> {
        self.context.record.response_bytes.set(first.data.len() as u64);
        self.client.send_head(head, text, first)
    }

    /// Ready when the client has accepted everything.
    pub(super) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Closed>> {
        let flushed = self.client.poll_flush(cx, self.context.timer);
        self.is_behind = flushed.is_pending();
        flushed
    }

    pub(super) fn push(&mut self, frame: Frame) -> Result<(), Closed> {
        self.context.record.response_bytes.update(|bytes| bytes + frame.data.len() as u64);
        self.client.send(frame)
    }
}
