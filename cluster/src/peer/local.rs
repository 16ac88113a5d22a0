//! The local end of all connections between members.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kenger_types::{ClusterId, MemberId};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::frame::{self, FrameReader, FrameWriter};
use super::handshake::{self, Denial, End, Purpose, Remote};
use super::identity::{LocalIdentity, PeerAddress, PeerIdentity};
use super::introduction;
use super::secret::Secret;
use super::starts::{Refusal, StartId, Starts};
use crate::env::Env;

/// A process that does not introduce itself within this time counts as not running. That takes three round trips.
const START_TIMEOUT: Duration = Duration::from_secs(2);

/// Timeout of name resolution and the TCP handshake. Short, so that a new attempt follows soon after a partition.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Connects this member to others, and accepts their connections.
pub(crate) struct LocalMember {
    pub(crate) env: Env,
    pub(super) secret: Secret,
    pub(crate) identity: Arc<LocalIdentity>,
    pub(crate) starts: Arc<Starts>,
    /// Closes all connections.
    pub(crate) stop: CancellationToken,
}

/// Asks a member for its identity. `from` does not run itself.
///
/// # Errors
/// It does not answer, or has another secret, id or data directory than expected.
pub(crate) async fn probe(
    env: &Env,
    secret: &[u8],
    from: PeerIdentity,
    to: &PeerAddress,
) -> io::Result<PeerIdentity> {
    let ask = async {
        let (mut reader, mut writer) = frame::split(env.connect(&to.address).await?);
        let halves = (&mut reader, &mut writer);
        handshake::ask(env, &Secret::new(secret), from, to, Purpose::Probe, halves).await
    };
    let remote = timeout(START_TIMEOUT, ask).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?;
    remote.map(|remote| remote.identity)
}

/// Returns why the caller can never connect again, if another member has answered that.
fn end_of(error: &io::Error) -> Option<End> {
    error.get_ref()?.downcast_ref::<Denial>()?.end
}

/// Returns the cluster that has replaced the caller's one, if that is why [`probe`] has failed.
pub(crate) fn replaced_by(error: &io::Error) -> Option<ClusterId> {
    match end_of(error) {
        Some(End::ClusterReplaced(by)) => Some(by),
        _ => None,
    }
}

impl LocalMember {
    pub(crate) fn new(
        env: Env,
        secret: &[u8],
        identity: Arc<LocalIdentity>,
        starts: Arc<Starts>,
        stop: CancellationToken,
    ) -> Self {
        Self { env, secret: Secret::new(secret), identity, starts, stop }
    }

    /// Connects to another member, and makes the handshake.
    pub(super) async fn connect(
        &self,
        to: &PeerAddress,
        purpose: Purpose,
    ) -> io::Result<(FrameReader, FrameWriter, Remote)> {
        let stream = timeout(DIAL_TIMEOUT, self.env.connect(&to.address)).await??;
        let (mut reader, mut writer) = frame::split(stream);
        let (from, halves) = (self.identity.peer_identity(), (&mut reader, &mut writer));
        let remote = handshake::ask(&self.env, &self.secret, from, to, purpose, halves).await;
        Ok((reader, writer, remote.inspect_err(|error| self.end_if_denied_for_ever(error))?))
    }

    /// Ends this member if its data directory can never be used again.
    fn end_if_denied_for_ever(&self, error: &io::Error) {
        let member = self.identity.member();
        match end_of(error) {
            Some(End::ClusterReplaced(by)) => {
                drop(self.starts.refused(Refusal::ClusterReplaced { by, member }));
            }
            Some(End::MemberRemoved) => drop(self.starts.refused(Refusal::MemberRemoved(member))),
            None => {}
        }
    }

    /// Returns the identity of `member` if it responds at `address`, with whatever data directory.
    pub(crate) async fn identity_at(&self, member: MemberId, address: &str) -> Option<PeerIdentity> {
        let to = PeerAddress { member, address: address.to_owned(), incarnation: None };
        let (_, _, remote) = timeout(START_TIMEOUT, self.connect(&to, Purpose::Probe)).await.ok()?.ok()?;
        Some(remote.identity)
    }

    /// Returns the id of the process that answers at an address. Each start of a member has its own random
    /// id. `None` if nothing answers, or a member of version 0.1.
    pub(super) async fn start_at(&self, to: &PeerAddress) -> Option<StartId> {
        let ask = async {
            let (mut reader, _writer, remote) = self.connect(to, Purpose::Probe).await?;
            if remote.introduces {
                introduction::ask_for_start(&mut reader).await.map(Some)
            } else {
                Ok(None)
            }
        };
        timeout(START_TIMEOUT, ask).await.ok()?.ok()?
    }
}
