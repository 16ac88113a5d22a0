//! Receives a snapshot from the leader and installs it. What has arrived outlives the connection, so that the leader can
//! resume the transfer.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kenger_types::log::THROTTLED;
use kenger_types::problem::{Problem, Subject};
use kenger_types::text::bytes;
use kenger_types::{MemberId, reason};
use openraft::Snapshot;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

use super::replica::Replica;
use crate::fatal::FirstFatalError;
use crate::leader::LeaderContact;
use crate::peer::{LocalMember, Response, SnapshotChunk, SnapshotHead};
use crate::raft::Raft;
use crate::storage::{SnapshotFile, SnapshotReceiver, Snapshots};

/// A transfer is listed as a problem for this time after its last chunk, which covers an outage of the link.
const LISTED_FOR: Duration = Duration::from_secs(30);

/// A snapshot that could not be stored is listed for this time, which covers the leader's longest pause.
const FAILURE_LISTED_FOR: Duration = Duration::from_secs(120);

/// An unfinished snapshot is deleted after this time without a chunk.
const KEPT_FOR: Duration = Duration::from_secs(300);

const EXPIRY_INTERVAL: Duration = Duration::from_secs(30);

const NOT_BEGUN: &str = "no snapshot was begun";

/// What a connection has announced. Its vote counts only for this connection: an older one may deliver its requests late.
#[derive(Clone)]
pub(super) struct Offer {
    pub(super) from: MemberId,
    pub(super) head: SnapshotHead,
}

impl Offer {
    fn is_same_file(&self, other: &Self) -> bool {
        self.from == other.from && self.head.is_same_snapshot(&other.head)
    }
}

/// The one snapshot that this member is receiving.
pub(super) struct IncomingSnapshot {
    local: Arc<LocalMember>,
    snapshots: Snapshots,
    raft: Raft,
    contact: Arc<LeaderContact>,
    fatal: Arc<FirstFatalError>,
    /// Locked during each request, so that a resumed transfer waits for the interrupted one's last step.
    receiver: tokio::sync::Mutex<Option<SnapshotReceiver>>,
    /// Describes `receiver`, and changes only under its lock. It can be read while the disk is busy.
    progress: Mutex<Option<Progress>>,
    /// Lasts until a transfer gets further, so that the problem does not end with each new attempt.
    failure: Mutex<Option<Failure>>,
}

/// Why this member's disk has not stored a snapshot.
struct Failure {
    head: SnapshotHead,
    cause: String,
    is_disk_full: bool,
    stored_bytes: u64,
    at: Instant,
}

struct Progress {
    offer: Offer,
    received_bytes: u64,
    advanced_at: Instant,
}

impl IncomingSnapshot {
    pub(super) fn new(replica: &Replica, contact: Arc<LeaderContact>, fatal: Arc<FirstFatalError>) -> Self {
        Self {
            local: Arc::clone(&replica.local),
            snapshots: replica.store.snapshots.clone(),
            raft: replica.raft.clone(),
            contact,
            fatal,
            receiver: tokio::sync::Mutex::default(),
            progress: Mutex::default(),
            failure: Mutex::default(),
        }
    }

