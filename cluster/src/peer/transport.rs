//! Opens and accepts the streams between members: TLS and the [`gate`](super::gate), or
//! [`plaintext`](super::plaintext) with old releases, on the same port. None of it depends on the cluster's CA.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use kenger_state::Schema;
use kenger_tls::HANDSHAKE_RECORD;
use kenger_tls::peer::{self as tls, Protocol};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::frame::{self, FrameReader, FrameWriter};
use super::gate::Gate;
use super::handshake::HandshakeKey;
use super::plaintext::PlaintextPolicy;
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
    pub(crate) plaintext: PlaintextPolicy,
    /// The number of the newest schema that this member has stored or applied.
    schema: AtomicU16,
}

impl Transport {
    /// Blocks while it derives the keys of the secrets.
    pub(crate) fn new(env: &Env, config: &MemberConfig) -> Result<Self, kenger_tls::Error> {
        let server = env.uses_tls().then(tls::server_config).transpose()?;
        let plaintext = PlaintextPolicy::default();
        // Until it has copied the state, a failed TLS handshake would make it fall back.
        if config.joins {
            plaintext.forbid();
        }

        Ok(Self {
            env: env.clone(),
            secret: config.peer_secret.clone(),
            tls: server.map(|server| (Arc::new(server).into(), Gate::new(config))),
            plaintext,
            schema: AtomicU16::default(),
        })
    }

    /// Takes note of a stored or applied schema.
    pub(crate) fn observe(&self, schema: Schema) {
        self.schema.fetch_max(schema.number(), Ordering::Relaxed);
        self.plaintext.observe(schema);
    }

    /// Returns true if all members understand the messages of `schema`.
    pub(crate) fn supports(&self, schema: Schema) -> bool {
        self.schema.load(Ordering::Relaxed) >= schema.number()
    }

    /// Connects to a peer port. Each attempt begins with TLS, because a peer can be upgraded or rolled back.
    pub(super) async fn connect(&self, address: &str, protocol: Protocol) -> io::Result<Channel> {
        let stream = self.dial(address).await?;
        let Some((_, gate)) = &self.tls else { return Ok(self.without_tls(stream)) };

        let connector = TlsConnector::from(Arc::new(tls::client_config(protocol).map_err(io::Error::other)?));
        // The name is not checked, and rustls sends no SNI for an address.
        let name = Ipv4Addr::UNSPECIFIED.into();
        let stream = BufReader::with_capacity(READ_BUFFER_BYTES, stream);
        let mut stream = match Box::pin(connector.connect(name, stream)).await {
            Ok(stream) => Box::new(stream),
            Err(_) if protocol == Protocol::Peer && !self.plaintext.is_forbidden() => {
                return Ok(self.fallback(self.dial(address).await?));
            }
            Err(error) => {
                let reason = match error.kind() {
                    io::ErrorKind::InvalidData => {
                        "no TLS handshake; is this the peer port of release 0.4 or later?"
                    }
                    _ => {
                        "the other side closed the connection; is this the peer port of release 0.4 or later?"
                    }
                };
                tracing::debug!(address, %error, "no TLS handshake");
                return Err(io::Error::new(error.kind(), reason));
            }
        };

        let (protocol, binding) = tls::negotiated(stream.get_ref().1).map_err(io::Error::other)?;
        let key = gate.enter(&self.env, &mut stream, binding).await?;
        Ok(Channel::new(stream, key, protocol))
    }

    /// Accepts a connection. A member that `awaits_claim` cannot know the release of the cluster that may call it.
    pub(super) async fn accept(&self, stream: BoxStream, awaits_claim: bool) -> io::Result<Channel> {
        let Some((acceptor, gate)) = &self.tls else { return Ok(self.without_tls(stream)) };

        let mut stream = BufReader::with_capacity(READ_BUFFER_BYTES, stream);
        let first_byte = *stream.fill_buf().await?.first().ok_or(io::ErrorKind::UnexpectedEof)?;
        if first_byte != HANDSHAKE_RECORD {
            if self.plaintext.is_forbidden() || !(awaits_claim || self.plaintext.expects_old_peers()) {
                let reason = "TLS is required; if it is a member, upgrade it to release 0.4";
                return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
            }
            return Ok(self.fallback(Box::new(stream)));
        }

        let mut stream = Box::new(Box::pin(acceptor.accept(stream)).await?);
        let (protocol, binding) = tls::negotiated(stream.get_ref().1).map_err(io::Error::other)?;
        let key = gate.admit(&mut stream, binding).await?;
        Ok(Channel::new(stream, key, protocol))
    }

    /// Takes note of a peer that has proved `key` in the handshake.
    pub(super) fn authenticated(&self, key: &HandshakeKey) {
        if key.is_fallback() {
            self.plaintext.expect_old_peers();
        }
    }

    async fn dial(&self, address: &str) -> io::Result<BoxStream> {
        timeout(DIAL_TIMEOUT, self.env.connect(address)).await?
    }

    fn fallback(&self, stream: BoxStream) -> Channel {
        Channel::new(
            self.plaintext.limit(stream),
            HandshakeKey::Fallback(self.secret.clone()),
            Protocol::Peer,
        )
    }

    fn without_tls(&self, stream: BoxStream) -> Channel {
        Channel::new(stream, HandshakeKey::WithoutTls(self.secret.clone()), Protocol::Peer)
    }
}

#[cfg(test)]
mod tests;
