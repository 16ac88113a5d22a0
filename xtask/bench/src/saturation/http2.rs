//! Just enough HTTP/2 (RFC 9113) and HPACK (RFC 7541) for a client and a gRPC node that are much faster than any proxy.
//!
//! Both send prepared header blocks and decode none. They ignore the peer's flow-control windows, which the few small
//! messages in flight cannot exhaust.

use std::io::{self, Write};
use std::time::Instant;

use kenger_grpc::PREFIX_BYTES as GRPC_PREFIX_BYTES;

use super::socket::Socket;
use crate::clock::now;

pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEADER_BYTES: usize = 9;
/// Half of the initial window.
const WINDOW_UPDATE_BYTES: u32 = 32 << 10;

// Frame types.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

// Frame flags.
const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

// The first byte of a header field (RFC 7541, section 6).
const INDEXED: u8 = 0x80;
const LITERAL_INDEXING: u8 = 0x40;
const LITERAL: u8 = 0;
const STATUS_200: u8 = INDEXED | 8;
const FIRST_DYNAMIC_INDEX: u8 = 62;
/// The strings `grpc-status` and `0`, plain and in Huffman code.
const GRPC_STATUS: [&[u8]; 2] = [b"\x0bgrpc-status", b"\x88\x9a\xca\xc8\xb2\x12\x34\xda\x8f"];
const ZERO: [&[u8]; 2] = [b"\x010", b"\x81\x07"];

#[derive(Debug, Clone, Copy)]
struct Frame<'a> {
    kind: u8,
    flags: u8,
    stream: u32,
    payload: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Returns the first frame and the bytes after it, if it is complete.
    fn parse(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (header, rest) = bytes.split_first_chunk::<FRAME_HEADER_BYTES>()?;
        let [l0, l1, l2, kind, flags, stream @ ..] = *header;
        let (payload, rest) = rest.split_at_checked(u32::from_be_bytes([0, l0, l1, l2]) as usize)?;
        Some((Self { kind, flags, stream: u32::from_be_bytes(stream), payload }, rest))
    }

    fn ends_stream(&self) -> bool {
        matches!(self.kind, DATA | HEADERS) && self.flags & END_STREAM != 0
    }
}

fn put_frame(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    out.extend_from_slice(&(payload.len() as u32).to_be_bytes()[1..]);
    out.extend_from_slice(&[kind, flags]);
    out.extend_from_slice(&stream.to_be_bytes());
    out.extend_from_slice(payload);
}

