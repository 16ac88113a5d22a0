//! The calling side of a connection. Many requests are under way at once, and their answers come in any
//! order.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use thiserror::Error;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::frame::{self, Arrivals, FrameReader, FrameWriter};
use super::handshake::Purpose;
use super::message::{Request, Response, UNAWAITED_ID};
use super::progress::{PacedWriter, Progress};
use crate::codec::Kind;

/// Most requests without an answer on one connection. Further ones wait.
const REQUESTS_IN_FLIGHT_MAX: usize = 1024;

/// Most frames that wait to be written.
const OUTBOX_FRAMES: usize = 64;

/// A request has no answer.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum CallError {
    /// There was no connection, so the request did not leave this member.
    #[error("{0}")]
    NotSent(String),
    /// The other member refused the request, and did not act on it.
    #[error("refused: {0}")]
    Refused(String),
    /// The request is larger than a frame and did not leave this member.
    #[error("the request is too large: {0}")]
    TooLarge(String),
    /// The connection broke before the answer came.
    #[error("the connection broke before the response: {0}")]
    Lost(String),
    /// No answer in time.
    #[error("no response within {} ms", .0.as_millis())]
    TimedOut(Duration),
    /// The answer belongs to another kind of request.
    #[error("{asked} got the unexpected response {answered}")]
    Mismatch { asked: &'static str, answered: &'static str },
}

impl CallError {
    pub(crate) const fn mismatch(asked: &'static str, response: &Response) -> Self {
        Self::Mismatch { asked, answered: response.name() }
    }

    /// Returns true if the other member has certainly not acted on the request.
    pub(crate) const fn nothing_happened(&self) -> bool {
        match self {
            CallError::NotSent(_) | CallError::Refused(_) | CallError::TooLarge(_) => true,
            CallError::Lost(_) | CallError::TimedOut(_) | CallError::Mismatch { .. } => false,
        }
    }
}

/// An authenticated connection to another member, for one purpose.
pub(super) struct Connection {
    next_id: AtomicU64,
    outbox: mpsc::Sender<(u64, Bytes)>,
    in_flight: Arc<Semaphore>,
    pending: Arc<Pending>,
    closed: CancellationToken,
}

