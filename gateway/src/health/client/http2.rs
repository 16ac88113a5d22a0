//! A check over HTTP/2: a GET request, or a gRPC call.
//!
//! gRPC servers reject a GET request with a `grpc-status` or a reset, and its HTTP status says nothing about their health. The
//! call then follows on the same connection.

use std::io::{self, ErrorKind};

use bytes::Bytes;
use h2::RecvStream;
use h2::client::SendRequest;
use http::header::{CONTENT_TYPE, TE};
use http::response::Parts;
use http::uri::Scheme;
use http::{HeaderMap, HeaderValue, Method, Uri};
use kenger_types::outcome::{OUTCOME_HEADER, is_marked_failed};
use tokio::task::JoinSet;

use super::{BodyReader, Call, Io, Request, Response};
use crate::config::UpstreamConfig;
use crate::proxy::{grpc, to_http2_request};

pub(super) struct Reader {
    body: RecvStream,
    /// Drives the connection until it is dropped.
    _driver: JoinSet<Result<(), h2::Error>>,
}

pub(super) async fn send(
    io: Box<dyn Io>,
    request: &Request,
    is_tls: bool,
    limits: &UpstreamConfig,
) -> io::Result<Response> {
    let scheme = if is_tls { Scheme::HTTPS } else { Scheme::HTTP };
    let get = to_http2_request(&request.head, scheme).map_err(io::Error::other)?;

    let handshake = h2::client::Builder::new()
        .enable_push(false)
        .max_header_list_size(u32::try_from(limits.header_bytes_max).unwrap_or(u32::MAX))
        .handshake(io);
    let (sender, connection) = handshake.await.map_err(io_error)?;
    let mut driver = JoinSet::new();
    driver.spawn(connection);

    let (response, is_of_call) = get_or_call(sender, get, request.call.as_ref()).await?;
    let (Parts { status, headers, .. }, body) = response.into_parts();
    Ok(Response {
        status: status.as_u16(),
        is_marked_failed: headers.get_all(OUTCOME_HEADER).iter().map(AsRef::as_ref).any(is_marked_failed),
        is_of_call,
        grpc_status: grpc_status(&headers),
        headers: headers
            .iter()
            .map(|(name, value)| (name.as_str().into(), value.as_bytes().into()))
            .collect(),
        body: BodyReader::Http2(Reader { body, _driver: driver }),
    })
}

/// Also returns whether the response is that of the call.
async fn get_or_call(
    sender: SendRequest<Bytes>,
    get: http::Request<()>,
    call: Option<&Call>,
) -> io::Result<(http::Response<RecvStream>, bool)> {
    let Some(call) = call else {
        return Ok((exchange(sender, get, None).await.map_err(io_error)?, false));
    };
    let post = call_head(get.clone(), call).map_err(io::Error::other)?;
    if !call.is_required {
        match exchange(sender.clone(), get, None).await {
            Ok(response) if response.headers().contains_key(grpc::STATUS) => {}
            Err(error) if error.is_reset() && error.is_remote() => {}
            response => return Ok((response.map_err(io_error)?, false)),
        }
    }
    let response = exchange(sender, post, Some(call.body.clone())).await.map_err(io_error)?;
    Ok((response, true))
}

fn call_head(mut head: http::Request<()>, call: &Call) -> http::Result<http::Request<()>> {
    let mut uri = head.uri().clone().into_parts();
    uri.path_and_query = Some(call.path.as_str().parse()?);

    *head.uri_mut() = Uri::from_parts(uri)?;
    *head.method_mut() = Method::POST;
    head.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(grpc::CONTENT_TYPE));
    head.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
    Ok(head)
}

async fn exchange(
    sender: SendRequest<Bytes>,
    head: http::Request<()>,
    body: Option<Bytes>,
) -> Result<http::Response<RecvStream>, h2::Error> {
    let (response, mut stream) = sender.ready().await?.send_request(head, body.is_none())?;
    if let Some(body) = body {
        // The node may have responded already. Any other error is that of the response, too.
        let _ = stream.send_data(body, true);
    }
    response.await
}

impl Reader {
    /// Sets the gRPC `status` from the trailers.
    pub(super) async fn read(&mut self, data: &mut Vec<u8>, status: &mut Option<u8>) -> io::Result<bool> {
        // A reset may follow a trailers-only response (RFC 9113, section 8.1).
        if status.is_some() {
            return Ok(false);
        }
        let Some(bytes) = self.body.data().await.transpose().map_err(io_error)? else {
            *status = self.body.trailers().await.map_err(io_error)?.as_ref().and_then(grpc_status);
            return Ok(false);
        };

        data.extend_from_slice(&bytes);
        self.body.flow_control().release_capacity(bytes.len()).map_err(io_error)?;
        Ok(true)
    }
}

fn grpc_status(fields: &HeaderMap) -> Option<u8> {
    fields.get(grpc::STATUS)?.to_str().ok()?.parse().ok()
}

fn io_error(error: h2::Error) -> io::Error {
    let kind = if error.is_remote() { ErrorKind::ConnectionReset } else { ErrorKind::InvalidData };
    error.into_io().unwrap_or_else(|| kind.into())
}
