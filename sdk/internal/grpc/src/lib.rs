//! A gRPC client for load and health checks: calls with prepared messages, over one HTTP/2 connection.
//!
//! A reply is passed to a closure in pieces, so a caller that ignores it needs no buffer.

use std::fmt::Display;

use bytes::Bytes;
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderMap, Request};
use tokio::io::{AsyncRead, AsyncWrite};

/// A compression flag and the length precede each message (gRPC over HTTP/2, "Length-Prefixed-Message").
pub const PREFIX_BYTES: usize = 5;
pub const STATUS_OK: u8 = 0;
const STATUS_UNKNOWN: u8 = 2;

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error("the response has HTTP status {0}")]
    HttpStatus(u16),
    #[error("the call failed with gRPC status {0}")]
    GrpcStatus(u8),
    #[error("the call ended without a reply")]
    NoReply,
    #[error(transparent)]
    Transport(#[from] h2::Error),
}

/// Adds the prefix to a message.
pub fn frame(message: &[u8]) -> Bytes {
    [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat().into()
}

/// Returns the only message of a body. It must not be compressed, because our calls offer no encoding.
pub fn unframe(body: &[u8]) -> Option<&[u8]> {
    let (length, message) = body.strip_prefix(&[0])?.split_first_chunk()?;
    (u32::try_from(message.len()) == Ok(u32::from_be_bytes(*length))).then_some(message)
}

/// Prepares a call of `method`, such as `etcdserverpb.KV/Put`, at an origin such as `http://127.0.0.1:2379`.
///
/// # Errors
/// Origin and method do not form a URI.
pub fn request(origin: impl Display, method: &str, message: &[u8]) -> http::Result<Request<Bytes>> {
    Request::post(format!("{origin}/{}", method.trim_start_matches('/')))
        .header(CONTENT_TYPE, "application/grpc")
        .header(TE, "trailers")
        .body(frame(message))
}

/// One HTTP/2 connection. Clones share it.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Channel(SendRequest<Bytes>);

impl Channel {
    /// # Errors
    /// The connection breaks.
    pub async fn open(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Result<Self, Error> {
        let (sender, connection) = h2::client::handshake(stream).await?;
        tokio::spawn(connection);
        Ok(Self(sender))
    }

    /// Makes a unary call.
    ///
    /// # Errors
    /// The call does not end with a reply and the status `OK`.
    pub async fn unary(&self, request: Request<Bytes>, on_reply: impl FnMut(&[u8])) -> Result<(), Error> {
        let mut call = self.start(request, true).await?;
        call.receive(on_reply).await?;
        while call.read_message(|_| {}).await? {}
        check_status(call.replies.trailers().await?.as_ref())
    }

    /// Starts a bidirectional call with the message of `request`, and waits for the head of the response.
    ///
    /// # Errors
    /// The server rejects the call, or the connection breaks.
    pub async fn stream(&self, request: Request<Bytes>) -> Result<Call, Error> {
        self.start(request, false).await
    }

    async fn start(&self, request: Request<Bytes>, is_unary: bool) -> Result<Call, Error> {
        let (head, message) = request.into_parts();
        let mut sender = self.0.clone().ready().await?;
        let (response, mut requests) = sender.send_request(Request::from_parts(head, ()), false)?;
        requests.send_data(message, is_unary)?;

        let (head, replies) = response.await?.into_parts();
        if !head.status.is_success() {
            return Err(Error::HttpStatus(head.status.as_u16()));
        }
        // The status is in the head (gRPC over HTTP/2, "Trailers-Only").
        if replies.is_end_stream() {
            check_status(Some(&head.headers))?;
            return Err(Error::NoReply);
        }
        Ok(Call { requests, replies, unread: Bytes::new() })
    }
}

/// An open call.
#[derive(Debug)]
#[non_exhaustive]
pub struct Call {
    requests: SendStream<Bytes>,
    replies: RecvStream,
    /// The rest of the last DATA frame.
    unread: Bytes,
}

impl Call {
    /// Sends a message that has its prefix; see [`frame`].
    ///
    /// # Errors
    /// The call has ended.
    pub fn send(&mut self, framed: Bytes) -> Result<(), Error> {
        Ok(self.requests.send_data(framed, false)?)
    }

    /// Waits for the next reply.
    ///
    /// # Errors
    /// The call ends first.
    pub async fn receive(&mut self, on_reply: impl FnMut(&[u8])) -> Result<(), Error> {
        if self.read_message(on_reply).await? {
            return Ok(());
        }
        check_status(self.replies.trailers().await?.as_ref())?;
        Err(Error::NoReply)
    }

    /// Returns `false` if the call ends before the message is complete.
    async fn read_message(&mut self, on_piece: impl FnMut(&[u8])) -> Result<bool, Error> {
        let mut prefix = Vec::with_capacity(PREFIX_BYTES);
        self.read(PREFIX_BYTES, |piece| prefix.extend_from_slice(piece)).await?;
        let Ok([_, length @ ..]) = <[u8; PREFIX_BYTES]>::try_from(prefix) else { return Ok(false) };
        self.read(u32::from_be_bytes(length) as usize, on_piece).await
    }

    async fn read(
        &mut self,
        mut missing_bytes: usize,
        mut on_piece: impl FnMut(&[u8]),
    ) -> Result<bool, Error> {
        while missing_bytes > 0 {
            if self.unread.is_empty() {
                let Some(data) = self.replies.data().await.transpose()? else { return Ok(false) };
                self.replies.flow_control().release_capacity(data.len())?;
                self.unread = data;
            }
            let piece = self.unread.split_to(missing_bytes.min(self.unread.len()));
            missing_bytes -= piece.len();
            on_piece(&piece);
        }
        Ok(true)
    }
}

fn check_status(trailers: Option<&HeaderMap>) -> Result<(), Error> {
    let status = trailers.and_then(|trailers| trailers.get("grpc-status")?.to_str().ok()?.parse().ok());
    match status.unwrap_or(STATUS_UNKNOWN) {
        STATUS_OK => Ok(()),
        status => Err(Error::GrpcStatus(status)),
    }
}

#[cfg(test)]
mod tests {
    use http::Response;

    use super::*;

    /// Responds to each call with these DATA frames and this status.
    async fn channel(frames: &'static [&'static [u8]], status: &'static str) -> Channel {
        let (client, server) = tokio::io::duplex(1 << 16);
        tokio::spawn(async move {
            let mut connection = h2::server::handshake(server).await.unwrap();
            let mut open_requests = Vec::new();
            while let Some(Ok((request, mut respond))) = connection.accept().await {
                open_requests.push(request);
                let mut replies = respond.send_response(Response::new(()), false).unwrap();
                for frame in frames {
                    replies.send_data(Bytes::from_static(frame), false).unwrap();
                }
                let trailers = [("grpc-status".parse().unwrap(), status.parse().unwrap())];
                replies.send_trailers(HeaderMap::from_iter(trailers)).unwrap();
            }
        });
        Channel::open(client).await.unwrap()
    }

    fn any_request() -> Request<Bytes> {
        request("http://127.0.0.1:1", "a.B/C", b"message").unwrap()
    }

    #[tokio::test]
    async fn replies_do_not_depend_on_the_boundaries_of_frames() {
        let channel = channel(&[b"\0\0", b"\0\0\x02a", b"b\0\0\0\0\0\0\0\0\0\x01c"], "0").await;
        let mut call = channel.stream(any_request()).await.unwrap();
        for expected in ["ab", "", "c"] {
            let mut reply = Vec::new();
            call.receive(|piece| reply.extend_from_slice(piece)).await.unwrap();
            assert_eq!(reply, expected.as_bytes());
        }
        assert!(matches!(call.receive(|_| {}).await, Err(Error::NoReply)));
    }

    #[tokio::test]
    async fn a_unary_call_needs_a_whole_reply_and_the_status_ok() {
        let call = async |frames, status| channel(frames, status).await.unary(any_request(), |_| {}).await;
        assert!(call(&[b"\0\0\0\0\x01a"], "0").await.is_ok());
        assert!(matches!(call(&[b"\0\0\0\0\x01a"], "13").await, Err(Error::GrpcStatus(13))));
        assert!(matches!(call(&[b"\0\0\0\0\x02a"], "0").await, Err(Error::NoReply)));
        assert!(matches!(call(&[], "none").await, Err(Error::GrpcStatus(STATUS_UNKNOWN))));
    }
}
