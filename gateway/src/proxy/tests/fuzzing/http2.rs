//! Checks that an HTTP/2 request becomes exactly one HTTP/1 request with the same body, or none (invariant 31).
//!
//! Random bytes are almost never valid HPACK. So the input is a list of items separated by `|`, which is encoded for h2:
//! `NAME=VALUE` is a field, and `>TEXT` a DATA frame. Fields after data are trailers.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use tokio::io::AsyncReadExt;

use super::{NEXT_HEAD_BYTES_MAX, forward_requests};
use crate::config::ClientConfig;
use crate::proxy::http2::{Incoming, head};
use crate::proxy::message::{BodyWriter, Forwarded, filter_trailers, read_http2_request};

const PREFACE_AND_SETTINGS: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const END_HEADERS: u8 = 4;
/// The length of such a string fits into one byte (RFC 7541, section 5.2).
const STRING_BYTES_MAX: u8 = 126;
/// The request stays within the limits of the next gateway.
const ITEMS_MAX: usize = 40;

pub fn check_http2_request(input: &[u8]) {
    let (frames, data) = encode(input);
    let Some((sent, is_complete)) = convert(&frames) else { return };

    let text = String::from_utf8_lossy(&sent);
    let read = forward_requests(&sent, usize::MAX, NEXT_HEAD_BYTES_MAX);
    let [read] = &read[..] else { panic!("{text:?} is read as {read:?}") };
    assert_eq!(read.is_complete, is_complete, "{text:?}");
    assert!(!is_complete || read.data() == data, "{text:?} is read as {read:?}");
}

/// Returns the bytes of the client's connection, and the body.
fn encode(input: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let mut head = Vec::new();
    let mut data = Vec::new();
    let mut trailers = Vec::new();
    for item in input.split(|byte| *byte == b'|').take(ITEMS_MAX) {
        if let Some(text) = item.strip_prefix(b">") {
            data.push(text);
            continue;
        }

        let block = if data.is_empty() { &mut head } else { &mut trailers };
        block.push(0);
        for string in item.splitn(2, |byte| *byte == b'=').chain([&b""[..]]).take(2) {
            let length = u8::try_from(string.len()).unwrap_or(u8::MAX).min(STRING_BYTES_MAX);
            block.push(length);
            block.extend_from_slice(&string[..length.into()]);
        }
    }

    let mut frames = vec![(HEADERS, END_HEADERS, &head[..])];
    frames.extend(data.iter().map(|text| (DATA, 0, *text)));
    frames.extend((!trailers.is_empty()).then_some((HEADERS, END_HEADERS, &trailers[..])));

    let mut bytes = PREFACE_AND_SETTINGS.to_vec();
    for (index, (kind, flags, payload)) in frames.iter().enumerate() {
        let end_stream = u8::from(index + 1 == frames.len());
        let [.., high, middle, low] = payload.len().to_be_bytes();
        bytes.extend_from_slice(&[high, middle, low, *kind, flags | end_stream, 0, 0, 0, 1]);
        bytes.extend_from_slice(payload);
    }
    (bytes, data.concat())
}

/// Returns what a node gets, and whether the gateway considers that a complete request.
fn convert(frames: &[u8]) -> Option<(Vec<u8>, bool)> {
    let cx = &mut Context::from_waker(Waker::noop());
    let (still_open, _client) = tokio::io::duplex(1);
    let io = tokio::io::join(frames.chain(still_open), tokio::io::sink());
    let Poll::Ready(Ok(mut connection)) = pin!(h2::server::handshake(io)).poll(cx) else { return None };
    let Poll::Ready(Some(Ok((request, _responder)))) = connection.poll_accept(cx) else { return None };

    let (parts, body) = request.into_parts();
    let mut body = Incoming::new(body, head::content_length(&parts.headers), None);
    let forwarded = Forwarded::example(&ClientConfig::default());
    let request =
        read_http2_request(&parts, body.is_complete(), &ClientConfig::default(), &forwarded, Vec::new())
            .ok()?;
    assert!(head::to_request(&request.head, http::uri::Scheme::HTTP).is_ok(), "{request:?}");

    // As in the relay, the head is sent together with the first frame.
    let mut sent = None;
    let mut writer = BodyWriter::of_request(request.body_bytes);
    while let Poll::Ready(Ok(mut frame)) = body.poll_frame(cx) {
        filter_trailers(&mut frame.trailers, |_| false);
        let out = sent.get_or_insert_with(|| [request.head.as_bytes(), b"\r\n"].concat());
        let Ok(unchanged) = writer.write(&frame.data, out) else {
            panic!("the body does not match {request:?}")
        };
        out.extend_from_slice(unchanged);
        if frame.is_last {
            assert!(
                writer.end(frame.trailers.as_ref(), out).is_ok(),
                "the body is too short for {request:?}"
            );
            break;
        }
    }
    Some((sent?, body.is_complete()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_valid_input_reaches_the_assertions() {
        let (frames, _) = encode(b":method=PUT|:scheme=http|:authority=a|:path=/|>a|>b|x-sum=1");
        let (sent, is_complete) = convert(&frames).unwrap();
        assert!(is_complete && sent.ends_with(b"\r\n\r\n2\r\nab\r\n0\r\nx-sum: 1\r\n\r\n"));
    }
}
