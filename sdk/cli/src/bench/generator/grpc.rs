//! Sends prepared requests as gRPC calls.

use kenger_grpc::{Call, Error, STATUS_OK};
use kenger_sdk::Endpoint;
use tokio::io::{AsyncRead, AsyncWrite};

use super::exchange::{Outcome, PreparedRequest};
use crate::error::CommandError;

/// Prepares a call of `method`, such as `etcdserverpb.KV/Put`.
pub(crate) fn call(
    endpoint: &Endpoint,
    method: &str,
    message: &[u8],
) -> Result<PreparedRequest, CommandError> {
    kenger_grpc::request(endpoint, method, message)
        .map_err(|error| CommandError::Usage(format!("--method {method:?}: {error}")))
}

pub(super) struct Channel {
    channel: kenger_grpc::Channel,
    /// All messages share one bidirectional call.
    is_streaming: bool,
    open_call: Option<Call>,
}

impl Channel {
    pub(super) async fn open(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        is_streaming: bool,
    ) -> Result<Self, Error> {
        Ok(Self { channel: kenger_grpc::Channel::open(stream).await?, is_streaming, open_call: None })
    }

    /// Sends a message and waits for the reply. An error means that the connection is broken.
    pub(super) async fn send(&mut self, request: PreparedRequest) -> Result<Outcome, Error> {
        match self.exchange(request).await {
            Ok(()) => Ok(Outcome::Grpc(STATUS_OK)),
            Err(Error::GrpcStatus(status)) => Ok(Outcome::Grpc(status)),
            Err(Error::HttpStatus(status)) => Ok(Outcome::Answered(status)),
            Err(Error::NoReply) => Ok(Outcome::Broken("call ended without a reply")),
            Err(error) => Err(error),
        }
    }

    async fn exchange(&mut self, request: PreparedRequest) -> Result<(), Error> {
        if !self.is_streaming {
            return self.channel.unary(request, |_| {}).await;
        }

        let mut call = match self.open_call.take() {
            Some(mut call) => call.send(request.into_body()).map(|()| call)?,
            None => self.channel.stream(request).await?,
        };
        call.receive(|_| {}).await?;
        self.open_call = Some(call);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use hyper::{HeaderMap, Response};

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
