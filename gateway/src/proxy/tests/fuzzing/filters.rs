//! Checks the decoding of bodies and the negotiation of gzip.

use crate::config::UpstreamConfig;
use crate::head::{RequestHead, fields};
use crate::proxy::gzip;
use crate::proxy::message::{Body, ResponseRules, read_response};

/// The input is a response, whose header lines also serve as those of the request.
pub fn check_filters(bytes: &[u8]) {
    let rules = ResponseRules { accepts_trailers: true, ..ResponseRules::OF_UNREADABLE };
    let read = |bytes: &[u8], text: &mut Vec<u8>| {
        read_response(bytes, &UpstreamConfig::default(), rules, false, text)
    };
    let mut text = Vec::new();
    let Ok((used, Some(head))) = read(bytes, &mut text) else { return };
    check_relays_agree(head.body, &bytes[used..]);

    let mut request = RequestHead::default();
    request.push(&text);
    if !gzip::negotiate(&request, head.status, None, &mut text) {
        return;
    }
    assert!(request.values("accept-encoding").next().is_some(), "compressed for a client that did not ask");

    gzip::announce(&mut text, Some(7), false);
    let count =
        |name: &str| fields(&text).filter(|(other, _)| other.eq_ignore_ascii_case(name.as_bytes())).count();
    assert_eq!(["content-encoding", "content-length", "transfer-encoding"].map(count), [1, 1, 0]);
    assert!(count("vary") > 0);
    assert!(text.ends_with(b"\r\n\r\n") && memchr::memmem::find_iter(&text, b"\r\n\r\n").count() == 1);
}

/// Both relays must find the same end, and forward the same amount of data.
fn check_relays_agree(mut forwarded: Body, bytes: &[u8]) {
    let mut decoded = forwarded.clone();
    let mut data = Vec::new();
    assert_eq!(
        decoded.decode(bytes, &mut data).map(|(used, _)| used),
        forwarded.forward(bytes, &mut Vec::new()).map(|(used, _)| used)
    );
    assert_eq!((data.len() as u64, decoded.is_complete()), (forwarded.data_bytes(), forwarded.is_complete()));
}
