//! HTTP/1.1 messages of the load, and the client that verifies responses.

use std::io;
use std::time::Instant;

use super::socket::Socket;
use crate::clock::now;

pub(super) const HEAD_END: &[u8] = b"\r\n\r\n";
const SUCCESS: &str = "HTTP/1.1 200 ";

pub(super) fn request(host: &str, path: &str, headers: &[(&str, &str)]) -> Vec<u8> {
    let lines: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n{lines}\r\n").into_bytes()
}

pub(super) fn response(body_bytes: usize) -> Vec<u8> {
    let head = format!(
        "{SUCCESS}OK\r\nServer: node\r\nDate: Thu, 01 Jan 2026 00:00:00 GMT\r\n\
         Content-Type: text/plain\r\nContent-Length: {body_bytes}\r\n\r\n"
    );
    [head.into_bytes(), vec![b'x'; body_bytes]].concat()
}

pub(super) struct Client {
    body_bytes: usize,
    /// Set while a request waits for its response.
    sent_at: Option<Instant>,
    /// The missing bytes of the current response, or `None` before its head has arrived.
    missing: Option<usize>,
    /// The length of the last response. Most have the same, and need not be parsed.
    last_bytes: usize,
}

impl Client {
    pub(super) fn new(body_bytes: usize) -> Self {
        Self { body_bytes, sent_at: None, missing: None, last_bytes: 0 }
    }

    pub(super) fn send(&mut self, request: &[u8], socket: &mut Socket) -> io::Result<()> {
        self.sent_at = Some(now());
        self.missing = None;
        socket.write_all(request)
    }

    pub(super) fn receive(
        &mut self,
        socket: &mut Socket,
        buffer: &mut [u8],
        completed: &mut Vec<Instant>,
    ) -> io::Result<()> {
        while self.sent_at.is_some() {
            let Some(received) = socket.read(buffer)? else { break };
            let missing = self.missing.map_or_else(|| self.response_bytes(received), Ok)?;
            self.missing = Some(missing.saturating_sub(received.len()));
            if missing <= received.len() {
                completed.extend(self.sent_at.take());
            }
        }
        Ok(())
    }

    /// Returns the length of the response that begins with these bytes. They must have the whole head, with status 200
    /// and the node's length.
    fn response_bytes(&mut self, start: &[u8]) -> io::Result<usize> {
        let is_success = start.starts_with(SUCCESS.as_bytes());
        if is_success && start.len() == self.last_bytes {
            return Ok(self.last_bytes);
        }

        match lengths(start) {
            Some((head, body)) if is_success && body == self.body_bytes => {
                self.last_bytes = head + body;
                Ok(self.last_bytes)
            }
            _ => {
                let text = String::from_utf8_lossy(&start[..start.len().min(400)]);
                Err(io::Error::other(format!("it responded {text:?}")))
            }
        }
    }
}

/// Returns the lengths of head and body.
fn lengths(start: &[u8]) -> Option<(usize, usize)> {
    let head = start.windows(HEAD_END.len()).position(|window| window == HEAD_END)? + HEAD_END.len();
    let text = str::from_utf8(&start[..head]).ok()?.to_ascii_lowercase();
    let (_, length) = text.split_once("\r\ncontent-length:")?;
    Some((head, length.split("\r\n").next()?.trim().parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_response_of_the_node_is_accepted() {
        let mut client = Client::new(100);
        let good = response(100);
        assert_eq!(client.response_bytes(&good).unwrap(), good.len());

        let failed = String::from_utf8(good).unwrap().replace("200", "502");
        assert!(client.response_bytes(failed.as_bytes()).is_err());
        assert!(client.response_bytes(&response(0)).is_err());
    }
}
