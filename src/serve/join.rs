//! Joins a running cluster: gets an id, and asks the cluster to add this member and to let it vote.

use std::ops::ControlFlow;
use std::time::Duration;

use kenger_cluster::config::StaticMember;
use kenger_cluster::{ClusterOutline, Env, FatalError, Member, MemberChange, MemberConfig};
use kenger_sdk::Endpoint;
use kenger_types::MemberId;
use kenger_types::cluster::{MemberProgress, MemberStep};

use super::ServeError;
use super::contact::{Contact, ContactError};

/// Pause between two requests.
const PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Join {
    contact: Contact,
    id: MemberId,
    /// The address at which the other members reach this one.
    peer: String,
    /// The request that makes this member a voter.
    change: MemberChange,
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
        let mut contact = Contact::new(cluster, member).map_err(ServeError::Join)?;
        let peer = member.members.first().map(|own| own.peer.clone()).unwrap_or_default();
        let mut others = Vec::new();
        let (id, change) = match Member::joined_as(&Env::system(), &member.data_dir)? {
            Some((id, _)) => (id, MemberChange::Promote(id)),
            None => {
                others = members(&mut contact).await?;
                let highest = others.iter().map(|other| other.id.0).max().unwrap_or(0);
                if let Some(index) = others.iter().position(|other| other.peer == peer) {
                    // The cluster knows a member at this address. Its data directory is lost.
                    let id = others.remove(index).id;
                    (id, MemberChange::Replace { id, peer: Some(peer.clone()) })
                } else {
                    let id = MemberId(highest + 1);
                    (id, MemberChange::Add { id, peer: peer.clone(), learner: false })
                }
            }
        };
        member.id = id;
        member.members.iter_mut().for_each(|own| own.id = id);
        member.members.extend(others);
        Ok(Self { contact, id, peer, change })
    }

    /// Asks the cluster to add this member, until it votes.
    ///
    /// # Errors
    /// The data directory belongs to another cluster.
    pub(super) async fn until_voting(mut self, member: &Member) -> Result<Joined, ServeError> {
        let mut logged = String::new();
        loop {
            let state = match self.contact.describe().await {
                Ok((address, cluster)) => match self.advance(&address, &cluster, member).await? {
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
        &mut self,
        address: &str,
        cluster: &ClusterOutline,
        member: &Member,
    ) -> Result<ControlFlow<Joined, String>, ServeError> {
        let is_taken = cluster.members.iter().any(|it| it.id == self.id && it.peer != self.peer);
        match (member.cluster_id(), cluster.id) {
            (None, Some(_)) if is_taken => return Ok(ControlFlow::Break(Joined::IdTaken)),
            (Some(own), Some(other)) if own != other => {
                let conflict = format!(
                    "the data directory belongs to cluster {own}, and `join` names members of another one"
                );
                // A founder that has lost its directory may run a second cluster, which must not stop the real one.
                let is_established = member.has_peers()
                    || self.id != MemberId(1)
                    || !member.state().replaced_clusters().is_empty();
                if is_established && !cluster.replaces.contains(&own) {
                    return Ok(ControlFlow::Continue(format!("{conflict}; this member stays in its own")));
                }
                return Err(ServeError::Failed(FatalError::DataDir(format!(
                    "{conflict}; start with an empty directory"
                ))));
            }
            _ => {}
        }

        Ok(ControlFlow::Continue(match self.contact.change_members(address, self.change.clone()).await {
            Ok(MemberProgress { step: MemberStep::Done, .. }) => {
                if !matches!(self.change, MemberChange::Promote(_)) {
                    tracing::info!(member = %self.id, "this member votes");
                }
                return Ok(ControlFlow::Break(Joined::Voting));
            }
            Ok(MemberProgress { behind: Some(behind), .. }) => format!("copying, {behind} entries left"),
            Ok(_) => "copying all data".to_owned(),
            Err(error) => error.to_string(),
        }))
    }
}

/// Lists the members of the cluster, as soon as one answers.
async fn members(contact: &mut Contact) -> Result<Vec<StaticMember>, ServeError> {
    let mut logged = String::new();
    loop {
        match contact.describe().await {
            Ok((_, cluster)) => return Ok(cluster.members),
            Err(error @ ContactError::WrongSecret) => return Err(ServeError::Join(error.to_string())),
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
