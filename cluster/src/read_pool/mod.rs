//! Dedicated threads for reads, so that the main runtime stays free for Raft, heartbeats and writes (invariant 57).
//!
//! A client connection is a *hosted* task. It starts on the main runtime, and moves to the pool as a whole for the duration of a
//! read. So everything that the read causes happens there: wake-ups, rendering, encryption and writing to the socket.
//! Whatever it spawns meanwhile runs there, too.
//!
//! Thousands of connections could still fill the main runtime's queue with handshakes and request heads. So they take turns
//! there, unless their latest request is a heartbeat or a write.

mod budget;

use std::cell::Cell;
use std::future::{poll_fn, ready};
use std::io;
use std::num::NonZero;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use futures_util::future::poll_immediate;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::task::AbortOnDropHandle;

use crate::env::Workers;
use budget::Budget;

/// With fewer, one long rendering would stop all event streams.
const THREADS_MIN: usize = 2;
/// Maximum number of blocking threads that may wait for a client. The pool has these in addition to one per core.
pub const DOWNLOADS_MAX: usize = 4;

/// A read of more nodes and namespaces is never done on the main runtime.
pub const LOOKUP_MAX_ITEMS: usize = 128;
/// The budgets of the main runtime. Each takes about a millisecond or less.
const ITEMS_PER_THREAD: usize = 512;
const POLLS_PER_THREAD: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Side {
    Main,
    Pool,
}

/// The queue in which a task waits for the main runtime, chosen by its latest request.
#[derive(Debug, Clone, Copy)]
pub enum Lane {
    /// It has sent none yet. Some clients connect anew for each heartbeat.
    New,
    Reader,
    /// It does not wait.
    Urgent,
}

struct Placement {
    current: Side,
    /// For the next poll.
    next: Cell<Side>,
    lane: Cell<Lane>,
}

tokio::task_local! {
    static PLACEMENT: Placement;
}

pub struct ReadPool {
    /// `None` in a simulation, where no task moves.
    runtime: Option<Runtime>,
    new_polls: Arc<Budget>,
    reader_polls: Arc<Budget>,
    items: Arc<Budget>,
}

impl ReadPool {
    /// Must be called on the main runtime.
    pub(crate) fn start(workers: Workers) -> io::Result<Self> {
        let build = || {
            let threads = std::thread::available_parallelism().map_or(1, NonZero::get).max(THREADS_MIN);
            Builder::new_multi_thread()
                .thread_name("kenger-read")
                .worker_threads(threads)
                .max_blocking_threads(threads + DOWNLOADS_MAX)
                .enable_all()
                .build()
        };
        let runtime = (workers == Workers::Threads).then(build).transpose()?;
        Ok(Self {
            runtime,
            new_polls: Budget::per_thread(POLLS_PER_THREAD),
            reader_polls: Budget::per_thread(POLLS_PER_THREAD),
            items: Budget::per_thread(ITEMS_PER_THREAD),
        })
    }

    /// Returns the runtime for tasks that only read.
    pub fn handle(&self) -> Handle {
        self.runtime.as_ref().map_or_else(Handle::current, |runtime| runtime.handle().clone())
    }

    /// Runs a task that may [`enter`] and [`leave`] the pool.
    pub async fn host<T: Send + 'static>(
        &self,
        mut task: Pin<Box<impl Future<Output = T> + Send + 'static>>,
    ) -> T {
        let Some(runtime) = &self.runtime else { return task.await };
        let mut lane = Lane::New;
        loop {
            if let Some(output) = run_on(Side::Main, lane, || self.take_turn(), task.as_mut()).await {
                return output;
            }

            lane = Lane::Reader;
            let moved = runtime.spawn(async move {
                run_on(Side::Pool, lane, || ready(()), task.as_mut()).await.ok_or(task)
            });
            task = match AbortOnDropHandle::new(moved).await {
                Ok(Ok(output)) => return output,
                Ok(Err(unfinished)) => unfinished,
                // Nothing cancels it while the pool exists.
                Err(error) => std::panic::resume_unwind(error.into_panic()),
            };
        }
    }

    async fn take_turn(&self) {
        match PLACEMENT.with(|placement| placement.lane.get()) {
            Lane::New => self.new_polls.spend_one().await,
            Lane::Reader => self.reader_polls.spend_one().await,
            Lane::Urgent => {}
        }
    }

    /// Enters the pool, unless the read is small and the main runtime has time for it. Moving costs more than such a lookup.
    pub async fn admit_lookup(&self, items: usize) {
        let is_on_main = PLACEMENT.try_with(|placement| placement.current) == Ok(Side::Main);
        if !(is_on_main && items <= LOOKUP_MAX_ITEMS && self.items.try_spend(items as u32)) {
            enter().await;
        }
    }
}

