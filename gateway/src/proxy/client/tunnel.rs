//! Forwards bytes in both directions: for TCP listeners, and after a change of protocol, such as to WebSocket.
//!
//! A tunnel does not depend on the routing table: changes of weights or nodes do not close it. An idle one owns no buffers.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::task::{Context, Poll, ready};

use crate::proxy::exchange::{ClientContext, Peer, WebSocketWatch};
use crate::proxy::stall_timer::Awaited;
use crate::proxy::stream::Stream;
use crate::proxy::upstream::UpstreamConnection;

/// After this many reads in one direction, other connections of the worker have their turn.
const READS_PER_TURN: usize = 4;

#[derive(Default, PartialEq, Eq)]
enum Direction {
    #[default]
    Open,
    /// The sender has closed its direction.
    Ending,
    Ended,
}

/// Forwards bytes until both sides have closed their direction, one of them fails, or the idle timeout expires.
pub(super) async fn run(
    context: &ClientContext,
    client: &mut Stream,
    upstream: &mut UpstreamConnection,
    mut watch: Option<Box<WebSocketWatch>>,
) {
    let timer = &context.timer;
    let idle_timeout = context.timeouts().tunnel_idle;
    upstream.prepare_for_body(None);
    timer.set_awaited(Awaited::Other);
    timer.record_progress();
    context.counters().tunnels_opened.increment();

    let mut to_node = Direction::default();
    let mut to_client = Direction::default();
    let ended = poll_fn(|cx| {
        upstream.keep_alive_in_pause(cx, timer);
        let mut observe = |sender, bytes: Option<&[u8]>| {
            if let Some(watch) = &mut watch {
                watch.observe(sender, bytes);
            }
        };
        let uploaded =
            to_node.poll(cx, client, &mut upstream.stream, context, |bytes| observe(Peer::Client, bytes));
        let downloaded =
            to_client.poll(cx, &mut upstream.stream, client, context, |bytes| observe(Peer::Node, bytes));
        watch.take_if(|watch| watch.is_decided(cx));

        match (uploaded?, downloaded?) {
            (Poll::Ready(()), Poll::Ready(())) => Poll::Ready(Ok(())),
            _ => timer.poll_stalled(idle_timeout, cx).map(|()| Err(io::Error::from(ErrorKind::TimedOut))),
        }
    });
    if let Err(error) = ended.await {
        tracing::debug!(%error, "a tunnel ended");
    }

    context.counters().tunnels_closed.increment();
}

impl Direction {
    /// Only a failed read is an error. After a failed write, the receiver's last words, such as its reason for closing, may
    /// still be unread; the opposite direction forwards them, and then ends. `observe` gets what is read, and `None` at its end.
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut Stream,
        to: &mut Stream,
        context: &ClientContext,
        mut observe: impl FnMut(Option<&[u8]>),
    ) -> Poll<io::Result<()>> {
        let ClientContext { worker, timer, .. } = context;
        for _ in 0..READS_PER_TURN {
            if *self == Direction::Ending {
                ready!(to.poll_end(cx, || timer.record_progress()));
                *self = Direction::Ended;
            }
            if *self == Direction::Ended || ready!(to.poll_sent(cx, || timer.record_progress())).is_err() {
                *self = Direction::Ended;
                return Poll::Ready(Ok(()));
            }

            let forward = |bytes: &[u8]| {
                observe(Some(bytes));
                (bytes.len(), to.send(&mut Vec::new(), bytes))
            };
            let forwarded = if from.unused().is_empty() {
                ready!(from.poll_receive(cx, &worker.buffers, forward)).inspect_err(|_| observe(None))?
            } else {
                Some(from.use_bytes(forward))
            };
            timer.record_progress();
            match forwarded {
                Some(Ok(())) => {}
                Some(Err(_)) => *self = Direction::Ended,
                None => {
                    observe(None);
                    *self = Direction::Ending;
                }
            }
        }

        cx.waker().wake_by_ref();
        Poll::Pending
    }
}