    fn progress(&self) -> MutexGuard<'_, Option<Progress>> {
        self.progress.lock()
    }

    fn failure(&self) -> MutexGuard<'_, Option<Failure>> {
        self.failure.lock()
    }

    /// Records an error of the disk, and returns the response for the leader.
    fn fail(&self, offer: Offer, stored_bytes: u64, error: &io::Error) -> Response {
        let size = bytes(offer.head.bytes);
        tracing::warn!(target: THROTTLED, %error, "cannot store the snapshot of {size} from member {}", offer.from);

        *self.progress() = None;
        *self.failure() = Some(Failure {
            head: offer.head,
            cause: error.to_string(),
            is_disk_full: error.kind() == io::ErrorKind::StorageFull,
            stored_bytes,
            at: self.local.env.now(),
        });
        Response::Refused(format!("the snapshot cannot be stored: {error}"))
    }

    /// Fails if the disk was full, and still lacks the space. The free space alone proves nothing: root may use more, and a file
    /// system may compress.
    async fn check_space(&self, needed_bytes: u64) -> io::Result<()> {
        if !self.failure().as_ref().is_some_and(|failure| failure.is_disk_full) {
            return Ok(());
        }

        let directory = self.local.identity.directory().to_owned();
        match self.local.env.disk_io().run(move |disk| disk.space(&directory)).await {
            Ok(Some(space)) if space.free_bytes < needed_bytes => {
                let cause = format!("its disk has only {} of free space", bytes(space.free_bytes));
                Err(io::Error::new(io::ErrorKind::StorageFull, cause))
            }
            _ => Ok(()),
        }
    }

    fn is_receiving(&self, offer: &Offer) -> bool {
        self.progress().as_ref().is_some_and(|progress| progress.offer.is_same_file(offer))
    }

    pub(super) async fn begin(&self, offer: Offer) -> Response {
        let mut receiver = self.receiver.lock().await;
        let (from, size) = (offer.from, bytes(offer.head.bytes));
        if !self.is_receiving(&offer) {
            *receiver = None;
            if self.installed(&offer).is_some() {
                *self.progress() = None;
                return Response::SnapshotContinue;
            }
            if let Err(error) = self.check_space(offer.head.bytes).await {
                return self.fail(offer, 0, &error);
            }
            tracing::info!("receiving a snapshot of {size} from member {from}");
        } else if let Some(receiver) = &*receiver {
            let received = bytes(receiver.received_bytes());
            tracing::info!(
                "the snapshot from member {from} was interrupted; {received} of {size} have arrived"
            );
        }

        let received_bytes = receiver.as_ref().map_or(0, SnapshotReceiver::received_bytes);
        let advanced_at = self.local.env.now();
        *self.progress() = Some(Progress { offer: offer.clone(), received_bytes, advanced_at });
        if receiver.is_none() {
            match self.snapshots.receive().await {
                Ok(created) => *receiver = Some(created),
                Err(error) => return self.fail(offer, 0, &error),
            }
        }
        Response::SnapshotContinue
    }

    pub(super) async fn write_chunk(&self, offer: Option<Offer>, chunk: SnapshotChunk) -> Response {
        let mut slot = self.receiver.lock().await;
        let Some(offer) = offer else { return Response::Refused(NOT_BEGUN.to_owned()) };
        let Some(receiver) = slot.as_mut().filter(|_| self.is_receiving(&offer)) else {
            let is_needless = self.installed(&offer).is_some();
            return if is_needless {
                Response::SnapshotContinue
            } else {
                Response::Refused(NOT_BEGUN.to_owned())
            };
        };

        let is_in_order = chunk.offset <= receiver.received_bytes();
        let end = chunk.offset.saturating_add(chunk.bytes.len() as u64);
        if let Err(error) = receiver.write_chunk(chunk.offset, chunk.bytes).await {
            *slot = None;
            return match is_in_order {
                true => self.fail(offer, end, &error),
                // This member has restarted, or has deleted the earlier chunks.
                false => Response::Refused(format!("a chunk of the snapshot was not stored: {error}")),
            };
        }

        let received_bytes = receiver.received_bytes();
        self.failure().take_if(|failure| received_bytes > failure.stored_bytes);
        *self.progress() = Some(Progress { offer, received_bytes, advanced_at: self.local.env.now() });
        Response::SnapshotContinue
    }

    pub(super) async fn install(&self, offer: Option<Offer>) -> Response {
        let mut slot = self.receiver.lock().await;
        let Some(offer) = offer else { return Response::Refused(NOT_BEGUN.to_owned()) };
        let Some(receiver) = slot.take_if(|_| self.is_receiving(&offer)) else {
            // The response to the last attempt was lost. Raft ignores a snapshot that it has, and still checks the vote.
            return match self.installed(&offer) {
                Some(file) => self.pass_to_raft(offer.head, file).await,
                None => Response::Refused(NOT_BEGUN.to_owned()),
            };
        };

        let received = receiver.received_bytes();
        if received != offer.head.bytes {
            return Response::Refused(format!(
                "{received} of {} bytes of the snapshot were received",
                offer.head.bytes
            ));
        }
        let response = match receiver.finish().await {
            Ok(file) => self.pass_to_raft(offer.head.clone(), file).await,
            // Written by a newer release: this member cannot follow the leader any more.
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                let reason = format!("the snapshot cannot be used: {error}");
                self.fatal.report(&reason);
                return Response::Refused(reason);
            }
            Err(error) => return self.fail(offer, received, &error),
        };

        *self.progress() = None;
        *self.failure() = None;
        if self.installed(&offer).is_some() {
            tracing::info!(
                "installed the snapshot of {} from member {}",
                bytes(offer.head.bytes),
                offer.from
            );
        }
        response
    }

    /// Returns the problem that says how far the transfer is, or why it fails. `applied` is the index of the last applied entry.
    pub(super) fn problem(&self, me: MemberId, applied: Option<u64>) -> Option<Problem> {
        // Another leader may still have had the missing entries.
        let is_needed = |head: &SnapshotHead| applied < head.meta.last_log_id.map(|last| last.index());

        if let Some(Failure { head, cause, at, .. }) = &*self.failure()
            && is_needed(head)
            && at.elapsed() < FAILURE_LISTED_FOR
        {
            let size = bytes(head.bytes);
            let not_stored = reason::snapshot_not_stored(me.0, &size, cause);
            return Some(Problem::new(Subject::Member, me, not_stored, reason::make_room_for_snapshot(size)));
        }

        let progress = self.progress();
        let Progress { offer: Offer { from, head }, received_bytes, advanced_at } = progress.as_ref()?;
        (is_needed(head) && advanced_at.elapsed() < LISTED_FOR).then(|| {
            let receiving =
                reason::receiving_snapshot(me.0, from.0, bytes(*received_bytes), bytes(head.bytes));
            Problem::new(Subject::Member, me, receiving, reason::let_transfer_finish(from.0))
        })
    }

    /// Deletes an unfinished snapshot that no leader resumes, or when the member stops.
    pub(super) async fn delete_abandoned(self: Arc<Self>) {
        loop {
            let is_stopping = self.local.stop.run_until_cancelled(sleep(EXPIRY_INTERVAL)).await.is_none();
            let mut receiver = self.receiver.lock().await;
            if is_stopping {
                *receiver = None;
                return;
            }

            let abandoned = self.progress().take_if(|progress| progress.advanced_at.elapsed() >= KEPT_FOR);
            if let Some(Progress { offer, .. }) = abandoned
                && receiver.take().is_some()
            {
                tracing::info!("deleted the unfinished snapshot from member {}", offer.from);
            }
        }
    }

    /// Returns this member's current snapshot, if it has the offered state.
    fn installed(&self, offer: &Offer) -> Option<SnapshotFile> {
        let current = self.snapshots.current()?;
        (current.meta == offer.head.meta).then_some(current.file)
    }

    async fn pass_to_raft(&self, head: SnapshotHead, file: SnapshotFile) -> Response {
        let at = self.local.env.now();
        let snapshot = Snapshot { meta: head.meta, snapshot: file };
        match self.raft.install_full_snapshot(head.vote, snapshot).await {
            Ok(response) => {
                if response.vote == head.vote {
                    self.contact.accepted(head.vote, at);
                }
                Response::SnapshotInstalled(response)
            }
            Err(error) => Response::Refused(error.to_string()),
        }
    }
}
