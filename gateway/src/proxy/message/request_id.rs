//! The `X-Request-Id` header, which connects the logs of client, gateway and node.

use crate::head::{RequestHead, push_line, values};

pub(crate) const REQUEST_ID: &str = "x-request-id";
const BYTES_MAX: usize = 128;

/// Gives the request exactly one id. A well-formed id of the client is kept, so that it can follow a call through several services.
pub(crate) fn assign(head: &mut RequestHead, random: &mut fastrand::Rng) {
    let mut sent = head.values(REQUEST_ID);
    let (first, second) = (sent.next(), sent.next());
    drop(sent);
    match (first, second) {
        (None, _) => {}
        (Some(id), None) if is_well_formed(id) => return,
        _ => head.remove(&[REQUEST_ID]),
    }

    let bits = random.u128(..);
    let id: [u8; 32] = std::array::from_fn(|digit| b"0123456789abcdef"[(bits >> (4 * digit)) as usize & 0xf]);
    head.push_line(REQUEST_ID.as_bytes(), &id);
}

/// Adds the id to the header lines of a response, unless the node has named one.
pub(crate) fn echo(request: &RequestHead, response: &mut Vec<u8>) {
    if values(response, REQUEST_ID).next().is_none()
        && let Some(id) = request.values(REQUEST_ID).next()
    {
        push_line(response, REQUEST_ID.as_bytes(), id);
    }
}

/// Admits UUIDs, base64 and the ids of cloud load balancers, but nothing that needs escaping in a log or a page.
fn is_well_formed(id: &[u8]) -> bool {
    (1..=BYTES_MAX).contains(&id.len())
        && id.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:=+/@".contains(byte))
}
