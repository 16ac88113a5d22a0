//! HTTP/2 clients and nodes that follow the protocol.

use std::net::SocketAddr;

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::request::Builder;
use http::{HeaderMap, Request, Response};
use http_body_util::BodyExt;
use kenger_gateway::Config;
use serde_json::json;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use crate::support::service::full;
use crate::support::{Answer, Service, TestGateway, node};

/// So that only the windows of streams matter.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;

#[derive(Clone)]
pub(super) struct Client(pub(super) SendRequest<Bytes>);

pub(super) fn request(method: &str, path: &str) -> Builder {
    Request::builder().method(method).uri(format!("http://a.test{path}"))
}

impl Client {
    pub(super) async fn connect(address: SocketAddr) -> Self {
        let tcp = TcpStream::connect(address).await.unwrap();
        tcp.set_nodelay(true).unwrap();
        Self::over(tcp).await
    }

    pub(super) async fn over(io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Self {
        let handshake =
            h2::client::Builder::new().initial_connection_window_size(CONNECTION_WINDOW_BYTES).handshake(io);
        let (sender, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        Self(sender)
    }

    /// Sends a head, and leaves the stream open.
    pub(super) fn open(&self, request: Builder) -> (ResponseFuture, SendStream<Bytes>) {
        self.0.clone().send_request(request.body(()).unwrap(), false).unwrap()
    }

    /// Sends a request without a body.
    pub(super) fn send(&self, request: Builder) -> ResponseFuture {
        self.0.clone().send_request(request.body(()).unwrap(), true).unwrap().0
    }

    pub(super) async fn get(&self, path: &str) -> Answer {
        read(self.send(request("GET", path))).await.unwrap()
    }

    pub(super) async fn upload(&self, request: Builder, data: impl Into<Bytes>) -> Answer {
        let (response, mut body) = self.open(request);
        body.send_data(data.into(), true).unwrap();
        read(response).await.unwrap()
    }
}

pub(super) async fn read(response: ResponseFuture) -> Result<Answer, h2::Error> {
    let (head, mut stream) = response.await?.into_parts();
    let body = read_body(&mut stream).await?;
    let trailers = pairs(&stream.trailers().await?.unwrap_or_default());
    let trailers = trailers.iter().map(|(name, value)| format!("{name}: {value}")).collect();
    Ok(Answer { status: head.status.as_u16(), headers: pairs(&head.headers), body, trailers })
}

pub(super) async fn read_body(stream: &mut RecvStream) -> Result<Vec<u8>, h2::Error> {
    let mut body = Vec::new();
    while let Some(data) = stream.data().await.transpose()? {
        stream.flow_control().release_capacity(data.len())?;
        body.extend_from_slice(&data);
    }
    Ok(body)
}

fn pairs(headers: &HeaderMap) -> Vec<(String, String)> {
    headers.iter().map(|(name, value)| (name.to_string(), value.to_str().unwrap().to_owned())).collect()
}

/// Returns bytes in which a lost or repeated frame shows.
pub(super) fn pattern(bytes: usize) -> Bytes {
    Bytes::from((0..251).collect::<Vec<u8>>().repeat(bytes / 251 + 1)).slice(..bytes)
}

/// An HTTP/1 node that responds with the body of each request.
pub(super) async fn http1_echo() -> Service {
    Service::answering(|request| async {
        Response::new(full(request.into_body().collect().await.unwrap_or_default().to_bytes()))
    })
    .await
}

/// An h2c node whose streams the test itself serves.
pub(super) struct Node {
    pub(super) service: Service,
    streams: tokio::sync::mpsc::UnboundedReceiver<NodeStream>,
}

pub(super) struct NodeStream {
    pub(super) request: Request<RecvStream>,
    pub(super) responder: SendResponse<Bytes>,
}

impl Node {
    pub(super) async fn start(streams_max: u32) -> Self {
        let (sender, streams) = tokio::sync::mpsc::unbounded_channel();
        let service = Service::raw(move |tcp| {
            let sender = sender.clone();
            tcp.set_nodelay(true).unwrap();
            let handshake = h2::server::Builder::new()
                .max_concurrent_streams(streams_max)
                .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
                .handshake(tcp);
            async move {
                let Ok(mut connection) = handshake.await else { return };
                while let Some(Ok((request, responder))) = connection.accept().await {
                    let _ = sender.send(NodeStream { request, responder });
                }
            }
        });
        Self { service: service.await, streams }
    }

    pub(super) async fn accept(&mut self) -> NodeStream {
        self.streams.recv().await.unwrap()
    }

    /// Checks that a request gets through.
    pub(super) async fn assert_serves(&mut self, client: &Client) {
        let (response, ()) = tokio::join!(client.upload(request("POST", "/"), "ping"), async {
            self.accept().await.echo().await;
        });
        assert_eq!(response.text(), "ping");
    }
}

impl NodeStream {
    pub(super) fn begin(&mut self) -> SendStream<Bytes> {
        self.responder.send_response(Response::new(()), false).unwrap()
    }

    /// Responds with the body and the trailers of the request.
    pub(super) async fn echo(mut self) {
        let data = read_body(self.request.body_mut()).await.unwrap();
        let trailers = self.request.body_mut().trailers().await.unwrap();
        let mut body = self.begin();
        body.send_data(data.into(), trailers.is_none()).unwrap();
        if let Some(trailers) = trailers {
            body.send_trailers(trailers).unwrap();
        }
    }
}

/// Starts a gateway with one worker, and so with one pool, for h2c nodes.
pub(super) async fn h2c_gateway(nodes: &[SocketAddr], change: impl FnOnce(&mut Config)) -> TestGateway {
    let nodes = nodes.iter().map(|address| node(*address, 1)).collect();
    let rig = TestGateway::with(nodes, |config| {
        config.workers = 1;
        change(config);
    })
    .await;
    rig.registry.put_policy(json!({"upstream": {"protocol": "h2c"}}));
    rig.caught_up().await;
    rig
}

/// Starts a node, a gateway and a client that all speak h2c.
pub(super) async fn h2c_chain(change: impl FnOnce(&mut Config)) -> (Node, TestGateway, Client) {
    let node = Node::start(100).await;
    let rig = h2c_gateway(&[node.service.address], change).await;
    let client = Client::connect(rig.address).await;
    (node, rig, client)
}
