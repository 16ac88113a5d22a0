//! Measures whether a connection makes progress, however long the other member takes for a response.
//!
//! A connection that waits for a response and receives nothing sends a ping, which the other side's connection answers
//! immediately. It also confirms each part of a large request. So only a broken link or a frozen process is silent.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::SinkExt;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep};

use super::frame::{self, FrameWriter};
use super::message::{Request, UNAWAITED_ID};
use super::window::Window;
use crate::codec::Kind;

/// How often a connection is checked for silence.
const SILENCE_CHECK: Duration = Duration::from_millis(200);

/// Shared by the reader and the writer of a connection.
#[derive(Default)]
pub(super) struct Progress {
    state: Mutex<State>,
    receipt: Notify,
    ping_due: Notify,
}

#[derive(Default)]
struct State {
    window: Window,
    has_pinged: bool,
    /// Includes requests whose callers have given up.
    unanswered: u64,
    /// Cleared by each check for silence.
    has_received: bool,
    silent_since: Option<Instant>,
    /// When a receipt last made room for a further part of a request.
    advanced_at: Option<Instant>,
}

impl Progress {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn count_write(&self) {
        self.lock().window.count_write(Instant::now());
    }

    pub(super) fn count_arrival(&self) {
        let mut state = self.lock();
        state.has_received = true;
        state.silent_since = None;
    }

    pub(super) fn count_response(&self) {
        let mut state = self.lock();
        state.unanswered = state.unanswered.saturating_sub(1);
    }

    pub(super) fn count_receipt(&self, bytes: u64) {
        self.lock().window.confirm(bytes, Instant::now());
        self.receipt.notify_one();
    }

    /// Returns for how long a receipt has been overdue.
    pub(super) fn stalled_for(&self) -> Duration {
        self.lock().silent_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Returns when requests that had to wait for the link last moved on.
    pub(super) fn advanced_at(&self) -> Option<Instant> {
        self.lock().advanced_at
    }

    /// Returns when the connection has been silent for longer than `limit`.
    pub(super) async fn until_silent(&self, limit: Duration) {
        loop {
            sleep(SILENCE_CHECK).await;
            let mut state = self.lock();
            // The first ping measures the round trip, which is best done before there is work.
            if !state.has_pinged {
                self.ping_due.notify_one();
            }
            if std::mem::take(&mut state.has_received) || state.unanswered == 0 {
                continue;
            }

            match state.silent_since {
                Some(since) if since.elapsed() >= limit => return,
                Some(_) => {}
                None => {
                    state.silent_since = Some(Instant::now());
                    self.ping_due.notify_one();
                }
            }
        }
    }
}

/// Writes requests as fast as the [`Window`] allows.
pub(super) struct PacedWriter<'a> {
    pub(super) writer: FrameWriter,
    pub(super) progress: &'a Progress,
}

impl PacedWriter<'_> {
    /// Writes the frames from `outbox` until it closes or the stream breaks. Frames that wait at the same time are written
    /// together. Skips those whose id is no longer awaited, so that a retry does not queue behind its first attempt.
    pub(super) async fn run(
        mut self,
        mut outbox: mpsc::Receiver<(u64, Bytes)>,
        is_awaited: impl Fn(u64) -> bool,
    ) -> io::Result<()> {
        loop {
            let mut next = tokio::select! {
                biased;
                () = self.progress.ping_due.notified() => None,
                next = outbox.recv() => match next {
                    Some(next) => Some(next),
                    None => return SinkExt::<Bytes>::close(&mut self.writer).await,
                },
            };
            if next.is_none() || !self.progress.lock().has_pinged {
                self.ping()?;
            }

            // Tokio runs a woken task next. Yielding lets the other ready tasks add their frames to this system call.
            tokio::task::yield_now().await;
            while let Some((id, frame)) = next {
                if is_awaited(id) {
                    self.write(&frame).await?;
                }
                next = outbox.try_recv().ok();
            }

            if self.progress.lock().window.needs_ping(Instant::now()) {
                self.ping()?;
            }
            self.flush().await?;
        }
    }

    /// Waits only after the frame has begun, because it is an incomplete frame that makes the other side send a receipt.
    async fn write(&mut self, mut frame: &[u8]) -> io::Result<()> {
        self.progress.lock().unanswered += 1;
        self.buffer(&frame::length_prefix(frame)?);

        while !frame.is_empty() {
            let Some(piece_bytes) = self.progress.lock().window.next_piece(Instant::now()) else {
                self.flush().await?;
                self.progress.receipt.notified().await;
                self.progress.lock().advanced_at = Some(Instant::now());
                continue;
            };
            if self.writer.write_buffer().len() >= piece_bytes {
                self.flush().await?;
            }

            let (piece, rest) =
                frame.split_at(frame.len().min(piece_bytes - self.writer.write_buffer().len()));
            self.buffer(piece);
            frame = rest;
        }
        Ok(())
    }

    fn ping(&mut self) -> io::Result<()> {
        let ping = frame::seal(Kind::PeerRequest, &(UNAWAITED_ID, Request::Ping(Bytes::new())))?;
        self.buffer(&frame::length_prefix(&ping)?);
        self.buffer(&ping);

        let mut state = self.progress.lock();
        state.has_pinged = true;
        state.window.count_ping();
        Ok(())
    }

    fn buffer(&mut self, bytes: &[u8]) {
        self.writer.write_buffer_mut().extend_from_slice(bytes);
        self.progress.lock().window.count_sent(bytes.len());
    }

    async fn flush(&mut self) -> io::Result<()> {
        self.progress.count_write();
        SinkExt::<Bytes>::flush(&mut self.writer).await
    }
}
