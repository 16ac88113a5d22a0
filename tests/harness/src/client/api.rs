//! The HTTP API of one member, as a client sees it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request};
use kenger_types::api::{NodeAddress, NodeRegister, header, path};
use kenger_types::cluster::ClusterStatus;
use kenger_types::{ApiError, Envelope, ErrorCode, Metadata, Namespace, Node};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::transport::{TcpTransport, Transport, TransportError, TransportResponse};
use crate::member::MemberId;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(8);

/// The result of a request, as far as a client can know it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply<T = Value> {
    /// Success (`code: 0`).
    Acknowledged(T),
    /// An error that means that nothing was changed.
    Refused(ApiError),
    /// No connection to the member, so nothing was changed.
    NotSent,
    /// The request may have taken effect, or may still do so.
    Unknown(String),
    /// A response that no member may give.
    Unexpected(String),
}

/// A reply, and the `X-Kenger-Revision` header if the response had one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response<T> {
    pub reply: Reply<T>,
    pub revision: Option<u64>,
}

impl<T> Reply<T> {
    pub fn is_acknowledged(&self) -> bool {
        matches!(self, Reply::Acknowledged(_))
    }

    /// Returns the data of a successful request.
    ///
    /// # Panics
    /// The request was not acknowledged.
    pub fn acknowledged(self) -> T
    where
        T: std::fmt::Debug,
    {
        match self {
            Reply::Acknowledged(data) => data,
            other => panic!("not acknowledged: {other:?}"),
        }
    }

    /// Returns the error code, if the member refused the request.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Reply::Refused(error) => Some(error.error),
            _ => None,
        }
    }
}

/// A client of one member. Clones share their connections.
#[derive(Debug, Clone)]
pub struct Api {
    pub member: MemberId,
    /// `http://host:port`, also if the transport uses TLS.
    pub url: String,
    transport: Arc<dyn Transport>,
    timeout: Duration,
    token: Option<String>,
}

impl Api {
    /// Creates a plaintext client.
    pub fn new(member: MemberId, address: &str, token: Option<&str>) -> Self {
        Self::over(Arc::new(TcpTransport::new(None)), member, address, token)
    }

    /// Creates a client that sends its requests over the given transport.
    pub fn over(transport: Arc<dyn Transport>, member: MemberId, address: &str, token: Option<&str>) -> Self {
        let (url, token) = (format!("http://{address}"), token.map(str::to_owned));
        Self { member, url, transport, timeout: DEFAULT_TIMEOUT, token }
    }

    /// Returns a client of the same member that connects through the TCP proxy at `address`.
    pub(crate) fn through(&self, address: &str) -> Self {
        Self { url: format!("http://{address}"), ..self.clone() }
    }

    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Sends a POST request with a JSON body.
    ///
    /// # Panics
    /// No member may give such a response.
    pub async fn post<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Reply<T> {
        expected(self.try_post(path, body).await.reply)
    }

