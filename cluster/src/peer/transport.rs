//! Opens and accepts the streams between members: TLS and the [`gate`](super::gate). None of it depends on the
//! cluster's CA.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use kenger_tls::HANDSHAKE_RECORD;
use kenger_tls::peer::{self as tls, Protocol};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::frame::{self, FrameReader, FrameWriter};
use super::gate::Gate;
use super::handshake::{HandshakeKey, UPGRADE_STEPS};
use crate::config::MemberConfig;
use crate::env::{BoxStream, Env};
use crate::secret::PeerSecret;

/// Timeout of name resolution and the TCP handshake. Short, so that a new attempt follows soon after a partition.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Buffer beneath TLS. Without it, rustls would read a batch of entries with one system call per 4 KiB.
const READ_BUFFER_BYTES: usize = 32 << 10;

/// A connection before its first frame.
pub(super) struct Channel {
    pub(super) reader: FrameReader,
    pub(super) writer: FrameWriter,
    pub(super) key: HandshakeKey,
    /// [`Protocol::Join`] only over TLS, and so only after the gate.
    pub(super) protocol: Protocol,
}

impl Channel {
    fn new(stream: BoxStream, key: HandshakeKey, protocol: Protocol) -> Self {
        let (reader, writer) = frame::split(stream);
        Self { reader, writer, key, protocol }
    }
}

pub(crate) struct Transport {
    env: Env,
    secret: PeerSecret,
    /// `None` in a simulation.
    tls: Option<(TlsAcceptor, Gate)>,
}

impl Transport {
    /// Blocks while it derives the keys of the secrets.
    pub(crate) fn new(env: &Env, config: &MemberConfig) -> Result<Self, kenger_tls::Error> {
        let server = env.uses_tls().then(tls::server_config).transpose()?;
        Ok(Self {
            env: env.clone(),
            secret: config.peer_secret.clone(),
            tls: server.map(|server| (Arc::new(server).into(), Gate::new(config))),
        })
    }

    /// Connects to a peer port.
    pub(super) async fn connect(&self, address: &str, protocol: Protocol) -> io::Result<Channel> {
        let stream = timeout(DIAL_TIMEOUT, self.env.connect(address)).await??;
        let Some((_, gate)) = &self.tls else { return Ok(self.without_tls(stream)) };

        let connector = TlsConnector::from(Arc::new(tls::client_config(protocol).map_err(io::Error::other)?));
        // The name is not checked, and rustls sends no SNI for an address.
        let name = Ipv4Addr::UNSPECIFIED.into();
        let stream = BufReader::with_capacity(READ_BUFFER_BYTES, stream);
        let mut stream = match Box::pin(connector.connect(name, stream)).await {
            Ok(stream) => Box::new(stream),
            Err(error) => {
                let reason = match error.kind() {
                    io::ErrorKind::InvalidData => "no TLS handshake",
                    _ => "the other side closed the connection",
                };
                let reason = format!("{reason}; is this the peer port of release 0.13 or later?");
                tracing::debug!(address, %error, "no TLS handshake");
                return Err(io::Error::new(error.kind(), reason));
            }
        };

        let (protocol, binding) = tls::negotiated(stream.get_ref().1).map_err(io::Error::other)?;
        let key = gate.enter(&self.env, &mut stream, binding).await?;
        Ok(Channel::new(stream, key, protocol))
    }

    /// Accepts a connection.
    pub(super) async fn accept(&self, stream: BoxStream) -> io::Result<Channel> {
        let Some((acceptor, gate)) = &self.tls else { return Ok(self.without_tls(stream)) };

        let mut stream = BufReader::with_capacity(READ_BUFFER_BYTES, stream);
        let first_byte = *stream.fill_buf().await?.first().ok_or(io::ErrorKind::UnexpectedEof)?;
        if first_byte != HANDSHAKE_RECORD {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("TLS is required. {UPGRADE_STEPS}"),
            ));
        }

        let mut stream = Box::new(Box::pin(acceptor.accept(stream)).await?);
        let (protocol, binding) = tls::negotiated(stream.get_ref().1).map_err(io::Error::other)?;
        let key = gate.admit(&mut stream, binding).await?;
        Ok(Channel::new(stream, key, protocol))
    }

    fn without_tls(&self, stream: BoxStream) -> Channel {
        Channel::new(stream, HandshakeKey::WithoutTls(self.secret.clone()), Protocol::Peer)
    }
}

#[cfg(test)]
mod tests;
