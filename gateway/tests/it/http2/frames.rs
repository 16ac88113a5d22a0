//! A peer that sends exactly the frames that a test specifies (RFC 9113, section 6).

use std::net::SocketAddr;

use h2::Reason;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub(super) const DATA: u8 = 0;
pub(super) const HEADERS: u8 = 1;
pub(super) const RST_STREAM: u8 = 3;
pub(super) const SETTINGS: u8 = 4;
pub(super) const PING: u8 = 6;
pub(super) const GOAWAY: u8 = 7;
pub(super) const CONTINUATION: u8 = 9;

pub(super) const END_STREAM: u8 = 1;
pub(super) const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

#[derive(Debug)]
pub(super) struct Frame {
    pub(super) kind: u8,
    pub(super) stream: u32,
    pub(super) payload: Vec<u8>,
}

pub(super) fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Encodes short fields as literals (RFC 7541, section 6.2.2).
pub(super) fn headers(stream: u32, flags: u8, fields: &[(&str, &str)]) -> Vec<u8> {
    let string = |text: &str| [&[u8::try_from(text.len()).unwrap()], text.as_bytes()].concat();
    let block: Vec<_> =
        fields.iter().flat_map(|(name, value)| [vec![0], string(name), string(value)].concat()).collect();
    frame(HEADERS, flags | END_HEADERS, stream, &block)
}

/// The head of a POST. Pseudo-headers among the fields replace the default ones.
pub(super) fn post(stream: u32, flags: u8, fields: &[(&str, &str)]) -> Vec<u8> {
    let mut all = vec![(":method", "POST"), (":scheme", "http"), (":authority", "a.test"), (":path", "/")];
    all.retain(|(name, _)| fields.iter().all(|(other, _)| name != other));
    all.extend(fields);
    headers(stream, flags, &all)
}

pub(super) fn cancel(stream: u32) -> Vec<u8> {
    frame(RST_STREAM, 0, stream, &u32::from(Reason::CANCEL).to_be_bytes())
}

pub(super) struct RawPeer(TcpStream);

impl RawPeer {
    pub(super) async fn connect(address: SocketAddr) -> Self {
        let mut peer = Self(TcpStream::connect(address).await.unwrap());
        peer.send(PREFACE).await;
        peer.exchange_settings().await
    }

    pub(super) async fn accept(mut tcp: TcpStream) -> Self {
        tcp.read_exact(&mut [0; PREFACE.len()]).await.unwrap();
        Self(tcp).exchange_settings().await
    }

    async fn exchange_settings(mut self) -> Self {
        self.0.set_nodelay(true).unwrap();
        self.send(&frame(SETTINGS, 0, 0, &[])).await;
        self.until(&[SETTINGS]).await.unwrap();
        self.send(&frame(SETTINGS, ACK, 0, &[])).await;
        self
    }

    /// If the gateway has closed the connection, the next read shows it.
    pub(super) async fn send(&mut self, frames: &[u8]) {
        let _ = self.0.write_all(frames).await;
    }

    /// Returns the next frame of one of these kinds, or `None` at the end of the connection.
    pub(super) async fn until(&mut self, kinds: &[u8]) -> Option<Frame> {
        loop {
            let mut head = [0; 9];
            self.0.read_exact(&mut head).await.ok()?;
            let [high, middle, low, kind, _, stream @ ..] = head;
            let mut payload = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
            self.0.read_exact(&mut payload).await.ok()?;
            if kinds.contains(&kind) {
                return Some(Frame { kind, stream: u32::from_be_bytes(stream), payload });
            }
        }
    }

    /// Waits until the gateway has read everything so far. Returns `false` if it ends the connection instead.
    pub(super) async fn ping(&mut self) -> bool {
        self.send(&frame(PING, 0, 0, &[0; 8])).await;
        self.until(&[PING, GOAWAY]).await.is_some_and(|frame| frame.kind == PING)
    }

    /// Returns the last stream id and the reason of the next GOAWAY.
    pub(super) async fn go_away(&mut self) -> (u32, Reason) {
        let payload = self.until(&[GOAWAY]).await.expect("no GOAWAY").payload;
        let number = |at: usize| u32::from_be_bytes(payload[at..at + 4].try_into().unwrap());
        (number(0), number(4).into())
    }

    pub(super) async fn closed(&mut self) {
        self.until(&[]).await;
    }
}
