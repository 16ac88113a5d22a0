//! Group commit: writes that arrive while an earlier group is replicated go to Raft together.
//!
//! A group shares its messages, its sync on each member and its publication, which cost more than a command does.
//! Each write keeps its own log entry and result. A write that finds no group in flight is not delayed.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

/// The next group does not wait for one of this size, because a larger one would save little.
const GROUP_MAX_WRITES: usize = 256;
/// Maximum wait for the previous group. With slower links or disks, several groups are in flight.
const GROUP_WAIT_MAX: Duration = Duration::from_millis(10);

/// Submits writes in groups, in the order of their arrival. Dropping it ends its task.
pub(super) struct GroupCommit<W> {
    /// The proposer's permits bound it.
    queue: mpsc::UnboundedSender<(W, oneshot::Receiver<()>)>,
}

/// Held until a write has its result.
pub(super) struct InFlight {
    _ended: oneshot::Sender<()>,
}

impl<W: Send + 'static> GroupCommit<W> {
    pub(super) fn start<F: Future<Output = ()> + Send>(
        submit: impl Fn(Vec<W>) -> F + Send + 'static,
    ) -> Self {
        let (queue, mut waiting) = mpsc::unbounded_channel::<(W, oneshot::Receiver<()>)>();
        tokio::spawn(async move {
            let mut group = Vec::new();
            while waiting.recv_many(&mut group, GROUP_MAX_WRITES).await > 0 {
                let is_full = group.len() == GROUP_MAX_WRITES;
                let (writes, mut ends): (Vec<_>, Vec<_>) = group.drain(..).unzip();
                submit(writes).await;

                if !is_full && let Some(last_ended) = ends.pop() {
                    let _ = timeout(GROUP_WAIT_MAX, last_ended).await;
                }
            }
        });
        Self { queue }
    }

    /// Queues a write, or drops it if the runtime is shutting down.
    pub(super) fn push(&self, write: W) -> InFlight {
        let (sender, ended) = oneshot::channel();
        let _ = self.queue.send((write, ended));
        InFlight { _ended: sender }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    /// Also returns the submitted groups, each with its time since the start.
    fn recording() -> (GroupCommit<usize>, mpsc::UnboundedReceiver<(Vec<usize>, Duration)>) {
        let started = Instant::now();
        let (sender, groups) = mpsc::unbounded_channel();
        let commit = GroupCommit::start(move |group| {
            sender.send((group, started.elapsed())).unwrap();
            async {}
        });
        (commit, groups)
    }

    #[tokio::test(start_paused = true)]
    async fn lone_writes_are_not_delayed() {
        let (commit, mut groups) = recording();
        for write in 0..3 {
            let _in_flight = commit.push(write);
            assert_eq!(groups.recv().await, Some((vec![write], Duration::ZERO)));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn writes_wait_for_the_previous_group_but_not_for_long() {
        let (commit, mut groups) = recording();
        let first = commit.push(1);
        groups.recv().await.unwrap();

        let pause = Duration::from_millis(2);
        let _second = commit.push(2);
        sleep(pause).await;
        let _stuck = commit.push(3);
        drop(first);
        assert_eq!(groups.recv().await, Some((vec![2, 3], pause)));

        let _fourth = commit.push(4);
        assert_eq!(groups.recv().await, Some((vec![4], pause + GROUP_WAIT_MAX)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_group_delays_no_other() {
        let (commit, mut groups) = recording();
        let _in_flight: Vec<_> = (0..=GROUP_MAX_WRITES).map(|write| commit.push(write)).collect();

        assert_eq!(groups.recv().await, Some(((0..GROUP_MAX_WRITES).collect(), Duration::ZERO)));
        assert_eq!(groups.recv().await, Some((vec![GROUP_MAX_WRITES], Duration::ZERO)));
    }
}
