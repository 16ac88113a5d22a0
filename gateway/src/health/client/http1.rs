//! A check over HTTP/1.1. The parser of the data plane reads the response, so a check notices what a client would.

use std::io::{self, ErrorKind};

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{BodyReader, Io, Response};
use crate::config::UpstreamConfig;
use crate::head::{RequestHead, fields};
use crate::proxy::{Body, ResponseReader, ResponseRules};

const READ_BYTES: usize = 16 << 10;

pub(super) struct Reader {
    io: Box<dyn Io>,
    received: Vec<u8>,
    /// `None` if only the status line is valid. That is enough for a health check.
    body: Option<Body>,
}

pub(super) async fn send(
    mut io: Box<dyn Io>,
    head: &RequestHead,
    limits: &UpstreamConfig,
) -> io::Result<Response> {
    io.write_all(&[head.as_bytes(), b"\r\n"].concat()).await?;
    io.flush().await?;

    let mut reader = ResponseReader::default();
    let mut received = Vec::with_capacity(READ_BYTES);
    let mut text = Vec::new();
    let mut parsed = None;
    while parsed.is_none() && receive(&mut io, &mut received).await? {
        // The rules only affect the head for the client, and there is no client.
        let read = reader.read(&received, limits, ResponseRules::OF_UNREADABLE, false, &mut text);
        let Ok((used, head)) = read else { break };
        received.drain(..used);
        parsed = head;
    }

    let (status, is_marked_failed, body) = match parsed {
        Some(head) => (head.status, head.is_marked_failed, Some(head.body)),
        None => (bare_status(&received)?, false, None),
    };
    let headers = fields(&text).map(|(name, value)| (name.to_vec(), value.to_vec())).collect();
    let body = BodyReader::Http1(Reader { io, received, body });
    Ok(Response { status, is_marked_failed, is_of_call: false, grpc_status: None, headers, body })
}

/// Returns the final status of a head that is malformed or incomplete.
fn bare_status(bytes: &[u8]) -> io::Result<u16> {
    let mut head = httparse::Response::new(&mut []);
    let is_partial = head.parse(bytes).is_ok_and(|parsed| parsed.is_partial());
    let error = if is_partial { ErrorKind::UnexpectedEof } else { ErrorKind::InvalidData };
    head.reason.and(head.code).filter(|status| *status >= 200).ok_or_else(|| error.into())
}

/// Returns `false` at the end of the stream. As in the data plane, TLS may end without `close_notify`.
async fn receive(io: &mut Box<dyn Io>, received: &mut Vec<u8>) -> io::Result<bool> {
    match io.read_buf(received).await {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(false),
        count => Ok(count? > 0),
    }
}

impl Reader {
    pub(super) async fn read(&mut self, data: &mut Vec<u8>) -> io::Result<bool> {
        let body = self.body.as_mut().ok_or(ErrorKind::InvalidData)?;
        if body.is_complete() {
            return Ok(false);
        }
        if self.received.is_empty() && !receive(&mut self.io, &mut self.received).await? {
            body.end(&mut Vec::new()).map_err(|_| ErrorKind::UnexpectedEof)?;
            return Ok(false);
        }

        body.decode(&self.received, data).map_err(|_| ErrorKind::InvalidData)?;
        self.received.clear();
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    /// The response arrives in two parts.
    async fn status(response: &[u8], split: usize) -> Result<u16, ErrorKind> {
        let input = Cursor::new(response[..split].to_vec()).chain(Cursor::new(response[split..].to_vec()));
        let io = Box::new(tokio::io::join(input, tokio::io::sink()));
        let sent = send(io, &RequestHead::default(), &UpstreamConfig::default()).await;
        sent.map(|response| response.status).map_err(|error| error.kind())
    }

    #[tokio::test]
    async fn the_status_is_that_of_the_final_response() {
        let responses: [(&[u8], u16); 5] = [
            (b"HTTP/1.1 200 OK\r\nX: 500\r\n", 200),
            (b"HTTP/1.1 200 OK\r\nContent-Length: None\r\n\r\n", 200),
            (b"HTTP/1.0 503\r\n", 503),
            (b"HTTP/1.1 100 Continue\n\nHTTP/1.1 200 \xb3\xc9\xb9\xa6\n", 200),
            (b"HTTP/1.1 102\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\nHTTP/1.1 500\r\n", 500),
        ];
        for (response, expected) in responses {
            for split in 0..response.len() {
                assert_eq!(status(response, split).await, Ok(expected));
            }
        }
    }

    #[tokio::test]
    async fn a_response_without_a_final_status_fails_the_check() {
        for line in
            ["SSH-2.0-200", "HTTP/1.1 2000 OK", "HTTP/1.1", "HTTP/2 200", "HTTP/1.1 101", "HTTP/1.1 099"]
        {
            assert_eq!(
                status(format!("{line}\r\n\r\n").as_bytes(), 0).await,
                Err(ErrorKind::InvalidData),
                "{line:?}"
            );
        }
        for response in ["HTTP/1.1 20", "HTTP/1.1 103\r\n\r\n"] {
            assert_eq!(status(response.as_bytes(), 0).await, Err(ErrorKind::UnexpectedEof));
        }

        let too_long = "HTTP/1.1 102\r\n\r\n".repeat(10_000) + "HTTP/1.1 200\r\n\r\n";
        assert_eq!(status(too_long.as_bytes(), 0).await, Err(ErrorKind::InvalidData));
    }
}
