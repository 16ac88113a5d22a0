//! Lets concurrent readers share a request to the leader or the disk.
//!
//! Readers that come during a round wait for the next one. They cannot join the round that has begun, because a write
//! or a heartbeat may have been acknowledged since.

use futures_util::FutureExt;
use tokio::sync::{mpsc, oneshot};

use crate::error::ReadError;

/// Maximum number of readers that wait for a round.
const READS_WAITING_MAX: usize = 16_384;

type Waiter<T> = oneshot::Sender<Result<T, ReadError>>;

/// A round makes one request for the queries `Q` of all its readers. The task ends with the last clone.
#[derive(Clone)]
pub(crate) struct Rounds<Q, T> {
    waiters: mpsc::Sender<(Q, Waiter<T>)>,
}

impl<Q: Send + 'static, T: Clone + Send + 'static> Rounds<Q, T> {
    pub(crate) fn start<F>(ask: impl Fn(Vec<Q>) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<T, ReadError>> + Send,
    {
        let (waiters, mut queue) = mpsc::channel::<(Q, Waiter<T>)>(READS_WAITING_MAX);
        let asking = async move {
            while let Some(first) = queue.recv().await {
                // Requests that have already arrived are read first, so that their readers share this round.
                tokio::task::yield_now().await;
                let others = (0..queue.len()).map_while(|_| queue.try_recv().ok());
                let (queries, waiters): (Vec<_>, Vec<_>) =
                    std::iter::once(first).chain(others).filter(|(_, waiter)| !waiter.is_closed()).unzip();
                if !waiters.is_empty() {
                    share(ask(queries), waiters).await;
                }
            }
        };
        tokio::spawn(asking.boxed());
        Self { waiters }
    }

    /// Returns the result of the next round that begins.
    pub(crate) async fn next(&self, query: Q) -> Result<T, ReadError> {
        let (waiter, result) = oneshot::channel();
        self.waiters.try_send((query, waiter)).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ReadError::TooMany(READS_WAITING_MAX),
            mpsc::error::TrySendError::Closed(_) => ReadError::Stopping,
        })?;
        result.await.map_err(|_| ReadError::Stopping)?
    }
}

async fn share<T: Clone>(asking: impl Future<Output = Result<T, ReadError>>, waiters: Vec<Waiter<T>>) {
    let results = std::iter::repeat_n(asking.await, waiters.len());
    for (waiter, result) in waiters.into_iter().zip(results) {
        let _ = waiter.send(result);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use tokio::sync::Notify;

    use super::Rounds;

    /// Returns rounds that respond with their number after a notification.
    fn numbered() -> (Rounds<(), u64>, Arc<AtomicU64>, Arc<Notify>) {
        let (begun, go) = (Arc::new(AtomicU64::new(0)), Arc::new(Notify::new()));
        let rounds = {
            let (begun, go) = (Arc::clone(&begun), Arc::clone(&go));
            Rounds::start(move |_| {
                let number = begun.fetch_add(1, Ordering::SeqCst) + 1;
                let go = Arc::clone(&go);
                async move {
                    go.notified().await;
                    Ok(number)
                }
            })
        };
        (rounds, begun, go)
    }

    #[tokio::test]
    async fn readers_that_come_during_a_round_share_the_next_one() {
        let (rounds, begun, go) = numbered();
        let ask = |rounds: &Rounds<(), u64>| {
            let rounds = rounds.clone();
            tokio::spawn(async move { rounds.next(()).await.unwrap() })
        };
        let first = ask(&rounds);
        while begun.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
        let later: Vec<_> = (0..100).map(|_| ask(&rounds)).collect();
        for _ in 0..1_000 {
            tokio::task::yield_now().await;
        }
        assert_eq!(begun.load(Ordering::SeqCst), 1);
        go.notify_one();
        assert_eq!(first.await.unwrap(), 1);
        go.notify_one();
        for reader in later {
            assert_eq!(reader.await.unwrap(), 2);
        }
        assert_eq!(begun.load(Ordering::SeqCst), 2);
    }

    #[tokio::test]
    async fn reader_that_is_ready_to_run_joins_the_round() {
        let rounds = Rounds::start(|queries| std::future::ready(Ok(queries)));
        // Its task is scheduled after that of the rounds.
        let second = tokio::spawn({
            let rounds = rounds.clone();
            async move { rounds.next("b").await }
        });

        assert_eq!(rounds.next("a").await.unwrap(), ["a", "b"]);
        assert_eq!(second.await.unwrap().unwrap(), ["a", "b"]);
    }

    #[tokio::test]
    async fn distinct_queries_share_one_request() {
        let rounds = Rounds::start(|queries| std::future::ready(Ok(queries)));

        let results = tokio::try_join!(rounds.next("a"), rounds.next("b"));
        assert_eq!(results.unwrap(), (vec!["a", "b"], vec!["a", "b"]));
    }
}
