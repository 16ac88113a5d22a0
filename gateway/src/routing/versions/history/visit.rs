//! A sampled request and the head of its response.

use std::time::Duration;

use super::secrets::credential;
use crate::head::{RequestHead, values};
use crate::routing::nodes::client_response::{ClientResponse, Content};

/// Visitors of a service with one worker notice a request that takes longer.
pub(crate) const SLOW_RESPONSE: Duration = Duration::from_millis(500);
/// Of the headers that are kept.
const HEADER_BYTES_MAX: usize = 260;

pub(crate) struct Visit<'a> {
    /// Without the edits of its route.
    pub(crate) request: &'a RequestHead,
    /// The path and query as the node has received them.
    pub(crate) target: &'a str,
    /// Its route admits only some clients.
    pub(crate) is_restricted: bool,
    pub(crate) status: u16,
    pub(crate) response: &'a [u8],
    pub(crate) duration: Duration,
    /// Unix time in seconds.
    pub(crate) at: u32,
}

impl Visit<'_> {
    pub(super) fn header(&self, name: &'static str) -> Option<&str> {
        let value = self.request.values(name).next().filter(|value| value.len() <= HEADER_BYTES_MAX)?;
        str::from_utf8(value).ok()
    }

    pub(super) fn is_anonymous(&self) -> bool {
        credential(self.request).is_none()
    }

    pub(super) fn is_private(&self) -> bool {
        ClientResponse::read(&mut self.response.to_vec()).is_personal()
    }

    /// Returns what a successful GET on an open route has read. Checks find scripts and stylesheets in each version's own pages, and
    /// a stream never ends.
    pub(super) fn checkable_content(&self) -> Option<Content> {
        let media_type =
            String::from_utf8_lossy(values(self.response, "content-type").next().unwrap_or_default());
        let is_checkable = self.request.method_and_target().0 == b"GET"
            && self.status == 200
            && !self.is_restricted
            && !["javascript", "css", "event-stream"].iter().any(|part| media_type.contains(part));
        is_checkable.then(|| ClientResponse::read(&mut self.response.to_vec()).content)
    }
}

/// Calls `learn` with a visit. Both texts have their first line without the protocol, and further lines after `|`.
#[cfg(test)]
pub(super) fn example(request: &str, response: &str, at: u32, learn: impl FnOnce(&Visit<'_>)) {
    let lines = format!("{request}|host: a.test|").replacen('|', " HTTP/1.1|", 1).replace('|', "\r\n");
    let mut head = RequestHead::default();
    head.push(lines.as_bytes());
    learn(&Visit {
        request: &head,
        target: lines.split(' ').nth(1).unwrap(),
        is_restricted: false,
        status: response[..3].parse().unwrap(),
        response: format!("HTTP/1.1 {response}||").replace('|', "\r\n").as_bytes(),
        duration: Duration::ZERO,
        at,
    });
}
