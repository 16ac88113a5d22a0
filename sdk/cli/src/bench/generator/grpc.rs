//! gRPC calls with prepared messages, over one HTTP/2 connection.

use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use hyper::body::{Buf, Bytes};
use hyper::header::{CONTENT_TYPE, TE};
use hyper::{HeaderMap, Request};
use kenger_sdk::Endpoint;
use tokio::io::{AsyncRead, AsyncWrite};

use super::exchange::{Outcome, PreparedRequest};
use crate::error::CommandError;

/// A compression flag and the length precede each message (gRPC over HTTP/2, "Length-Prefixed-Message").
const PREFIX_BYTES: usize = 5;
const STATUS_OK: u8 = 0;
const STATUS_UNKNOWN: u8 = 2;

/// Prepares a call of `method`, such as `etcdserverpb.KV/Put`.
pub(crate) fn call(
    endpoint: &Endpoint,
    method: &str,
    message: &[u8],
) -> Result<PreparedRequest, CommandError> {
    let body = [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat();
    Request::post(format!("{endpoint}/{}", method.trim_start_matches('/')))
        .header(CONTENT_TYPE, "application/grpc")
        .header(TE, "trailers")
        .body(Bytes::from(body))
        .map_err(|error| CommandError::Usage(format!("--method {method:?}: {error}")))
}

pub(super) struct Channel {
    sender: SendRequest<Bytes>,
    /// All messages share one bidirectional call.
    is_streaming: bool,
    open_call: Option<(SendStream<Bytes>, RecvStream)>,
}

impl Channel {
    pub(super) async fn open(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        is_streaming: bool,
    ) -> Result<Self, h2::Error> {
        let (sender, connection) = h2::client::handshake(stream).await?;
        tokio::spawn(connection);
        Ok(Self { sender, is_streaming, open_call: None })
    }

    /// Sends a message and waits for the reply.
    pub(super) async fn send(&mut self, request: PreparedRequest) -> Result<Outcome, h2::Error> {
        let (head, message) = request.into_parts();
        let (requests, mut replies) = match self.open_call.take() {
            Some((mut requests, replies)) => {
                requests.send_data(message, false)?;
                (requests, replies)
            }
            None => {
                let (response, requests) = self.begin(Request::from_parts(head, ()), message).await?;
                let response = response.await?;
                if !response.status().is_success() {
                    return Ok(Outcome::Answered(response.status().as_u16()));
                }
                if response.body().is_end_stream() {
                    return Ok(outcome(Some(response.headers()), false));
                }
                (requests, response.into_body())
            }
        };

        let has_reply = read_message(&mut replies).await?;
        if has_reply && self.is_streaming {
            self.open_call = Some((requests, replies));
            return Ok(Outcome::Grpc(STATUS_OK));
        }
        while read_message(&mut replies).await? {}
        Ok(outcome(replies.trailers().await?.as_ref(), has_reply))
    }

    async fn begin(
        &mut self,
        head: Request<()>,
        message: Bytes,
    ) -> Result<(ResponseFuture, SendStream<Bytes>), h2::Error> {
        std::future::poll_fn(|context| self.sender.poll_ready(context)).await?;
        let (response, mut requests) = self.sender.send_request(head, false)?;
        requests.send_data(message, !self.is_streaming)?;
        Ok((response, requests))
    }
}

/// Discards one message. Returns `false` if the call ends first.
async fn read_message(replies: &mut RecvStream) -> Result<bool, h2::Error> {
    let mut prefix = Vec::with_capacity(PREFIX_BYTES);
    let mut received_bytes = 0;
    while let Some(data) = replies.data().await.transpose()? {
        replies.flow_control().release_capacity(data.len())?;
        prefix.extend(data.iter().take(PREFIX_BYTES - prefix.len()));
        received_bytes += data.len();

        let length = prefix.get(1..PREFIX_BYTES).map(|mut length| length.get_u32() as usize);
        if length.is_some_and(|length| received_bytes >= PREFIX_BYTES + length) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn outcome(trailers: Option<&HeaderMap>, has_reply: bool) -> Outcome {
    let status = trailers.and_then(|trailers| trailers.get("grpc-status")?.to_str().ok()?.parse().ok());
    match status.unwrap_or(STATUS_UNKNOWN) {
        STATUS_OK if !has_reply => Outcome::Broken("call ended without a reply"),
        status => Outcome::Grpc(status),
    }
}

#[cfg(test)]
mod tests {
    use hyper::Response;

    use super::*;

    /// Echoes each message in two parts, and ends each call with `status`.
    async fn channel(is_streaming: bool, status: &'static str) -> Channel {
        let (client, server) = tokio::io::duplex(1 << 16);
        tokio::spawn(async move {
            let mut connection = h2::server::handshake(server).await.unwrap();
            while let Some(Ok((request, mut respond))) = connection.accept().await {
                tokio::spawn(async move {
                    let mut messages = request.into_body();
                    let mut replies = respond.send_response(Response::new(()), false).unwrap();
                    while status == "0"
                        && let Some(Ok(message)) = messages.data().await
                    {
                        replies.send_data(message.slice(..3), false).unwrap();
                        replies.send_data(message.slice(3..), false).unwrap();
                    }
                    let trailers = [("grpc-status".parse().unwrap(), status.parse().unwrap())];
                    replies.send_trailers(HeaderMap::from_iter(trailers)).ok();
                });
            }
        });
        Channel::open(client, is_streaming).await.unwrap()
    }

    #[tokio::test]
    async fn a_call_has_the_status_that_the_server_sends() {
        let request = call(&"http://127.0.0.1:1".parse().unwrap(), "a.B/C", b"message").unwrap();
        assert_eq!(request.uri().path(), "/a.B/C");

        for is_streaming in [false, true] {
            for (status, expected) in [("0", Outcome::Grpc(0)), ("12", Outcome::Grpc(12))] {
                let mut channel = channel(is_streaming, status).await;
                for _ in 0..3 {
                    assert_eq!(channel.send(request.clone()).await.unwrap(), expected);
                    assert_eq!(channel.open_call.is_some(), is_streaming && status == "0");
                }
            }
        }
    }
}
