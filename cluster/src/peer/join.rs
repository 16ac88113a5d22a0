//! Requests of a process that wants to become a member, one per connection. It may have no identity yet, so there
//! is no handshake: the [`gate`](super::gate) has authenticated both sides. No token or CA is involved.

use std::io;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kenger_state::{Schema, since};
use kenger_tls::peer::Protocol;
use kenger_types::ClusterId;
use kenger_types::cluster::{ClusterStatus, MemberProgress, MemberStatus};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tokio::time::timeout;

use super::frame;
use super::message::{MemberChange, versioned};
use super::transport::{Channel, Transport};
use crate::codec::Kind;
use crate::config::{MemberConfig, StaticMember};
use crate::env::Env;
use crate::error::{MembershipError, StartError};

/// Timeout of a request with its connection. Longer than a step of a change of the membership.
const JOIN_TIMEOUT: Duration = Duration::from_secs(12);

#[derive(Debug, Serialize, Deserialize)]
#[serde(remote = "Self")] // See `versioned`.
pub(crate) enum JoinRequest {
    Describe,
    ChangeMembers(MemberChange),
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(remote = "Self")] // See `versioned`.
pub(crate) enum JoinResponse {
    Described(ClusterOutline),
    MembersChanged(Result<MemberProgress, MembershipError>),
}

impl JoinRequest {
    const fn since(&self) -> Schema {
        Schema::V4
    }
}

impl JoinResponse {
    const fn since(&self) -> Schema {
        Schema::V4
    }
}

versioned!(JoinRequest JoinResponse);

/// What a joining member has to know about a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterOutline {
    /// `None` before the cluster's first start.
    pub id: Option<ClusterId>,
    pub replaces: Vec<ClusterId>,
    pub members: Vec<StaticMember>,
    /// Always false. Fields are encoded by position, so it must stay.
    may_have_old_members: bool,
}

impl ClusterOutline {
    pub fn new(status: ClusterStatus) -> Self {
        let listed = |MemberStatus { id, peer, api, .. }| StaticMember { id, peer, api };
        let members = status.members.into_iter().map(listed).collect();
        Self { id: status.cluster_id, replaces: status.replaces, members, may_have_old_members: false }
    }
}

/// Sends requests to the peer port of any member. An error of the kind
/// [`PermissionDenied`](io::ErrorKind::PermissionDenied) means that the two have no secret in common.
pub struct JoinClient(Transport);

impl JoinClient {
    /// Blocks while it derives the keys of the secrets.
    pub fn new(env: &Env, config: &MemberConfig) -> Result<Self, StartError> {
        Ok(Self(Transport::new(env, config)?))
    }

    pub async fn describe(&self, address: &str) -> io::Result<ClusterOutline> {
        match self.call(address, &JoinRequest::Describe).await? {
            JoinResponse::Described(outline) => Ok(outline),
            JoinResponse::MembersChanged(_) => Err(io::ErrorKind::InvalidData.into()),
        }
    }

    /// See [`Member::change_members`](crate::Member::change_members).
    pub async fn change_members(&self, address: &str, change: MemberChange) -> io::Result<MemberProgress> {
        match self.call(address, &JoinRequest::ChangeMembers(change)).await? {
            JoinResponse::MembersChanged(progress) => progress.map_err(io::Error::other),
            JoinResponse::Described(_) => Err(io::ErrorKind::InvalidData.into()),
        }
    }

    fn call<'a>(
        &'a self,
        address: &'a str,
        request: &'a JoinRequest,
    ) -> BoxFuture<'a, io::Result<JoinResponse>> {
        Box::pin(async move {
            let exchange = async {
                let Channel { mut reader, mut writer, .. } = self.0.connect(address, Protocol::Join).await?;
                frame::open_up(&mut reader);
                frame::send(&mut writer, frame::seal(Kind::JoinRequest, request)?).await?;
                frame::unseal(Kind::JoinResponse, &frame::receive(&mut reader).await?)
            };
            timeout(JOIN_TIMEOUT, Box::pin(exchange)).await?
        })
    }
}

/// Responds to the request on a connection.
pub(super) async fn serve<F>(mut channel: Channel, respond: impl FnOnce(JoinRequest) -> F) -> io::Result<()>
where
    F: Future<Output = JoinResponse>,
{
    let exchange = async {
        let request = frame::unseal(Kind::JoinRequest, &frame::receive(&mut channel.reader).await?)?;
        let response = frame::seal(Kind::JoinResponse, &respond(request).await)?;
        frame::send(&mut channel.writer, response).await
    };
    timeout(JOIN_TIMEOUT, exchange).await?
}

/// Returns one of each frame, for the golden bytes.
#[cfg(test)]
pub(super) fn samples() -> Vec<crate::codec::tests::golden::Sample> {
    use crate::codec::tests::golden::{Sample, assert_complete};

    let id = kenger_types::MemberId(2);
    let outline = ClusterOutline {
        id: Some(ClusterId(6 << 90)),
        replaces: vec![ClusterId(7 << 90)],
        members: vec![StaticMember { id, peer: "m2:5001".to_owned(), api: "m2:5000".to_owned() }],
        may_have_old_members: true,
    };
    let add = MemberChange::Add { id, peer: "m2:5001".to_owned(), learner: false };
    let not_leader = Err(MembershipError::NotLeader(None));

    assert_complete::<JoinRequest>(2);
    assert_complete::<JoinResponse>(2);
    vec![
        Sample::new("join describe", Kind::JoinRequest, &JoinRequest::Describe),
        Sample::new("join change members", Kind::JoinRequest, &JoinRequest::ChangeMembers(add)),
        Sample::new("join described", Kind::JoinResponse, &JoinResponse::Described(outline)),
        Sample::new("join members changed", Kind::JoinResponse, &JoinResponse::MembersChanged(not_leader)),
    ]
}
