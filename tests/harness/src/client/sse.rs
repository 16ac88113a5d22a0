//! Reads server-sent events.

use std::collections::VecDeque;
use std::time::Duration;

use kenger_types::api::path;

use super::api::Api;
use super::transport::TransportResponse;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SseEvent {
    /// The `event:` line.
    pub name: String,
    /// The `id:` line, if the event has one.
    pub id: Option<u64>,
    /// The `data:` lines, joined by newlines.
    pub data: String,
}

/// An open event stream.
#[derive(Debug)]
pub struct SseStream {
    response: TransportResponse,
    parser: SseParser,
}

impl SseStream {
    /// Subscribes to a member's feed. `after` is sent as `Last-Event-ID`.
    ///
    /// # Errors
    /// The member refuses, or does not answer.
    pub async fn open(api: &Api, after: Option<u64>) -> Result<Self, String> {
        Self::open_with(api, after, "").await
    }

    /// Subscribes like [`SseStream::open`], with a query such as `ns=a,b`.
    ///
    /// # Errors
    /// The member refuses, or does not answer.
    pub async fn open_with(api: &Api, after: Option<u64>, query: &str) -> Result<Self, String> {
        Ok(Self { response: api.watch(after, query).await?, parser: SseParser::default() })
    }

    /// Subscribes like [`SseStream::open`], to the configuration.
    ///
    /// # Errors
    /// The member refuses, or does not respond.
    pub async fn open_config(api: &Api, after: Option<u64>) -> Result<Self, String> {
        Ok(Self { response: api.open_feed(after, path::CONFIG_WATCH).await?, parser: SseParser::default() })
    }

    /// Returns the next event; `None` when the stream has ended or broken.
    pub async fn next(&mut self) -> Option<SseEvent> {
        loop {
            if let Some(event) = self.parser.events.pop_front() {
                return Some(event);
            }
            let chunk = self.response.body.next().await?.ok()?;
            self.parser.feed(&chunk);
        }
    }

    /// Returns the next event.
    ///
    /// # Panics
    /// No event arrives within `limit`, or the stream has ended.
    pub async fn expect(&mut self, limit: Duration) -> SseEvent {
        let next = tokio::time::timeout(limit, self.next()).await;
        next.unwrap_or_else(|_| panic!("no event within {limit:?}"))
            .expect("the stream should not have ended")
    }
}

/// Turns bytes into events.
#[derive(Debug, Default)]
pub struct SseParser {
    line: Vec<u8>,
    name: String,
    id: Option<u64>,
    data: Option<String>,
    /// Complete events; the caller removes them.
    pub events: VecDeque<SseEvent>,
}

impl SseParser {
    pub fn feed(&mut self, bytes: &[u8]) {
        for byte in bytes {
            if *byte == b'\n' {
                let line = String::from_utf8(std::mem::take(&mut self.line)).expect("events are UTF-8");
                self.parse_line(&line);
            } else {
                self.line.push(*byte);
            }
        }
    }

    fn parse_line(&mut self, line: &str) {
        if line.is_empty() {
            let (name, id) = (std::mem::take(&mut self.name), self.id.take());
            // A block without `data:`, for example a comment, is not an event.
            if let Some(data) = self.data.take() {
                self.events.push_back(SseEvent { name, id, data });
            }
            return;
        }
        let (field, value) = line.split_once(':').unwrap_or((line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match field {
            "event" => value.clone_into(&mut self.name),
            "id" => self.id = Some(value.parse().expect("an id is a revision")),
            "data" => match &mut self.data {
                Some(data) => {
                    data.push('\n');
                    data.push_str(value);
                }
                None => self.data = Some(value.to_owned()),
            },
            "" | "retry" => {}
            _ => panic!("unknown field in an event stream: {line:?}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_parsed_wherever_the_stream_is_split_into_chunks() {
        let text = b": hello\n\nretry: 5\nevent: change\nid: 7\ndata: {\"a\":\ndata: 1}\n\nevent: bookmark\nid: 8\ndata: x\n\n";
        let event = |name: &str, id, data: &str| SseEvent { name: name.into(), id, data: data.into() };
        for size in 1..text.len() {
            let mut parser = SseParser::default();
            text.chunks(size).for_each(|chunk| parser.feed(chunk));
            let expected = [event("change", Some(7), "{\"a\":\n1}"), event("bookmark", Some(8), "x")];
            assert_eq!(parser.events, expected);
        }
    }
}
