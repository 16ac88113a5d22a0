//! Joins a running cluster: gets an id, and asks the cluster to add this member and to let it vote.

use std::ops::ControlFlow;
use std::time::Duration;

use kenger_api::token;
use kenger_cluster::config::StaticMember;
use kenger_cluster::{Env, FatalError, Member, MemberConfig, normalize_secret};
use kenger_sdk::{Answer, Client, Endpoint, Error};
use kenger_types::cluster::{
    ClusterStatus, MemberAdd, MemberProgress, MemberReplace, MemberStatus, MemberStep,
};
use kenger_types::{ErrorCode, MemberId};

use super::ServeError;

/// Pause between two requests.
const PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Join {
    clients: Clients,
    id: MemberId,
    /// The address at which the other members reach this one.
    peer: String,
    way: Way,
}

/// The relation of this member to the cluster.
#[derive(Clone, Copy)]
enum Way {
    /// The cluster does not know this member.
    Add,
    /// The cluster knows a member at this address. Its data directory is lost.
    Replace,
    /// The data directory already belongs to a cluster.
    Return,
}

/// The outcome of an attempt to join.
#[derive(PartialEq, Eq)]
pub(super) enum Joined {
    Voting,
    /// A member that joined simultaneously got the id first. This one has to start over.
    IdTaken,
}

impl Join {
    /// Decides the id of this member. A new member also gets the list of the others. Waits until the cluster answers.
    pub(super) async fn prepare(cluster: &[Endpoint], member: &mut MemberConfig) -> Result<Self, ServeError> {
        let mut clients = Clients::new(cluster, &member.peer_secret)?;
        let peer = member.members.first().map(|own| own.peer.clone()).unwrap_or_default();
        let mut others = Vec::new();
        let (id, way) = match Member::joined_as(&Env::system(), &member.data_dir)? {
            Some((id, _)) => (id, Way::Return),
            None => {
                others = members(&mut clients).await?;
                let highest = others.iter().map(|other| other.id.0).max().unwrap_or(0);
                let lost =
                    others.iter().position(|other| other.peer == peer).map(|place| others.remove(place));
                lost.map_or((MemberId(highest + 1), Way::Add), |lost| (lost.id, Way::Replace))
            }
        };
        member.id = id;
        member.members.iter_mut().for_each(|own| own.id = id);
        let listed = |MemberStatus { id, peer, api, .. }| StaticMember { id, peer, api };
        member.members.extend(others.into_iter().map(listed));
        Ok(Self { clients, id, peer, way })
    }

    /// Asks the cluster to add this member, until it votes.
    ///
    /// # Errors
    /// The data directory belongs to another cluster.
    pub(super) async fn until_voting(mut self, member: &Member) -> Result<Joined, ServeError> {
        let mut logged = String::new();
        loop {
            let state = match self.clients.cluster_status().await {
                Ok(status) => match self.advance(&status.data, member).await? {
                    ControlFlow::Break(joined) => return Ok(joined),
                    ControlFlow::Continue(state) => state,
                },
                Err(error) => error.to_string(),
            };
            if logged != state {
                tracing::info!(member = %self.id, "joining the cluster: {state}");
                logged = state;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Takes the next step. Returns the outcome, or the progress for the log.
    async fn advance(
        &self,
        status: &ClusterStatus,
        member: &Member,
    ) -> Result<ControlFlow<Joined, String>, ServeError> {
        let is_taken = status.members.iter().any(|it| it.id == self.id && it.peer != self.peer);
        match (member.cluster_id(), status.cluster_id) {
            (None, Some(_)) if is_taken => return Ok(ControlFlow::Break(Joined::IdTaken)),
            (Some(own), Some(other)) if own != other => {
                let conflict = format!(
                    "the data directory belongs to cluster {own}, and `join` names members of another one"
                );
                // A founder that has lost its directory may run a second cluster, which must not stop the real one.
                let is_established = member.has_peers()
                    || self.id != MemberId(1)
                    || !member.state().replaced_clusters().is_empty();
                if is_established && !status.replaces.contains(&own) {
                    return Ok(ControlFlow::Continue(format!("{conflict}; this member stays in its own")));
                }
                return Err(ServeError::Failed(FatalError::DataDir(format!(
                    "{conflict}; start with an empty directory"
                ))));
            }
            _ => {}
        }

        Ok(ControlFlow::Continue(match self.step().await {
            Ok(MemberProgress { step: MemberStep::Done, .. }) => {
                if !matches!(self.way, Way::Return) {
                    tracing::info!(member = %self.id, "this member votes");
                }
                return Ok(ControlFlow::Break(Joined::Voting));
            }
            Ok(MemberProgress { behind: Some(behind), .. }) => format!("copying, {behind} entries left"),
            Ok(_) => "copying all data".to_owned(),
            Err(error) => error.to_string(),
        }))
    }

    async fn step(&self) -> Result<MemberProgress, Error> {
        let (id, peer) = (self.id, self.peer.clone());
        let client = &self.clients.current;
        let answer = match self.way {
            Way::Add => client.member_add(&MemberAdd { id, peer, learner: false }).await?,
            Way::Replace => client.member_replace(&MemberReplace { id, peer: Some(peer) }).await?,
            Way::Return => client.member_promote(id).await?,
        };
        Ok(answer.data)
    }
}

/// A client for each form of the peer secret: members of release 0.3 accept only the verbatim one.
struct Clients {
    current: Client,
    fallback: Client,
}

impl Clients {
    fn new(cluster: &[Endpoint], secret: &[u8]) -> Result<Self, ServeError> {
        let client = |secret: &[u8]| {
            Client::builder()
                .endpoints(cluster.iter().map(Endpoint::to_string))
                .token(token::of_members(secret))
                .build()
                .map_err(|error| ServeError::Join(error.to_string()))
        };
        Ok(Self { current: client(&normalize_secret(secret))?, fallback: client(secret)? })
    }

    /// Returns the status, and switches clients if the cluster rejects the current one.
    async fn cluster_status(&mut self) -> Result<Answer<ClusterStatus>, Error> {
        match self.current.cluster_status().await {
            Err(error) if error.code() == Some(ErrorCode::Unauthenticated) => {
                std::mem::swap(&mut self.current, &mut self.fallback);
                self.current.cluster_status().await
            }
            result => result,
        }
    }
}

/// Lists the members of the cluster, as soon as one answers.
async fn members(clients: &mut Clients) -> Result<Vec<MemberStatus>, ServeError> {
    let mut logged = String::new();
    loop {
        match clients.cluster_status().await {
            Ok(status) if status.data.cluster_id.is_some() => return Ok(status.data.members),
            Ok(_) => {}
            Err(error @ Error::Refused { .. }) if error.code() == Some(ErrorCode::Unauthenticated) => {
                let reason =
                    "it does not accept the peer secret of this member; give all members the same one";
                return Err(ServeError::Join(reason.to_owned()));
            }
            Err(error) => {
                let error = error.to_string();
                if logged != error {
                    tracing::warn!("waiting for the cluster: {error}");
                    logged = error;
                }
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}