impl Drop for ReadPool {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Polls a task until it ends. Returns `None` if it asks for the other side.
async fn run_on<F: Future, T: Future<Output = ()>>(
    side: Side,
    lane: Lane,
    take_turn: impl Fn() -> T,
    mut task: Pin<&mut F>,
) -> Option<F::Output> {
    let polling = async {
        loop {
            take_turn().await;
            match poll_immediate(task.as_mut()).await {
                None if PLACEMENT.with(|placement| placement.next.get()) == side => woken().await,
                output => return output,
            }
        }
    };
    let placement = Placement { current: side, next: Cell::new(side), lane: Cell::new(lane) };
    PLACEMENT.scope(placement, polling).await
}

/// Waits for the next poll, whatever causes it.
fn woken() -> impl Future<Output = ()> {
    let mut is_first = true;
    poll_fn(move |_| if std::mem::take(&mut is_first) { Poll::Pending } else { Poll::Ready(()) })
}

/// Continues the calling task in the pool. Does nothing unless the task is [hosted](ReadPool::host).
pub async fn enter() {
    poll_fn(|context| {
        let must_move = PLACEMENT.try_with(|placement| {
            placement.next.set(Side::Pool);
            placement.current == Side::Main
        });
        if must_move != Ok(true) {
            return Poll::Ready(());
        }
        // Some combinators poll only the futures that were woken.
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Returns the calling task to the main runtime when it next waits.
pub fn leave() {
    let _ = PLACEMENT.try_with(|placement| placement.next.set(Side::Main));
}

pub fn set_lane(lane: Lane) {
    let _ = PLACEMENT.try_with(|placement| placement.lane.set(lane));
}

/// Returns true between [`enter`] and [`leave`].
pub fn is_entered() -> bool {
    PLACEMENT.try_with(|placement| placement.next.get()) == Ok(Side::Pool)
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures_util::future::join_all;
    use tokio::sync::oneshot;
    use tokio::task::yield_now;

    use super::*;

    fn is_pool_thread() -> bool {
        std::thread::current().name() == Some("kenger-read")
    }

    async fn moves(pool: &Arc<ReadPool>, items: usize) -> bool {
        let of_task = Arc::clone(pool);
        let lookup = async move {
            of_task.admit_lookup(items).await;
            is_pool_thread()
        };
        pool.host(Box::pin(lookup)).await
    }

    #[tokio::test]
    async fn a_task_is_in_the_pool_from_entering_to_leaving_except_in_a_simulation() {
        for (workers, expected) in [(Workers::Threads, true), (Workers::Inline, false)] {
            let task = async {
                let before = is_pool_thread();
                enter().await;
                yield_now().await;
                let during = is_pool_thread();
                leave();
                yield_now().await;
                [before, during, is_pool_thread()]
            };
            assert_eq!(
                ReadPool::start(workers).unwrap().host(Box::pin(task)).await,
                [false, expected, false]
            );
        }
    }

    #[tokio::test]
    async fn only_large_lookups_and_those_beyond_the_budget_move() {
        let pool = Arc::new(ReadPool::start(Workers::Threads).unwrap());
        assert!(moves(&pool, LOOKUP_MAX_ITEMS + 1).await);
        for _ in 0..1_000 {
            assert!(!moves(&pool, 10).await);
            yield_now().await;
        }

        let storm = join_all((0..POLLS_PER_THREAD / 2).map(|_| moves(&pool, LOOKUP_MAX_ITEMS))).await;
        assert!(storm.iter().filter(|has_moved| !**has_moved).count() <= ITEMS_PER_THREAD / LOOKUP_MAX_ITEMS);
    }

    #[tokio::test]
    async fn an_urgent_task_overtakes_those_that_take_turns() {
        let pool = Arc::new(ReadPool::start(Workers::Threads).unwrap());
        let spawn_other =
            |pool: Arc<ReadPool>| tokio::spawn(async move { pool.host(Box::pin(async {})).await });

        let of_task = Arc::clone(&pool);
        let urgent = async move {
            set_lane(Lane::Urgent);
            let others: Vec<_> = (0..1_000).map(|_| spawn_other(Arc::clone(&of_task))).collect();
            tokio::spawn(async {}).await.unwrap();
            assert!(others.iter().filter(|other| other.is_finished()).count() < 100);
            join_all(others).await;
        };
        pool.host(Box::pin(urgent)).await;
    }

    #[tokio::test]
    async fn dropping_the_host_ends_a_task_in_the_pool() {
        let pool = ReadPool::start(Workers::Threads).unwrap();
        let (entered, has_entered) = oneshot::channel();
        let (alive, has_ended) = oneshot::channel::<()>();
        let task = async move {
            let _alive = alive;
            enter().await;
            entered.send(()).unwrap();
            pending::<()>().await;
        };

        tokio::select! {
            () = pool.host(Box::pin(task)) => unreachable!(),
            _ = has_entered => {}
        }
        assert!(has_ended.await.is_err());
    }
}
