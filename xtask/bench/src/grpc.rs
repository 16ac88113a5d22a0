//! A small gRPC client, for load.

use std::net::SocketAddr;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use tokio::net::TcpStream;

const PREFIX_BYTES: usize = 5;

pub(super) type Error = Box<dyn std::error::Error + Send + Sync>;

/// One HTTP/2 connection.
#[derive(Clone)]
pub(super) struct Channel {
    sender: SendRequest<Bytes>,
    address: SocketAddr,
}

/// The messages of a response.
pub(super) struct Messages {
    body: RecvStream,
    buffer: BytesMut,
}

impl Channel {
    pub(super) async fn connect(address: SocketAddr) -> Result<Self, Error> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) = h2::client::handshake(stream).await?;
        tokio::spawn(connection);
        Ok(Self { sender, address })
    }

    pub(super) async fn call(&self, method: &str, message: &[u8]) -> Result<Bytes, Error> {
        let (mut requests, response) = self.open(method).await?;
        requests.send_data(framed(message), true)?;
        let mut messages = Messages::of(response).await?;
        let message = messages.next().await?.ok_or("the call has failed")?;
        // Dropping an unfinished stream would reset it.
        while messages.next().await?.is_some() {}
        Ok(message)
    }

    pub(super) async fn open(&self, method: &str) -> Result<(SendStream<Bytes>, ResponseFuture), Error> {
        let request = http::Request::post(format!("http://{}/{method}", self.address));
        let request = request.header("content-type", "application/grpc").header("te", "trailers").body(())?;
        let (response, requests) = self.sender.clone().ready().await?.send_request(request, false)?;
        Ok((requests, response))
    }
}

impl Messages {
    pub(super) async fn of(response: ResponseFuture) -> Result<Self, Error> {
        Ok(Self { body: response.await?.into_body(), buffer: BytesMut::new() })
    }

    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            if let Some(length) = self.buffer.get(1..PREFIX_BYTES).map(|mut length| length.get_u32() as usize)
                && self.buffer.len() >= PREFIX_BYTES + length
            {
                self.buffer.advance(PREFIX_BYTES);
                return Ok(Some(self.buffer.split_to(length).freeze()));
            }
            let Some(data) = self.body.data().await.transpose()? else { return Ok(None) };
            self.body.flow_control().release_capacity(data.len())?;
            self.buffer.extend_from_slice(&data);
        }
    }
}

pub(super) fn framed(message: &[u8]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(PREFIX_BYTES + message.len());
    bytes.put_u8(0);
    bytes.put_u32(message.len() as u32);
    bytes.put_slice(message);
    bytes.freeze()
}

/// Encodes a protobuf field that has text, bytes or a message.
pub(super) fn field(number: u8, value: impl AsRef<[u8]>) -> Vec<u8> {
    let value = value.as_ref();
    [&[number << 3 | 2][..], &varint(value.len() as u64), value].concat()
}

/// Formats a message for `kengerctl bench grpc`.
pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

pub(super) fn varint(mut number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
    bytes
}
