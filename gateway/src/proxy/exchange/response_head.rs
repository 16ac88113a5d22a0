//! The gateway's edits of response heads, for all protocols and also for its own responses.

use super::request_context::RequestContext;
use crate::clock::unix_now;
use crate::proxy::message::{Request, request_id};
use crate::routing::{NodeKey, Session, Side, VersionPin, forbid_shared_caching};

/// Describes the node that has sent a response.
#[derive(Clone, Copy)]
pub(super) struct Responder<'a> {
    /// Skew protection of the request.
    pub(super) pin: Option<&'a VersionPin>,
    pub(super) side: Side,
    /// The client's session, which continues on this node.
    pub(super) session: Option<(&'a Session, NodeKey)>,
}

/// Edits the `text` of a head, which ends with its empty line. A local response has no `responder`, and no `request` if that
/// could not be read.
#[inline]
pub(super) fn edit(
    context: &RequestContext<'_>,
    request: Option<&Request>,
    responder: Option<Responder<'_>>,
    status: u16,
    text: &mut Vec<u8>,
) {
    // Every routed listener has request ids, so other responses need neither edit.
    if let Some(request) = request.filter(|_| context.client.has_request_ids) {
        text.truncate(text.len() - b"\r\n".len());
        request_id::echo(request.received(), text);
        if let Some(destination) = context.destination() {
            destination.edit_response(request.origin.is_https, text);
        }
        if request.is_privileged {
            forbid_shared_caching(text);
        }
        text.extend_from_slice(b"\r\n");
    }

    // Last, so that no other edit makes a response with one of the gateway's cookies cacheable.
    if let Some(Responder { pin: Some(pin), side, .. }) = responder {
        pin.respond(side, status, unix_now, text);
    }
    if let Some(Responder { session: Some((session, node)), .. }) = responder {
        session.respond(node, status, text);
    }
}
