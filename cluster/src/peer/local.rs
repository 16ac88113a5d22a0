//! The local end of all connections between members.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kenger_tls::peer::Protocol;
use kenger_types::{ClusterId, MemberId};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::frame::{FrameReader, FrameWriter};
use super::handshake::{self, Denial, End, Purpose};
use super::identity::{LocalIdentity, PeerAddress, PeerIdentity};
use super::introduction;
use super::starts::{Refusal, StartId, Starts};
use super::transport::{Channel, Transport};
use crate::config::MemberConfig;
use crate::env::Env;

/// A process that does not introduce itself within this time counts as not running. That takes five round trips.
const START_TIMEOUT: Duration = Duration::from_secs(3);

/// Connects this member to others, and accepts their connections.
pub(crate) struct LocalMember {
    pub(crate) env: Env,
    pub(crate) transport: Transport,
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
    config: &MemberConfig,
    from: PeerIdentity,
    to: &PeerAddress,
) -> io::Result<PeerIdentity> {
    let transport = Transport::new(env, config).map_err(io::Error::other)?;
    let ask = async {
        let Channel { mut reader, mut writer, key, .. } =
            transport.connect(&to.address, Protocol::Peer).await?;
        handshake::ask(env, &key, from, to, Purpose::Probe, (&mut reader, &mut writer)).await
    };
    timeout(START_TIMEOUT, ask).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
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
    /// Connects to another member, and makes the handshake.
    pub(super) async fn connect(
        &self,
        to: &PeerAddress,
        purpose: Purpose,
    ) -> io::Result<(FrameReader, FrameWriter, PeerIdentity)> {
        let Channel { mut reader, mut writer, key, .. } =
            Box::pin(self.transport.connect(&to.address, Protocol::Peer)).await?;

        let from = self.identity.peer_identity();
        let remote = handshake::ask(&self.env, &key, from, to, purpose, (&mut reader, &mut writer)).await;
        let remote = remote.inspect_err(|error| self.end_if_denied_for_ever(error))?;
        Ok((reader, writer, remote))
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
        Some(remote)
    }

    /// Returns the id of the process that answers at an address. Each start of a member has its own random
    /// id. `None` if nothing responds.
    pub(super) async fn start_at(&self, to: &PeerAddress) -> Option<StartId> {
        let ask = async {
            let (mut reader, _writer, _) = self.connect(to, Purpose::Probe).await?;
            introduction::ask_for_start(&mut reader).await
        };
        timeout(START_TIMEOUT, ask).await.ok()?.ok()
    }
}