    /// Sends a GET request; `path` may have a query.
    ///
    /// # Panics
    /// No member may give such a response.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Reply<T> {
        expected(self.try_get(path).await.reply)
    }

    /// As [`Api::post`], but returns [`Reply::Unexpected`] instead of panicking.
    pub async fn try_post<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Response<T> {
        let body = serde_json::to_vec(body).unwrap();
        self.send(Method::POST, path, body).await
    }

    /// As [`Api::get`], but returns [`Reply::Unexpected`] instead of panicking.
    pub async fn try_get<T: DeserializeOwned>(&self, path: &str) -> Response<T> {
        self.send(Method::GET, path, Vec::new()).await
    }

    async fn send<T: DeserializeOwned>(&self, method: Method, path: &str, body: Vec<u8>) -> Response<T> {
        let mut request = Request::builder().method(method).uri(format!("{}{path}", self.url));
        if let Some(token) = &self.token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        if !body.is_empty() {
            request = request.header("content-type", "application/json");
        }
        let exchange = async {
            let response = self.transport.send(request.body(Bytes::from(body)).unwrap()).await?;
            let (status, revision) = (response.status, revision_of(&response));
            let text = response.text().await.map_err(TransportError::Lost)?;
            Ok(Response { reply: parse_response(status, &text), revision })
        };
        let without_revision = |reply| Response { reply, revision: None };
        match tokio::time::timeout(self.timeout, exchange).await {
            Ok(Ok(response)) => response,
            Ok(Err(TransportError::NotConnected)) => without_revision(Reply::NotSent),
            Ok(Err(TransportError::Lost(reason))) => without_revision(Reply::Unknown(reason)),
            Err(_) => without_revision(Reply::Unknown(format!("no response within {:?}", self.timeout))),
        }
    }

    /// Returns whether `/readyz` answers 200: the member has a leader and has caught up.
    pub async fn is_ready(&self) -> bool {
        let request = Request::get(format!("{}{}", self.url, path::READYZ)).body(Bytes::new()).unwrap();
        let response = tokio::time::timeout(self.timeout, self.transport.send(request)).await;
        response.is_ok_and(|response| response.is_ok_and(|response| response.status == 200))
    }

    /// Returns the value of a metric without labels, if the member has it and needs no token for it.
    pub async fn metric(&self, name: &str) -> Option<String> {
        let request = Request::get(format!("{}/metrics", self.url)).body(Bytes::new()).unwrap();
        let response = tokio::time::timeout(self.timeout, self.transport.send(request)).await.ok()?.ok()?;
        let text = response.text().await.ok()?;
        text.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(' ')?.to_owned()))
    }

    /// Returns the cluster's status as this member sees it.
    pub async fn status(&self) -> Option<ClusterStatus> {
        self.get_data(path::CLUSTER_STATUS).await
    }

    pub async fn register(&self, node: &NodeAddress, metadata: Metadata) -> Reply<Node> {
        let NodeAddress { ns, host, port } = node.clone();
        let body = NodeRegister { metadata, ..NodeRegister::new(ns, host, port) };
        self.post(path::NODE_REGISTER, &body).await
    }

    pub async fn heartbeat(&self, node: &NodeAddress) -> Reply {
        self.post(path::HEARTBEAT, node).await
    }

    pub async fn set_weight(&self, node: &NodeAddress, weight: u16) -> Reply<Node> {
        let body = json!({"ns": node.ns, "host": node.host, "port": node.port, "weight": weight});
        self.post(path::NODE_WEIGHT, &body).await
    }

    /// Returns all nodes (a linearizable read); `None` if the member cannot answer.
    pub async fn nodes(&self) -> Option<Vec<Node>> {
        self.get_data(path::NODE_LIST).await
    }

    /// Returns all namespaces (a linearizable read); `None` if the member cannot answer.
    pub async fn namespaces(&self) -> Option<Vec<Namespace>> {
        self.get_data(path::NAMESPACE_LIST).await
    }

    async fn get_data<T: DeserializeOwned>(&self, path: &str) -> Option<T> {
        match self.get(path).await {
            Reply::Acknowledged(data) => Some(data),
            _ => None,
        }
    }

    /// Subscribes to the feed. `after` is the revision to resume from.
    ///
    /// # Errors
    /// The member refuses, or does not answer.
    pub async fn watch(&self, after: Option<u64>, query: &str) -> Result<TransportResponse, String> {
        self.open_feed(after, &format!("{}?{query}", path::WATCH)).await
    }

    pub(super) async fn open_feed(
        &self,
        after: Option<u64>,
        target: &str,
    ) -> Result<TransportResponse, String> {
        let mut request = Request::get(format!("{}{target}", self.url));
        if let Some(token) = &self.token {
            request = request.header(header::API_TOKEN, token);
        }
        if let Some(after) = after {
            request = request.header("last-event-id", after);
        }
        let sending = self.transport.send(request.body(Bytes::new()).unwrap());
        let sent = tokio::time::timeout(self.timeout, sending).await.map_err(|error| error.to_string())?;
        let response = sent.map_err(|error| format!("{error:?}"))?;
        if response.status == 200 { Ok(response) } else { Err(format!("status {}", response.status)) }
    }
}

fn revision_of(response: &TransportResponse) -> Option<u64> {
    response.headers.get(header::REVISION)?.to_str().ok()?.parse().ok()
}

fn expected<T>(reply: Reply<T>) -> Reply<T> {
    match reply {
        Reply::Unexpected(what) => panic!("{what}"),
        other => other,
    }
}

pub fn parse_response<T: DeserializeOwned>(status: u16, body: &str) -> Reply<T> {
    if status == 200 {
        return match serde_json::from_str::<Envelope<T>>(body) {
            Ok(envelope) if envelope.code == 0 => Reply::Acknowledged(envelope.data),
            Ok(envelope) => Reply::Unexpected(format!("status 200 with code {}: {body}", envelope.code)),
            Err(error) => Reply::Unexpected(format!("status 200 with an unexpected body, {error}: {body}")),
        };
    }
    match serde_json::from_str::<ApiError>(body) {
        Ok(error) if error.code != status || error.error.status() != status => {
            Reply::Unexpected(format!("status {status} with the error {body}"))
        }
        Ok(ApiError { error: ErrorCode::OutcomeUnknown | ErrorCode::Internal, message, .. }) => {
            Reply::Unknown(message)
        }
        Ok(error) => Reply::Refused(error),
        Err(error) => Reply::Unexpected(format!("status {status} with an unexpected body, {error}: {body}")),
    }
}
