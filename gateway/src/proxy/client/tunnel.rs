//! Forwards bytes in both directions: for TCP listeners, and after a change of protocol, such as to WebSocket.
//!
//! A tunnel does not depend on the routing table: changes of weights or nodes do not close it. An idle one owns no buffers.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use crate::proxy::stall_timer::{Awaited, StallTimer};
use crate::proxy::stream::{Buffers, Stream};

/// After this many reads in one direction, other connections of the worker have their turn.
const READS_PER_TURN: usize = 4;

#[derive(Default)]
pub(super) struct Tunnel {
    pub(super) to_node: Direction,
    pub(super) to_client: Direction,
}

#[derive(Default)]
pub(super) struct Direction {
    pub(super) bytes: u64,
    state: State,
}

#[derive(Default, PartialEq, Eq)]
enum State {
    #[default]
    Open,
    /// The sender has closed its direction.
    Ending,
    Ended,
}

impl Tunnel {
    /// Forwards bytes until both sides have closed their direction, one of them fails, or nothing moves for `idle_timeout`.
    pub(super) async fn run(
        &mut self,
        client: &mut Stream,
        node: &mut Stream,
        buffers: &Buffers,
        timer: &StallTimer,
        idle_timeout: Duration,
    ) -> io::Result<()> {
        timer.set_awaited(Awaited::Other);
        timer.record_progress();

        poll_fn(|cx| {
            let to_node = self.to_node.poll(cx, client, node, buffers, timer);
            let to_client = self.to_client.poll(cx, node, client, buffers, timer);
            match (to_node?, to_client?) {
                (Poll::Ready(()), Poll::Ready(())) => Poll::Ready(Ok(())),
                _ => timer.poll_stalled(idle_timeout, cx).map(|()| Err(ErrorKind::TimedOut.into())),
            }
        })
        .await
    }
}

impl Direction {
    /// Only a failed read is an error. After a failed write, the receiver's last words, such as its reason for closing, may
    /// still be unread; the opposite direction forwards them, and then ends.
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut Stream,
        to: &mut Stream,
        buffers: &Buffers,
        timer: &StallTimer,
    ) -> Poll<io::Result<()>> {
        for _ in 0..READS_PER_TURN {
            if self.state == State::Ending {
                ready!(to.poll_end(cx, || timer.record_progress()));
                self.state = State::Ended;
            }
            if self.state == State::Ended || ready!(to.poll_sent(cx, || timer.record_progress())).is_err() {
                self.state = State::Ended;
                return Poll::Ready(Ok(()));
            }

            let forward = |bytes: &[u8]| (bytes.len(), to.send(&mut Vec::new(), bytes).map(|()| bytes.len()));
            let forwarded = if from.unused().is_empty() {
                ready!(from.poll_receive(cx, buffers, forward))?
            } else {
                Some(from.use_bytes(forward))
            };
            timer.record_progress();
            match forwarded {
                Some(Ok(count)) => self.bytes += count as u64,
                Some(Err(_)) => self.state = State::Ended,
                None => self.state = State::Ending,
            }
        }

        cx.waker().wake_by_ref();
        Poll::Pending
    }
}