/// Encodes a field whose name and value are shorter than 127 bytes.
fn literal(representation: u8, name: &str, value: &str) -> Vec<u8> {
    let name = name.to_ascii_lowercase();
    [&[representation, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat()
}

fn grpc_message(bytes: usize) -> Vec<u8> {
    kenger_grpc::frame(&vec![b'x'; bytes]).into()
}

/// The part that client and node share.
struct Connection {
    unparsed: Vec<u8>,
    unsent: Vec<u8>,
    /// Data bytes since the last WINDOW_UPDATE.
    consumed_bytes: u32,
}

impl Connection {
    fn new(preface: &[u8]) -> Self {
        let mut unsent = preface.to_vec();
        put_frame(&mut unsent, SETTINGS, 0, 0, &[]);
        put_frame(&mut unsent, WINDOW_UPDATE, 0, 0, &(16_u32 << 20).to_be_bytes());
        Self { unparsed: Vec::new(), unsent, consumed_bytes: 0 }
    }

    /// Acknowledges frames as required, and passes them to `handle` with the buffer for replies.
    fn receive(
        &mut self,
        bytes: &[u8],
        mut handle: impl FnMut(Frame<'_>, &mut Vec<u8>) -> io::Result<()>,
    ) -> io::Result<()> {
        self.unparsed.extend_from_slice(bytes);
        let mut rest = &self.unparsed[..];
        while let Some((frame, after)) = Frame::parse(rest) {
            match frame.kind {
                SETTINGS if frame.flags & ACK == 0 => put_frame(&mut self.unsent, SETTINGS, ACK, 0, &[]),
                PING if frame.flags & ACK == 0 => put_frame(&mut self.unsent, PING, ACK, 0, frame.payload),
                DATA => self.consumed_bytes += frame.payload.len() as u32,
                _ => {}
            }
            handle(frame, &mut self.unsent)?;
            rest = after;
        }
        self.unparsed.drain(..self.unparsed.len() - rest.len());

        if self.consumed_bytes >= WINDOW_UPDATE_BYTES {
            let increment = std::mem::take(&mut self.consumed_bytes);
            put_frame(&mut self.unsent, WINDOW_UPDATE, 0, 0, &increment.to_be_bytes());
        }
        Ok(())
    }

    fn flush(&mut self, write_all: impl FnOnce(&[u8]) -> io::Result<()>) -> io::Result<()> {
        if !self.unsent.is_empty() {
            write_all(&self.unsent)?;
            self.unsent.clear();
        }
        Ok(())
    }
}

/// A connection from a proxy to a node that completes every call successfully.
pub(super) struct GrpcNode {
    connection: Connection,
    preface_missing: usize,
    headers: Vec<u8>,
    message: Vec<u8>,
    trailers: Vec<u8>,
}

impl GrpcNode {
    pub(super) fn new() -> Self {
        Self {
            connection: Connection::new(&[]),
            preface_missing: PREFACE.len(),
            headers: [vec![STATUS_200], literal(LITERAL, "content-type", "application/grpc")].concat(),
            message: grpc_message(0),
            trailers: literal(LITERAL, "grpc-status", "0"),
        }
    }

    /// Responds to the calls that `received` completes. The first bytes must contain the whole preface.
    pub(super) fn serve(
        &mut self,
        received: &[u8],
        message_bytes: usize,
        out: &mut impl Write,
    ) -> io::Result<()> {
        if self.message.len() != GRPC_PREFIX_BYTES + message_bytes {
            self.message = grpc_message(message_bytes);
        }

        let frames = &received[std::mem::take(&mut self.preface_missing)..];
        self.connection.receive(frames, |frame, unsent| {
            if frame.ends_stream() {
                put_frame(unsent, HEADERS, END_HEADERS, frame.stream, &self.headers);
                put_frame(unsent, DATA, 0, frame.stream, &self.message);
                put_frame(unsent, HEADERS, END_HEADERS | END_STREAM, frame.stream, &self.trailers);
            }
            Ok(())
        })?;
        self.connection.flush(|bytes| out.write_all(bytes))
    }
}

/// A request that is repeated on one connection.
pub(super) struct Request {
    /// Adds the headers to the dynamic table.
    first_block: Vec<u8>,
    /// Refers to them, as real clients do.
    later_block: Vec<u8>,
    grpc_message: Option<Vec<u8>>,
}

impl Request {
    pub(super) fn get(host: &str, path: &str, headers: &[(&str, &str)]) -> Self {
        Self::new("GET", host, path, headers)
    }

    pub(super) fn call(host: &str, path: &str, headers: &[(&str, &str)], message_bytes: usize) -> Self {
        Self { grpc_message: Some(grpc_message(message_bytes)), ..Self::new("POST", host, path, headers) }
    }

    fn new(method: &str, host: &str, path: &str, headers: &[(&str, &str)]) -> Self {
        let pseudo = [(":method", method), (":scheme", "https"), (":authority", host), (":path", path)];
        let fields = [&pseudo, headers].concat();
        Self {
            first_block: fields
                .iter()
                .flat_map(|(name, value)| literal(LITERAL_INDEXING, name, value))
                .collect(),
            // The newest entry has the lowest index.
            later_block: (0..fields.len() as u8)
                .rev()
                .map(|age| INDEXED | (FIRST_DYNAMIC_INDEX + age))
                .collect(),
            grpc_message: None,
        }
    }

    fn put(&self, out: &mut Vec<u8>, stream: u32) {
        let block = if stream == 1 { &self.first_block } else { &self.later_block };
        match &self.grpc_message {
            None => put_frame(out, HEADERS, END_HEADERS | END_STREAM, stream, block),
            Some(message) => {
                put_frame(out, HEADERS, END_HEADERS, stream, block);
                put_frame(out, DATA, END_STREAM, stream, message);
            }
        }
    }
}

/// A request that waits for its response.
struct Stream {
    id: u32,
    sent_at: Instant,
    is_grpc: bool,
    has_head: bool,
    missing_bytes: usize,
}

impl Stream {
    /// Returns whether the frame continues a successful response of the expected length.
    fn accept(&mut self, frame: Frame<'_>) -> bool {
        let is_valid = match frame.kind {
            HEADERS if !self.has_head => {
                self.has_head = true;
                frame.payload.first() == Some(&STATUS_200) && !frame.ends_stream()
            }
            HEADERS => is_grpc_success(frame.payload),
            DATA if frame.payload.len() <= self.missing_bytes => {
                self.missing_bytes -= frame.payload.len();
                self.has_head && !(self.is_grpc && frame.ends_stream())
            }
            DATA | RST_STREAM => false,
            _ => true,
        };
        is_valid && (self.missing_bytes == 0 || !frame.ends_stream())
    }
}

/// Returns whether trailers consist of `grpc-status: 0`. An index repeats a field that has passed this check before.
fn is_grpc_success(block: &[u8]) -> bool {
    match block {
        [INDEXED..=u8::MAX] | [0xff, _] => true,
        [LITERAL | LITERAL_INDEXING, field @ ..] => {
            GRPC_STATUS.iter().filter_map(|name| field.strip_prefix(*name)).any(|value| ZERO.contains(&value))
        }
        _ => false,
    }
}

pub(super) struct Client {
    connection: Connection,
    request: Request,
    answer_bytes: usize,
    streams: Vec<Stream>,
    streams_max: usize,
    next_id: u32,
}

impl Client {
    pub(super) fn new(request: Request, streams_max: usize, answer_bytes: usize) -> Self {
        let connection = Connection::new(PREFACE);
        Self { connection, request, answer_bytes, streams: Vec::new(), streams_max, next_id: 1 }
    }

    /// Sends requests until all streams are in use, and returns their number.
    pub(super) fn fill(&mut self, socket: &mut Socket) -> io::Result<usize> {
        let is_grpc = self.request.grpc_message.is_some();
        let missing_bytes = self.answer_bytes + if is_grpc { GRPC_PREFIX_BYTES } else { 0 };
        let count = self.streams_max - self.streams.len();
        let sent_at = now();
        for _ in 0..count {
            self.request.put(&mut self.connection.unsent, self.next_id);
            self.streams.push(Stream { id: self.next_id, sent_at, is_grpc, has_head: false, missing_bytes });
            self.next_id += 2;
        }

        self.connection.flush(|bytes| socket.write_all(bytes))?;
        Ok(count)
    }

    pub(super) fn receive(
        &mut self,
        socket: &mut Socket,
        buffer: &mut [u8],
        completed: &mut Vec<Instant>,
    ) -> io::Result<()> {
        while let Some(received) = socket.read(buffer)? {
            self.connection.receive(received, |frame, _| {
                let index = self.streams.iter().position(|stream| stream.id == frame.stream);
                if frame.kind == GOAWAY || index.is_some_and(|index| !self.streams[index].accept(frame)) {
                    let Frame { kind, flags, payload, .. } = frame;
                    let payload = payload.escape_ascii();
                    return Err(io::Error::other(format!(
                        "it sent frame type {kind}, flags {flags}: {payload}"
                    )));
                }
                if let Some(index) = index.filter(|_| frame.ends_stream()) {
                    completed.push(self.streams.swap_remove(index).sent_at);
                }
                Ok(())
            })?;
        }
        self.connection.flush(|bytes| socket.write_all(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Frames are given as type, flags and payload.
    fn is_successful_call(frames: &[(u8, u8, &[u8])]) -> bool {
        let mut stream = Stream { id: 1, sent_at: now(), is_grpc: true, has_head: false, missing_bytes: 2 };
        frames.iter().all(|&(kind, flags, payload)| stream.accept(Frame { kind, flags, stream: 1, payload }))
    }

    #[test]
    fn a_call_needs_status_200_the_whole_message_and_grpc_status_0() {
        let ok = literal(LITERAL, "grpc-status", "0");
        let failed = literal(LITERAL, "grpc-status", "13");
        let head = (HEADERS, 0, &[STATUS_200][..]);
        let message = (DATA, 0, &b"xx"[..]);
        assert!(is_successful_call(&[head, message, (HEADERS, END_STREAM, &ok)]));

        assert!(!is_successful_call(&[head, message, (HEADERS, END_STREAM, &failed)]));
        assert!(!is_successful_call(&[head, (DATA, 0, b"x"), (HEADERS, END_STREAM, &ok)]));
        assert!(!is_successful_call(&[head, (DATA, END_STREAM, b"xx")]));
        assert!(!is_successful_call(&[head, message, (RST_STREAM, 0, &[0; 4])]));
        assert!(!is_successful_call(&[(HEADERS, END_STREAM, &[STATUS_200])]));
        assert!(!is_successful_call(&[(HEADERS, 0, &literal(LITERAL, ":status", "502"))]));
    }
}
