//! Waits cheaply for a rare event beside busy work.

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

/// Polls `event` only after its own waker was called.
///
/// `select!` polls all branches whenever its task wakes. For a cancellation token or a watch channel, that takes a lock
/// which all connections share.
pub(crate) fn rare<T>(event: impl Future<Output = T>) -> impl Future<Output = T> {
    // Boxed, because the set allocates room for two futures.
    let mut set = FuturesUnordered::from_iter([Box::pin(event)]);
    async move { set.select_next_some().await }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::poll_fn;
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::rare;

    #[test]
    fn an_event_is_polled_again_only_when_it_has_happened() {
        let (sender, mut receiver) = tokio::sync::oneshot::channel();
        let polls = Cell::new(0);
        let mut event = pin!(rare(poll_fn(|context| {
            polls.set(polls.get() + 1);
            receiver.poll_unpin(context)
        })));

        for _ in 0..10 {
            assert_eq!(event.as_mut().now_or_never(), None);
        }
        sender.send(7).unwrap();
        assert_eq!((event.now_or_never(), polls.get()), (Some(Ok(7)), 2));
    }
}
