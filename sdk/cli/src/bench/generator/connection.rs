//! A connection for prepared requests. It does as little work as correct HTTP allows.

use std::io;
use std::time::Duration;

use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue};
use hyper::http::request::Builder;
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use kenger_sdk::{Client, Endpoint};
use serde::Serialize;

use super::exchange::{Outcome, PreparedRequest};
use super::grpc::Channel;
use crate::error::CommandError;

/// The time limit for connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The time limit for an answer. Longer than the time after which members answer that the outcome is unknown.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(12);

/// Prepares requests to one endpoint.
#[derive(Clone)]
pub(crate) struct RequestBuilder {
    host: HeaderValue,
    path_prefix: String,
    authorization: Option<HeaderValue>,
}

impl RequestBuilder {
    pub(crate) fn new(client: &Client, endpoint: &Endpoint) -> Result<Self, CommandError> {
        let host = HeaderValue::from_str(endpoint.authority())
            .map_err(|error| CommandError::Usage(error.to_string()))?;
        Ok(Self {
            host,
            path_prefix: endpoint.path_prefix().to_owned(),
            authorization: client.authorization(),
        })
    }

    /// Prepares a POST request with a JSON body.
    pub(crate) fn post(
        &self,
        path: &'static str,
        body: &impl Serialize,
    ) -> Result<PreparedRequest, CommandError> {
        let body = serde_json::to_vec(body).map_err(|error| CommandError::Other(error.to_string()))?;
        let request = Request::post(self.path_prefix.clone() + path)
            .header(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        self.finish(request, Bytes::from(body))
    }

    pub(crate) fn get(&self, target: &str) -> Result<PreparedRequest, CommandError> {
        self.finish(Request::get(self.path_prefix.clone() + target), Bytes::new())
    }

    fn finish(&self, request: Builder, body: Bytes) -> Result<PreparedRequest, CommandError> {
        let mut request = request.header(HOST, self.host.clone());
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization.clone());
        }
        request.body(body).map_err(|error| CommandError::Other(error.to_string()))
    }
}

/// Prepares a request to any HTTP server: GET without a body, or POST with a JSON body.
pub(crate) fn plain(
    endpoint: &Endpoint,
    path: &str,
    body: Option<String>,
) -> Result<PreparedRequest, CommandError> {
    let request =
        Request::builder().uri(endpoint.path_prefix().to_owned() + path).header(HOST, endpoint.authority());
    let request = match body {
        None => request.body(Bytes::new()),
        Some(body) => {
            let request = request.method(Method::POST).header(CONTENT_TYPE, "application/json");
            request.body(Bytes::from(body))
        }
    };
    request.map_err(|error| CommandError::Usage(error.to_string()))
}

/// Returns a client that connects to servers other than members. The cluster's token and pin do not apply to them.
pub(crate) fn anonymous_client(servers: &[Endpoint]) -> Result<Client, CommandError> {
    Ok(Client::builder()
        .endpoints(servers.iter().map(ToString::to_string))
        .connect_timeout(CONNECT_TIMEOUT)
        .build()?)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Http1,
    /// One call per request.
    GrpcUnary,
    /// One bidirectional call, with a message per request.
    GrpcStream,
}

enum Sender {
    Http1(SendRequest<Full<Bytes>>),
    Grpc(Channel),
}

/// A connection that opens when it is used, and reopens after an error.
pub(crate) struct Connection {
    /// Opens the connection, with TLS if it is configured.
    client: Client,
    endpoint: Endpoint,
    protocol: Protocol,
    sender: Option<Sender>,
}

impl Connection {
    pub(crate) fn new(client: &Client, endpoint: &Endpoint, protocol: Protocol) -> Self {
        Self { client: client.clone(), endpoint: endpoint.clone(), protocol, sender: None }
    }

    /// Connects, unless the connection is open.
    pub(crate) async fn open(&mut self) -> io::Result<()> {
        match &self.sender {
            Some(Sender::Http1(sender)) if sender.is_closed() => {}
            Some(_) => return Ok(()),
            None => {}
        }

        let stream = tokio::time::timeout(CONNECT_TIMEOUT, self.client.connect(&self.endpoint)).await??;
        self.sender = Some(if self.protocol == Protocol::Http1 {
            let (sender, connection) =
                http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
            // The sender reports the end of the connection.
            tokio::spawn(connection);
            Sender::Http1(sender)
        } else {
            let is_streaming = self.protocol == Protocol::GrpcStream;
            Sender::Grpc(Channel::open(stream, is_streaming).await.map_err(io::Error::other)?)
        });
        Ok(())
    }

    /// Sends a request and reads the whole response.
    pub(crate) async fn send(&mut self, request: PreparedRequest) -> Outcome {
        if self.open().await.is_err() {
            return Outcome::NOT_CONNECTED;
        }
        let Some(sender) = &mut self.sender else { return Outcome::NOT_CONNECTED };

        let exchange = async {
            match sender {
                Sender::Http1(sender) => send_http1(sender, request).await.ok(),
                Sender::Grpc(channel) => channel.send(request).await.ok(),
            }
        };
        let outcome = match tokio::time::timeout(ANSWER_TIMEOUT, exchange).await {
            Ok(Some(outcome)) => return outcome,
            Ok(None) => Outcome::Broken("connection broken"),
            // A key of the released JSON report.
            Err(_) => Outcome::Broken("no answer in time"),
        };
        self.sender = None;
        outcome
    }
}

async fn send_http1(
    sender: &mut SendRequest<Full<Bytes>>,
    request: PreparedRequest,
) -> hyper::Result<Outcome> {
    sender.ready().await?;
    let response = sender.send_request(request.map(Full::new)).await?;
    let status = response.status().as_u16();

    let mut body = response.into_body();
    while let Some(frame) = body.frame().await {
        frame?;
    }
    Ok(Outcome::Answered(status))
}
