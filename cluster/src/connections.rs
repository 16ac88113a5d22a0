//! A bound on open connections. When it is reached, idle connections are closed to make room.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// Most connections that are closed at a time. Finding the idle ones takes a look at all of them, so
/// it must not happen for each new connection.
const CLOSED_AT_ONCE_MAX: usize = 32;
/// Time for closed connections to end. Then idle ones are looked for again.
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(50);

/// The bound. Clones share it.
#[derive(Debug, Clone)]
pub struct ConnectionLimit(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// Names the clients in the log.
    of: &'static str,
    max: usize,
    free: Arc<Semaphore>,
    open: Mutex<BTreeMap<u64, Arc<Activity>>>,
    next_number: AtomicU64,
    started_at: Instant,
}

impl Shared {
    fn open(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Activity>>> {
        self.open.lock()
    }
}

impl ConnectionLimit {
    /// At most `max` connections `of` these clients.
    pub fn new(of: &'static str, max: usize) -> Self {
        let (free, open) = (Arc::new(Semaphore::new(max)), Mutex::default());
        Self(Arc::new(Shared {
            of,
            max,
            free,
            open,
            next_number: AtomicU64::new(0),
            started_at: Instant::now(),
        }))
    }

    /// Waits for the right to accept a connection. While all places are taken, closes the connections
    /// that have been idle for longest, those of unknown clients first.
    pub async fn place(&self) -> Place {
        loop {
            if let Some(place) = self.try_place() {
                return place;
            }
            self.close_idle();
            let free = Arc::clone(&self.0.free).acquire_owned();
            if let Ok(Ok(permit)) = timeout(LOOK_AGAIN_AFTER, free).await {
                return Place { limit: self.clone(), permit };
            }
        }
    }

    /// The same without waiting.
    pub fn try_place(&self) -> Option<Place> {
        let permit = Arc::clone(&self.0.free).try_acquire_owned().ok()?;
        Some(Place { limit: self.clone(), permit })
    }

    fn close_idle(&self) {
        let open = self.0.open();
        let mut idle: Vec<_> = open.values().filter(|activity| activity.is_idle()).collect();
        // As many as nginx closes: some at once, but never a large part of all.
        let count = CLOSED_AT_ONCE_MAX.min(1 + idle.len() / 8);
        if idle.len() > count {
            idle.select_nth_unstable_by_key(count, |activity| activity.rank());
            idle.truncate(count);
        }
        idle.iter().for_each(|activity| activity.close());
        let closed = idle.len();
        drop(open);
        let Shared { of, max, .. } = &*self.0;
        tracing::warn!(target: kenger_types::log::THROTTLED, closed, "{of} has {max} connections, which is the limit; closing idle ones");
    }
}

/// The right to accept one connection.
#[derive(Debug)]
pub struct Place {
    limit: ConnectionLimit,
    permit: OwnedSemaphorePermit,
}

impl Place {
    /// Counts a connection that was accepted just now.
    pub fn open(self) -> OpenConnection {
        let Self { limit: ConnectionLimit(shared), permit } = self;
        let number = shared.next_number.fetch_add(1, Ordering::Relaxed);
        let activity = Arc::new(Activity {
            started_at: shared.started_at,
            active_at_ms: AtomicU64::new(0),
            is_known: AtomicBool::new(false),
            uses: AtomicUsize::new(0),
            closing: CancellationToken::new(),
        });
        activity.touch();
        shared.open().insert(number, Arc::clone(&activity));
        OpenConnection { activity, number, shared, _permit: permit }
    }
}

/// An open connection. Its place is free when this is dropped.
#[derive(Debug)]
pub struct OpenConnection {
    /// Shared with the code that serves the connection.
    pub activity: Arc<Activity>,
    number: u64,
    shared: Arc<Shared>,
    _permit: OwnedSemaphorePermit,
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.shared.open().remove(&self.number);
    }
}

/// Decides which connection is closed first.
#[derive(Debug)]
pub struct Activity {
    started_at: Instant,
    /// Since `started_at`.
    active_at_ms: AtomicU64,
    is_known: AtomicBool,
    uses: AtomicUsize,
    closing: CancellationToken,
}

impl Activity {
    /// The client has just sent a whole request.
    pub fn touch(&self) {
        let now_ms = u64::try_from(self.started_at.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.active_at_ms.store(now_ms, Ordering::Relaxed);
    }

    /// The client has proved who it is: connections of others are closed first.
    pub fn recognize(&self) {
        self.is_known.store(true, Ordering::Relaxed);
    }

    /// Keeps the connection from being closed for others until the guard is dropped.
    pub fn in_use(self: &Arc<Self>) -> InUse {
        self.uses.fetch_add(1, Ordering::Relaxed);
        InUse(Arc::clone(self))
    }

    /// Returns the time of the last [`touch`](Self::touch), to compare connections.
    pub fn active_at_ms(&self) -> u64 {
        self.active_at_ms.load(Ordering::Relaxed)
    }

    /// Ends the connection, even if it is in use.
    pub fn close(&self) {
        self.closing.cancel();
    }

    /// Returns when the connection must be closed, because another one needs its place or its memory.
    pub async fn closing(&self) {
        self.closing.cancelled().await;
    }

    fn is_idle(&self) -> bool {
        self.uses.load(Ordering::Relaxed) == 0 && !self.closing.is_cancelled()
    }

    /// The lowest is closed first.
    fn rank(&self) -> (bool, u64) {
        (self.is_known.load(Ordering::Relaxed), self.active_at_ms())
    }
}

/// A connection that is in use.
#[derive(Debug)]
pub struct InUse(Arc<Activity>);

impl Drop for InUse {
    fn drop(&mut self) {
        self.0.touch();
        self.0.uses.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Opens a connection a moment after the one before, and ends it when the limit asks for that.
    async fn connect(limit: &ConnectionLimit) -> Arc<Activity> {
        let open = limit.place().await.open();
        let activity = Arc::clone(&open.activity);
        tokio::spawn(async move { open.activity.closing().await });
        tokio::time::sleep(Duration::from_millis(1)).await;
        activity
    }

    fn are_closing(connections: &[Arc<Activity>]) -> Vec<bool> {
        connections.iter().map(|activity| activity.closing.is_cancelled()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn the_connection_that_was_idle_for_longest_is_closed_and_known_clients_last() {
        let limit = ConnectionLimit::new("tests", 4);
        let mut connections = Vec::new();
        for _ in 0..4 {
            connections.push(connect(&limit).await);
        }
        connections[0].recognize();
        connections[1].touch();
        tokio::time::sleep(Duration::from_millis(1)).await;
        let in_use = connections[2].in_use();
        connections.push(connect(&limit).await);
        assert_eq!(are_closing(&connections), [false, false, false, true, false]);
        connections.push(connect(&limit).await);
        assert_eq!(are_closing(&connections), [false, true, false, true, false, false]);
        drop(in_use);
        for _ in 0..2 {
            connections.push(connect(&limit).await);
        }
        assert!(!connections[0].closing.is_cancelled() && !connections[2].closing.is_cancelled());
    }

    #[tokio::test(start_paused = true)]
    async fn without_an_idle_connection_a_new_one_waits() {
        let limit = ConnectionLimit::new("tests", 1);
        let first = connect(&limit).await;
        let in_use = first.in_use();
        let mut waiting = std::pin::pin!(limit.place());
        assert!(timeout(Duration::from_secs(5), waiting.as_mut()).await.is_err());
        drop(in_use);
        assert!(timeout(Duration::from_secs(1), waiting).await.is_ok());
    }
}
