//! Sends a snapshot to a follower in chunks, and resumes after an interruption.
//!
//! Each attempt begins with the snapshot's head, and continues after the last confirmed chunk. A follower that no longer has
//! the earlier chunks rejects the next one, and the transfer starts over.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use kenger_types::MemberId;
use kenger_types::log::THROTTLED;
use kenger_types::text::bytes;
use openraft::raft::SnapshotResponse;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

use crate::env::Env;
use crate::peer::{
    CallError, PeerAddress, Peers, PendingAnswer, Purpose, Request, Response, SnapshotChunk, SnapshotHead,
};
use crate::raft_types::TypeConfig;
use crate::storage::SnapshotFile;

/// An interruption loses the chunk in flight. So each attempt starts with a small one, and doubles the size from there.
const CHUNK_MIN_BYTES: usize = 16 << 10;
const CHUNK_MAX_BYTES: usize = 256 << 10;

/// A follower may take this long to store a chunk that it has received.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);

/// Raft would retry with its newest snapshot, and waste what has arrived. It gets the error only after this time without
/// progress.
const RESUME_WITHIN: Duration = Duration::from_secs(60);

const RESUME_PAUSE: Duration = Duration::from_millis(100);

/// The pause after a follower's second rejection in a row. It doubles with each further one. The first has none, because a
/// follower that has restarted rejects the next chunk.
const REJECTION_PAUSE_MIN: Duration = Duration::from_secs(1);
/// The longest pause if the follower rejects the head, which costs almost nothing.
const HEAD_REJECTION_PAUSE_MAX: Duration = Duration::from_secs(4);
/// The longest pause if chunks were sent in vain.
const REJECTION_PAUSE_MAX: Duration = Duration::from_secs(60);

/// Raft cancels a transfer whenever the leader loses its majority for a moment, so these outlive its tasks and terms. Clones
/// share them.
#[derive(Clone, Default)]
pub(super) struct Transfers {
    unfinished: Arc<Mutex<BTreeMap<MemberId, Transfer>>>,
    /// How many attempts in a row each follower has rejected, whatever the snapshot.
    rejections: Arc<Mutex<BTreeMap<MemberId, u32>>>,
}

struct Transfer {
    head: SnapshotHead,
    confirmed_bytes: u64,
    /// Raft has cancelled the transfer during this chunk, which still arrives unless the connection breaks.
    cancelled_chunk: Option<SentChunk>,
    started_at: Instant,
    advanced_at: Instant,
    is_interrupted: bool,
}

pub(super) struct SentChunk {
    answer: PendingAnswer,
    end: u64,
}

impl Transfers {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<MemberId, Transfer>> {
        self.unfinished.lock()
    }

    fn rejections(&self) -> MutexGuard<'_, BTreeMap<MemberId, u32>> {
        self.rejections.lock()
    }
}

pub(super) struct SnapshotSender<'a> {
    pub(super) env: &'a Env,
    pub(super) peers: &'a Peers,
    pub(super) transfers: &'a Transfers,
    pub(super) to: &'a PeerAddress,
    pub(super) head: SnapshotHead,
    pub(super) file: SnapshotFile,
    pub(super) in_flight: Option<SentChunk>,
}