impl Connection {
    /// Begins after the handshake. The connection ends when `stop` is cancelled, when the stream breaks, or after its
    /// [`silence_limit`].
    pub(super) fn start(
        (reader, writer): (FrameReader, FrameWriter),
        purpose: Purpose,
        stop: &CancellationToken,
    ) -> Self {
        let (outbox, frames) = mpsc::channel(OUTBOX_FRAMES);
        let closed = stop.child_token();
        let pending = Arc::new(Pending::default());
        tokio::spawn({
            let (pending, closed) = (Arc::clone(&pending), closed.clone());
            async move {
                let progress = &pending.progress;
                let writer = PacedWriter { writer, progress };
                let is_awaited = |id| pending.lock().answers.contains_key(&id);
                let reason = tokio::select! {
                    // After a pause of this process, what has arrived is read before the silence is judged.
                    biased;
                    () = closed.cancelled() => "closed on this side".to_owned(),
                    result = writer.run(frames, is_awaited) => match result {
                        Ok(()) => "closed on this side".to_owned(),
                        Err(error) => error.to_string(),
                    },
                    Err(error) = read_answers(reader, &pending) => error.to_string(),
                    () = progress.until_silent(silence_limit(purpose)) => {
                        "the peer has stopped responding".to_owned()
                    }
                };
                pending.close(reason);
                closed.cancel();
            }
        });
        Self {
            next_id: AtomicU64::new(0),
            outbox,
            in_flight: Arc::new(Semaphore::new(REQUESTS_IN_FLIGHT_MAX)),
            pending,
            closed,
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.is_cancelled()
    }

    /// See [`Progress::stalled_for`].
    pub(super) fn stalled_for(&self) -> Duration {
        self.pending.progress.stalled_for()
    }

    /// Queues a request, and waits while too many are under way. Requests leave in the order in which this
    /// method returns. If its future is dropped, the request was not sent.
    pub(super) async fn send(&self, request: &Request) -> Result<PendingAnswer, CallError> {
        let turn = Arc::clone(&self.in_flight).acquire_owned().await;
        let turn = turn.map_err(|_| CallError::NotSent("the connection is closed".to_owned()))?;
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let frame = frame::seal(Kind::PeerRequest, &(id, request))
            .map_err(|error| CallError::TooLarge(error.to_string()))?;
        let answer = self.pending.register(id, turn)?;
        let slot = self.outbox.reserve().await;
        slot.map_err(|_| CallError::NotSent(self.pending.close_reason()))?.send((id, frame));
        Ok(answer)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.closed.cancel();
    }
}

async fn read_answers(reader: FrameReader, pending: &Pending) -> io::Result<Infallible> {
    let mut arrivals = Arrivals::new(reader);
    loop {
        let frame = arrivals.next().await?;
        pending.progress.count_arrival();
        let Some(frame) = frame else { continue };

        let (id, response) = frame::unseal(Kind::PeerResponse, &frame)?;
        if let Response::Receipt { bytes, .. } = response {
            pending.progress.count_receipt(bytes);
        }
        if id != UNAWAITED_ID {
            pending.answer(id, response);
        }
    }
}

/// Returns how long a connection may receive nothing while a request waits. After a partition, a new connection works
/// sooner than TCP retransmits.
const fn silence_limit(purpose: Purpose) -> Duration {
    Duration::from_secs(match purpose {
        Purpose::Probe | Purpose::Control => 2,
        Purpose::Log | Purpose::Snapshot | Purpose::Client | Purpose::Lease => 4,
    })
}

/// A request that was sent. If it is dropped, the request may stay unsent, and the response is ignored.
pub(crate) struct PendingAnswer {
    id: u64,
    receiver: oneshot::Receiver<Response>,
    pending: Arc<Pending>,
    _turn: OwnedSemaphorePermit,
}

impl PendingAnswer {
    /// Waits for the answer. Cancel-safe.
    pub(crate) async fn wait(&mut self) -> Result<Response, CallError> {
        match (&mut self.receiver).await {
            Ok(Response::Refused(reason)) => Err(CallError::Refused(reason)),
            Ok(response) => Ok(response),
            Err(_) => Err(CallError::Lost(self.pending.close_reason())),
        }
    }

    /// As [`Self::wait`], for at most `limit` after `sent_at`. The time does not count in which a slow link is still
    /// transferring requests.
    pub(crate) async fn wait_after_transfer(
        &mut self,
        sent_at: Instant,
        limit: Duration,
    ) -> Result<Response, CallError> {
        let mut since = sent_at;
        loop {
            if let Ok(answer) = timeout_at(since + limit, self.wait()).await {
                return answer;
            }
            since = self
                .pending
                .progress
                .advanced_at()
                .filter(|at| *at > since)
                .ok_or(CallError::TimedOut(limit))?;
        }
    }
}

impl Drop for PendingAnswer {
    fn drop(&mut self) {
        self.pending.lock().answers.remove(&self.id);
    }
}

#[derive(Default)]
struct Pending {
    waiting: Mutex<Waiting>,
    progress: Progress,
}

#[derive(Default)]
struct Waiting {
    /// By request id.
    answers: BTreeMap<u64, oneshot::Sender<Response>>,
    closed: Option<String>,
}

impl Pending {
    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock()
    }

    fn register(self: &Arc<Self>, id: u64, turn: OwnedSemaphorePermit) -> Result<PendingAnswer, CallError> {
        let (sender, receiver) = oneshot::channel();
        let mut waiting = self.lock();
        if let Some(reason) = &waiting.closed {
            return Err(CallError::NotSent(reason.clone()));
        }
        waiting.answers.insert(id, sender);
        Ok(PendingAnswer { id, receiver, pending: Arc::clone(self), _turn: turn })
    }

    fn answer(&self, id: u64, response: Response) {
        self.progress.count_response();
        let sender = self.lock().answers.remove(&id);
        // There is none if the caller has given up.
        if let Some(sender) = sender {
            let _ = sender.send(response);
        }
    }

    /// Ends all requests under way without an answer.
    fn close(&self, reason: String) {
        let mut waiting = self.lock();
        waiting.closed.get_or_insert(reason);
        waiting.answers.clear();
    }

    fn close_reason(&self) -> String {
        self.lock().closed.clone().unwrap_or_else(|| "the connection is closed".to_owned())
    }
}
