//! Counts a WebSocket as failed if its node closes it immediately after the upgrade.
//!
//! The node closes the TCP connection first whoever has ended the WebSocket (RFC 6455, section 7.1.1), so the first Close frame
//! decides.

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use kenger_judge::Attempt;
use kenger_types::outcome::Outcome;
use kenger_types::reason;
use tokio::time::{Sleep, sleep};

/// A WebSocket that stays open for this long is a success.
const OPEN_TIME_MIN: Duration = Duration::from_secs(1);
const CLOSE_OPCODE: u8 = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Peer {
    Client,
    Node,
}

/// Counts the outcome of the upgrade request when it is dropped.
pub(crate) struct WebSocketWatch {
    attempt: Option<Attempt>,
    node: String,
    deadline: Pin<Box<Sleep>>,
    /// By [`Peer`].
    frames: [FrameReader; 2],
    closed_by: Option<Peer>,
}

impl WebSocketWatch {
    pub(super) fn new(attempt: Attempt, node: &str) -> Self {
        Self {
            attempt: Some(attempt),
            node: node.to_owned(),
            deadline: Box::pin(sleep(OPEN_TIME_MIN)),
            frames: Default::default(),
            closed_by: None,
        }
    }

    /// Reads what a peer has sent. `None` is the end of its connection.
    pub(crate) fn observe(&mut self, sender: Peer, bytes: Option<&[u8]>) {
        if bytes.is_none_or(|bytes| self.frames[sender as usize].finds_close(bytes)) {
            self.closed_by.get_or_insert(sender);
        }
    }

    /// Returns whether the outcome is known. If not, wakes the task at the deadline.
    pub(crate) fn is_decided(&mut self, cx: &mut Context<'_>) -> bool {
        self.closed_by.is_some() || self.deadline.as_mut().poll(cx).is_ready()
    }
}

impl Drop for WebSocketWatch {
    fn drop(&mut self) {
        let Some(mut attempt) = self.attempt.take() else { return };
        if self.closed_by == Some(Peer::Node) {
            attempt.record_fault(reason::websocket_closed());
        }
        attempt.finish(Outcome::Success, &self.node);
    }
}

/// Follows the frame boundaries of one direction (RFC 6455, section 5.2).
#[derive(Default)]
struct FrameReader {
    /// The incomplete header, up to the payload length: at most 10 bytes.
    header: Vec<u8>,
    /// The rest of the masking key and the payload.
    remaining_bytes: u64,
}

impl FrameReader {
    fn finds_close(&mut self, mut bytes: &[u8]) -> bool {
        loop {
            let skipped = bytes.len().min(usize::try_from(self.remaining_bytes).unwrap_or(usize::MAX));
            self.remaining_bytes -= skipped as u64;
            let Some((byte, rest)) = bytes[skipped..].split_first() else { return false };
            bytes = rest;
            if self.header.is_empty() && byte & 0xf == CLOSE_OPCODE {
                return true;
            }

            self.header.push(*byte);
            let [_, second, extended @ ..] = self.header.as_slice() else { continue };
            let length = match (second & 0x7f, extended.len()) {
                (length @ ..126, _) => u64::from(length),
                (126, 2) | (_, 8) => extended.iter().fold(0, |length, byte| length << 8 | u64::from(*byte)),
                _ => continue,
            };
            self.remaining_bytes = length.saturating_add(if second & 0x80 == 0 { 0 } else { 4 });
            self.header.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_is_not_mistaken_for_a_close_frame() {
        for (header, rest_bytes) in [
            (&[0x89, 0][..], 0),
            (&[0x82, 0x88], 12),
            (&[0x82, 126, 1, 8], 264),
            (&[0x82, 0xff, 0, 0, 0, 0, 0, 1, 0, 0], 65_540),
        ] {
            let frames = [header, &vec![0x88; rest_bytes]].concat().repeat(2);
            for size in [1, 3, frames.len()] {
                let mut reader = FrameReader::default();
                assert!(!frames.chunks(size).any(|piece| reader.finds_close(piece)), "{header:?}");
                assert!(reader.finds_close(&[0x88, 0]), "{header:?}");
            }
        }
    }
}