impl SnapshotSender<'_> {
    /// Returns once the follower has installed the snapshot, which may take `install_timeout` after the last chunk.
    pub(super) async fn send(
        mut self,
        install_timeout: Duration,
    ) -> Result<SnapshotResponse<TypeConfig>, CallError> {
        self.transfers.lock().retain(|member, transfer| {
            *member != self.to.member || transfer.head.is_same_snapshot(&self.head)
        });

        loop {
            match self.attempt(install_timeout).await {
                Ok(response) => {
                    self.record_end();
                    return Ok(response);
                }
                Err(CallError::Refused(reason)) => {
                    // Raft would try again within half a second.
                    sleep(self.record_rejection(&reason)).await;
                    return Err(CallError::Refused(reason));
                }
                Err(error) => {
                    self.record_interruption(&error);
                    if !self.is_worth_resuming() {
                        return Err(error);
                    }
                }
            }
            sleep(RESUME_PAUSE).await;
        }
    }

    async fn attempt(
        &mut self,
        install_timeout: Duration,
    ) -> Result<SnapshotResponse<TypeConfig>, CallError> {
        let begin = Request::SnapshotBegin(self.head.clone());
        let mut answer = self.peers.send(self.to, Purpose::Snapshot, &begin).await?;
        self.check_response(&begin, answer.wait_after_transfer(self.env.now(), CHUNK_TIMEOUT).await)?;
        let mut offset = self.record_start();

        let mut chunk_bytes = CHUNK_MIN_BYTES;
        while offset < self.head.bytes {
            let bytes = self.read_chunk(offset, chunk_bytes).await?;
            let end = offset + bytes.len() as u64;
            self.send_chunk(SnapshotChunk { offset, bytes }, end).await?;
            self.record_progress(end);

            offset = end;
            chunk_bytes = (2 * chunk_bytes).min(CHUNK_MAX_BYTES);
        }

        let finish = Request::SnapshotFinish;
        match self.peers.call(self.to, Purpose::Snapshot, &finish, install_timeout).await? {
            Response::SnapshotInstalled(response) => Ok(response),
            other => Err(CallError::mismatch(finish.name(), &other)),
        }
    }

    async fn send_chunk(&mut self, chunk: SnapshotChunk, end: u64) -> Result<(), CallError> {
        let request = Request::SnapshotChunk(chunk);
        let answer = self.peers.send(self.to, Purpose::Snapshot, &request).await?;
        let sent = self.in_flight.insert(SentChunk { answer, end });
        let answer = sent.answer.wait_after_transfer(self.env.now(), CHUNK_TIMEOUT).await;
        self.in_flight = None;
        self.check_response(&request, answer)
    }

    fn check_response(
        &self,
        request: &Request,
        answer: Result<Response, CallError>,
    ) -> Result<(), CallError> {
        if matches!(answer, Err(CallError::TimedOut(_))) {
            self.peers.close(self.to, Purpose::Snapshot);
        }

        match answer? {
            Response::SnapshotContinue => Ok(()),
            other => Err(CallError::mismatch(request.name(), &other)),
        }
    }

    async fn read_chunk(&self, offset: u64, max_bytes: usize) -> Result<Bytes, CallError> {
        let file = self.file.clone();
        match self.env.disk_io().run(move |_| file.read_chunk(offset, max_bytes)).await {
            Ok(bytes) if bytes.is_empty() => {
                Err(CallError::NotSent("the snapshot is shorter than it was".to_owned()))
            }
            Ok(bytes) => Ok(Bytes::from(bytes)),
            Err(error) => Err(CallError::NotSent(format!("the snapshot cannot be read: {error}"))),
        }
    }

    /// Returns `None` unless this snapshot is the one whose head the follower has accepted last.
    fn with_transfer<T>(&self, action: impl FnOnce(&mut Transfer) -> T) -> Option<T> {
        let mut transfers = self.transfers.lock();
        transfers.get_mut(&self.to.member).filter(|known| known.head.is_same_snapshot(&self.head)).map(action)
    }

    fn is_worth_resuming(&self) -> bool {
        self.with_transfer(|transfer| {
            transfer.confirmed_bytes > 0 && transfer.advanced_at.elapsed() < RESUME_WITHIN
        })
        .unwrap_or(false)
    }

    /// Returns the offset at which the transfer continues.
    fn record_start(&self) -> u64 {
        if let Some(offset) = self.with_transfer(Transfer::resume_at) {
            return offset;
        }

        tracing::info!(
            "sending a snapshot of {} to member {}, which lacks entries that are no longer in the log",
            bytes(self.head.bytes),
            self.to.member
        );
        let now = self.env.now();
        let transfer = Transfer {
            head: self.head.clone(),
            confirmed_bytes: 0,
            cancelled_chunk: None,
            started_at: now,
            advanced_at: now,
            is_interrupted: false,
        };
        self.transfers.lock().insert(self.to.member, transfer);
        0
    }

    fn record_progress(&self, confirmed_bytes: u64) {
        self.with_transfer(|transfer| {
            if std::mem::take(&mut transfer.is_interrupted) {
                tracing::info!("the snapshot for member {} resumes {}", self.to.member, transfer.position());
            }
            transfer.confirmed_bytes = confirmed_bytes;
            transfer.advanced_at = self.env.now();
        });
    }

    /// Logs once for each interruption, however many attempts fail.
    fn record_interruption(&self, cause: &dyn Display) {
        self.with_transfer(|transfer| {
            if !std::mem::replace(&mut transfer.is_interrupted, true) {
                let position = transfer.position();
                tracing::warn!(
                    "the snapshot for member {} is interrupted {position}: {cause}",
                    self.to.member
                );
            }
        });
    }

    /// Returns the pause before the next attempt.
    fn record_rejection(&self, reason: &str) -> Duration {
        let wasted_bytes = self.with_transfer(|transfer| {
            transfer.is_interrupted = false;
            std::mem::take(&mut transfer.confirmed_bytes)
        });
        let pause_max = if wasted_bytes > Some(0) { REJECTION_PAUSE_MAX } else { HEAD_REJECTION_PAUSE_MAX };

        let mut rejections = self.transfers.rejections();
        let count = rejections.entry(self.to.member).or_default();
        let factor = count.checked_sub(1).map_or(0, |doublings| 2_u32.saturating_pow(doublings));
        let pause = REJECTION_PAUSE_MIN.saturating_mul(factor).min(pause_max);
        *count = count.saturating_add(1);

        tracing::warn!(
            target: THROTTLED,
            "member {} has rejected the snapshot, so the transfer starts over: {reason}",
            self.to.member
        );
        pause
    }

    fn record_end(&self) {
        self.transfers.rejections().remove(&self.to.member);
        if let Some(transfer) = self.transfers.lock().remove(&self.to.member) {
            tracing::info!(
                "the snapshot of {} has reached member {} after {:.1?}",
                bytes(self.head.bytes),
                self.to.member,
                transfer.started_at.elapsed()
            );
        }
    }
}

impl Drop for SnapshotSender<'_> {
    /// Raft cancels a transfer by dropping its future.
    fn drop(&mut self) {
        if let Some(chunk) = self.in_flight.take() {
            self.with_transfer(|transfer| transfer.cancelled_chunk = Some(chunk));
        }
        if self.with_transfer(|transfer| transfer.confirmed_bytes > 0) == Some(true) {
            self.record_interruption(&"this member no longer leads a majority");
        }
    }
}

impl Transfer {
    /// The follower responds in order, so a cancelled chunk is confirmed before the next attempt's head is.
    fn resume_at(&mut self) -> u64 {
        if let Some(mut chunk) = self.cancelled_chunk.take()
            && let Some(Ok(Response::SnapshotContinue)) = chunk.answer.wait().now_or_never()
        {
            self.confirmed_bytes = chunk.end;
        }
        self.confirmed_bytes
    }

    fn position(&self) -> String {
        format!("at {} of {}", bytes(self.confirmed_bytes), bytes(self.head.bytes))
    }
}
