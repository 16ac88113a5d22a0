//! Authenticates both ends of a TLS connection by the peer secret, before either parses a frame.
//!
//! 1. The caller sends two proofs: of its current secret, and of its previous one or else random bytes.
//! 2. If one matches a secret of the callee, the callee proves that secret. Otherwise it closes the connection.
//!
//! The caller proves first, so an unauthenticated caller receives nothing to test guesses against. Proofs cover
//! the [`ChannelBinding`], so they cannot be replayed or relayed.
//!
//! Mutual TLS with a CA would exclude nobody more: a member with an empty data directory has only the secret, so
//! the secret would have to yield a certificate at any time.

use std::io;

use kenger_tls::peer::ChannelBinding;
use kenger_tls::{Proof, SecretKeys, Side};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::frame;
use super::handshake::{HandshakeKey, OtherSecret, denied};
use crate::config::MemberConfig;
use crate::env::{Env, Stream};
use crate::secret::PeerSecret;

const PROOF_BYTES: usize = size_of::<Proof>();

pub(super) struct Gate {
    /// The current secret, then the previous one if there is one.
    secrets: Vec<PeerSecret>,
}

impl Gate {
    /// Blocks while it derives the keys, so that no connection has to.
    pub(super) fn new(config: &MemberConfig) -> Self {
        let gate = Self { secrets: config.peer_secrets().cloned().collect() };
        gate.keys().for_each(drop);
        gate
    }

    fn keys(&self) -> impl Iterator<Item = &SecretKeys> {
        self.secrets.iter().map(PeerSecret::keys)
    }

    /// Passes the gate as the caller.
    pub(super) async fn enter(
        &self,
        env: &Env,
        stream: &mut impl Stream,
        binding: ChannelBinding,
    ) -> io::Result<HandshakeKey> {
        let mut proofs: Vec<u8> = self.keys().flat_map(|keys| keys.prove(Side::Caller, &binding)).collect();
        proofs.resize_with(2 * PROOF_BYTES, || env.random_u64() as u8);
        stream.write_all(&proofs).await?;
        stream.flush().await?;

        // A rejection ends with TLS's `close_notify` and leaves this empty. A broken connection is an error.
        let mut proof = Vec::new();
        stream.take(PROOF_BYTES as u64).read_to_end(&mut proof).await.map_err(|_| frame::closed())?;
        if !self.keys().any(|keys| keys.verify(Side::Callee, &binding, &proof)) {
            return Err(OtherSecret.into());
        }
        Ok(HandshakeKey::Channel(binding))
    }

    /// Lets a caller pass.
    pub(super) async fn admit(
        &self,
        stream: &mut impl Stream,
        binding: ChannelBinding,
    ) -> io::Result<HandshakeKey> {
        let mut proofs = [0; 2 * PROOF_BYTES];
        stream.read_exact(&mut proofs).await?;

        let is_proved = |keys: &&SecretKeys| {
            proofs.chunks(PROOF_BYTES).any(|proof| keys.verify(Side::Caller, &binding, proof))
        };
        let Some(keys) = self.keys().find(is_proved) else {
            stream.shutdown().await?;
            return Err(denied("it does not know the peer secret".to_owned()));
        };

        stream.write_all(&keys.prove(Side::Callee, &binding)).await?;
        stream.flush().await?;
        Ok(HandshakeKey::Channel(binding))
    }
}
