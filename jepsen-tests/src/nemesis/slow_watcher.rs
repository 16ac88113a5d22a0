//! Subscribes to the feed and does not read, with one or many subscribers. The member must not slow down, and
//! must not buffer without a limit. At the end of the fault some subscribers read the rest, and note it: it
//! must have no gap.

use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};
use kenger_types::api::{header, path};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Instant, timeout};
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use super::interface::{Injected, Nemesis};
use super::members::{MemberChoice, format_ids};
use crate::actors::{Testbed, feed_item};
use crate::harness::{MemberId, SseParser};
use crate::history::{FeedItem, FeedRecord, Record, TEMPORARY_WATCHERS_FROM, Timers};

const MANY_SUBSCRIBERS: usize = 32;
/// Subscribers that note their events. All of them read about the same ones.
const NOTED_MAX: usize = 3;
/// Small, so that most unread data stays with the member.
const RECEIVE_BUFFER_BYTES: u32 = 4 << 10;
const OPEN_TIMEOUT: Duration = Duration::from_millis(1_500);
/// At the end each subscriber reads for this time, or until nothing has arrived for `QUIET`.
const READ_LIMIT: Duration = Duration::from_secs(2);
const QUIET: Duration = Duration::from_millis(250);

/// Plaintext only while the members run a release without TLS.
type Stream = Either<TlsStream<TcpStream>, TcpStream>;

#[derive(Default)]
pub(super) struct SlowWatcher {
    next: u32,
    streams: Vec<(MemberId, Stream)>,
}

impl SlowWatcher {
    pub(super) fn boxed() -> Box<dyn Nemesis> {
        Box::<Self>::default()
    }
}

impl Nemesis for SlowWatcher {
    fn duration(&self, _timers: &Timers) -> RangeInclusive<Duration> {
        Duration::from_secs(3)..=Duration::from_secs(9)
    }

    fn impaired(&self, _testbed: &Testbed, _fault: &Injected) -> Vec<MemberId> {
        Vec::new()
    }

    fn begin<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Result<Injected, String>> {
        Box::pin(async {
            let choice = if testbed.rng.bool() { MemberChoice::Leader } else { MemberChoice::Some };
            let members = choice.choose(testbed).await?;
            let count = if testbed.rng.bool() { MANY_SUBSCRIBERS } else { 1 };
            let testbed = &*testbed;
            let subscribing = members.iter().flat_map(|id| (0..count).map(|_| subscribe(testbed, *id)));
            self.streams = join_all(subscribing).await.into_iter().flatten().collect();
            if self.streams.is_empty() {
                return Err(format!("members {} serve no feed now", format_ids(&members)));
            }
            let evidence =
                Some(format!("{} subscribers stopped reading after status 200", self.streams.len()));
            let detail = format!("{} at members {}", self.streams.len(), format_ids(&members));
            Ok(Injected { members, evidence, detail })
        })
    }

    fn end<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Option<String>> {
        Box::pin(async {
            let mut streams = std::mem::take(&mut self.streams);
            streams.truncate(NOTED_MAX);
            let first = TEMPORARY_WATCHERS_FROM + self.next;
            self.next += u32::try_from(streams.len()).expect("at most NOTED_MAX");
            let testbed = &*testbed;
            let reading =
                (first..).zip(streams).map(|(number, (id, stream))| read_rest(testbed, number, id, stream));
            let events: usize = join_all(reading).await.into_iter().sum();
            Some(format!("the subscribers read {events} events and closed"))
        })
    }
}

/// Subscribes and reads only the status. Returns `None` if the member does not serve the feed now.
async fn subscribe(testbed: &Testbed, id: MemberId) -> Option<(MemberId, Stream)> {
    let address = testbed.cluster.api_address(id);
    let token = &testbed.cluster.settings().token;
    let open = async {
        let socket = TcpSocket::new_v4()?;
        socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
        let stream = socket.connect(address.parse().expect("a socket address")).await?;
        let mut stream = match testbed.cluster.tls() {
            Some(tls) => Either::Left(tls.connect(stream).await?),
            None => Either::Right(stream),
        };

        // With HTTP/1.0 the body is not chunked, and ends with the connection.
        let (path, name) = (path::WATCH, header::API_TOKEN);
        let request = format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n{name}: {token}\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;

        let mut status_line = [0; "HTTP/1.0 200".len()];
        stream.read_exact(&mut status_line).await?;
        Ok::<_, io::Error>((status_line.ends_with(b" 200"), stream))
    };
    let (is_served, stream) = timeout(OPEN_TIMEOUT, open).await.ok()?.ok()?;
    is_served.then_some((id, stream))
}

/// Reads the rest of a stream, and notes its events. Returns their number.
async fn read_rest(testbed: &Testbed, watcher: u32, member: MemberId, mut stream: Stream) -> usize {
    let note = |item| {
        let at = testbed.recorder.now();
        testbed.recorder.note(Record::Feed(FeedRecord { at, watcher, member, item }));
    };
    note(FeedItem::Opened { after: None, namespaces: Vec::new() });
    let (mut parser, mut head, mut buffer) = (SseParser::default(), Some(Vec::new()), vec![0; 16 << 10]);
    let deadline = Instant::now() + READ_LIMIT;
    let mut events = 0;
    let reason = loop {
        if Instant::now() > deadline {
            break "the time to read was over";
        }
        match timeout(QUIET, stream.read(&mut buffer)).await {
            Err(_) => break "no more data arrived",
            Ok(Ok(0) | Err(_)) => break "the stream ended",
            Ok(Ok(length)) => parse_body(&mut head, &buffer[..length], &mut parser),
        }
        while let Some(event) = parser.events.pop_front() {
            events += 1;
            if let Some(item) = feed_item(event) {
                note(item);
            }
        }
    };
    note(FeedItem::Ended { reason: reason.to_owned() });
    events
}

/// Passes the bytes after the response's head to the parser. `head` has the bytes of an
/// incomplete head, and is `None` after its end.
fn parse_body(head: &mut Option<Vec<u8>>, bytes: &[u8], parser: &mut SseParser) {
    const END: &[u8] = b"\r\n\r\n";
    let Some(received) = head else { return parser.feed(bytes) };
    received.extend_from_slice(bytes);
    if let Some(end) = received.windows(END.len()).position(|window| window == END) {
        parser.feed(&received[end + END.len()..]);
        *head = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_head_of_a_response_is_skipped_wherever_it_is_split_into_chunks() {
        let text = b"HTTP/1.0 200 OK\r\na: b\r\n\r\nid: 7\ndata: x\n\n";
        for split in 0..text.len() {
            let (mut parser, mut head) = (SseParser::default(), Some(Vec::new()));
            parse_body(&mut head, &text[..split], &mut parser);
            parse_body(&mut head, &text[split..], &mut parser);
            assert_eq!(parser.events.iter().map(|event| event.id).collect::<Vec<_>>(), [Some(7)]);
        }
    }
}
