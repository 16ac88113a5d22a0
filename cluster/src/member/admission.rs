//! Decides which members may connect to this one.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use kenger_state::Actor;
use kenger_types::{ClusterId, Incarnation, MemberId};
use openraft::async_runtime::WatchReceiver;

use super::parts::Parts;
use super::service::PeerSession;
use crate::error::MembershipError;
use crate::membership::Obstacle;
use crate::peer::{
    Admission, BoxDecision, ClusterOutline, Denial, End, Hello, JoinRequest, JoinResponse, Purpose, Service,
};

pub(super) struct PeerAdmission(pub(super) Arc<Parts>);

impl Admission for PeerAdmission {
    fn admit<'a>(&'a self, hello: &'a Hello) -> BoxDecision<'a> {
        Box::pin(async move {
            self.check_replaced(hello)?;
            self.prevent_second_cluster(hello).await?;
            self.check_ends(hello)?;
            self.check_removed(hello)?;
            if hello.purpose != Purpose::Probe {
                self.check_cluster(hello).await?;
            }
            if matches!(hello.purpose, Purpose::Control | Purpose::Log | Purpose::Snapshot) {
                // Raft's connections wait until the other members could check this member's data directory.
                self.0.introduced.cancelled().await;
            }
            Ok(Box::new(PeerSession::new(Arc::clone(&self.0), hello.from, hello.purpose)) as Box<dyn Service>)
        })
    }

    fn address_of(&self, member: MemberId) -> Option<String> {
        self.0.peer_address(member)
    }

    fn cannot_follow(&self, reason: &str) {
        self.0.fatal.report(reason);
    }

    fn join(&self, request: JoinRequest) -> BoxFuture<'_, JoinResponse> {
        Box::pin(async move {
            match request {
                JoinRequest::Describe => {
                    let status = self.0.reporter.cluster().await;
                    JoinResponse::Described(ClusterOutline::new(status))
                }
                JoinRequest::ChangeMembers(change) => JoinResponse::MembersChanged(
                    match self.0.change_members_on_leader(change, Actor::Leader).await {
                        Err(MembershipError::Pending) => Err(MembershipError::NotLeader(None)),
                        outcome => outcome,
                    },
                ),
            }
        })
    }
}

impl PeerAdmission {
    /// Refuses members of a cluster that this one has replaced. They end then.
    fn check_replaced(&self, hello: &Hello) -> Result<(), Denial> {
        let theirs = hello.from.cluster.filter(|cluster| {
            let state = self.0.replica.state.load();
            state.replaced_clusters().contains(cluster)
        });
        match (theirs, self.0.replica.local.identity.cluster()) {
            (Some(theirs), Some(own)) if theirs != own => {
                let reason = format!("cluster {theirs} was replaced by cluster {own}");
                Err(Denial::for_ever(reason, End::ClusterReplaced(own)))
            }
            _ => Ok(()),
        }
    }

    /// Refuses a data directory that has belonged to the cluster. Its member ends then, even if it never learned of its addition.
    fn check_removed(&self, hello: &Hello) -> Result<(), Denial> {
        if self.0.replica.past_members.was_removed(hello.from.incarnation) && self.0.has_removed(&hello.from)
        {
            let reason = format!("member {} was removed from the cluster", hello.from.member);
            return Err(Denial::for_ever(reason, End::MemberRemoved));
        }
        Ok(())
    }

    /// Acts on the call of a cluster that this member does not belong to yet. See `membership/founding.rs`.
    async fn prevent_second_cluster(&self, hello: &Hello) -> Result<(), String> {
        let Parts { config, replica, .. } = &*self.0;
        let Some(theirs) = hello.from.cluster else { return Ok(()) };
        // Before it founds a cluster, a member asks all listed members itself.
        if config.joins || hello.to_member != config.id || self.is_listed(hello.from.member) {
            return Ok(());
        }

        match replica.local.identity.cluster() {
            None => replica.founding.claim(theirs).await?,
            Some(own) if own != theirs && self.is_duplicate(hello) => self.stop_duplicate(theirs),
            Some(_) => {}
        }
        Ok(())
    }

    /// Returns true if this member runs a cluster alone that it has founded by accident.
    fn is_duplicate(&self, hello: &Hello) -> bool {
        let Parts { replica, leader, .. } = &*self.0;
        // Probes also come from an operator who has mistyped an address.
        hello.purpose != Purpose::Probe
            // A leader has applied its whole log, so the next two are up to date.
            && leader.observer.lead().is_some()
            && leader.observer.others().is_empty()
            // A cluster that replaces another one is deliberate.
            && replica.state.load().replaced_clusters().is_empty()
    }

    fn stop_duplicate(&self, original: ClusterId) {
        self.0.stopping().cancel();

        // In a separate task, because the handshake may time out while the disk syncs.
        let parts = Arc::clone(&self.0);
        tokio::spawn(async move {
            let instructions = parts.replica.founding.mark_duplicate(original).await;
            parts.fatal.refuse_directory(&instructions);
        });
    }

    /// Checks that both members are the ones that the other side expects.
    fn check_ends(&self, hello: &Hello) -> Result<(), Denial> {
        let me = self.0.replica.local.identity.peer_identity();
        if hello.to_member != me.member {
            return Err(format!("this is member {}, not member {}", me.member, hello.to_member).into());
        }
        // The leader probes itself before it enters its new address into the membership.
        let is_own_probe = hello.purpose == Purpose::Probe && hello.from == me;
        if hello.from.member == me.member && !is_own_probe {
            let reason = format!("this is member {}, too: two processes have the same member id", me.member);
            return Err(reason.into());
        }
        let known = self.known_incarnation(hello.from.member);
        // A member with an empty directory learns by a probe that the cluster runs.
        if hello.purpose != Purpose::Probe && known.is_some_and(|known| known != hello.from.incarnation) {
            let member = hello.from.member;
            let reason = format!(
                "the cluster knows member {member} by another data directory; only if that one is lost, run \
                 `kengerctl member replace {member}`"
            );
            // Only the leader knows that this will not change any more.
            return Err(match self.0.has_removed(&hello.from) {
                true => Denial::for_ever(reason, End::MemberRemoved),
                false => reason.into(),
            });
        }
        if hello.to_incarnation.is_some_and(|expected| expected != me.incarnation) {
            return Err(self.refuse_other_directory(hello).into());
        }
        Ok(())
    }

    /// The other member knows this one by another data directory. If this one's directory is empty, it waits
    /// for `kengerctl member replace`.
    fn refuse_other_directory(&self, hello: &Hello) -> String {
        let (me, cluster) = (self.0.config.id, self.0.replica.local.identity.cluster());
        if self.0.replica.seed.is_some() && hello.from.cluster != cluster {
            return format!(
                "member {me} begins a new cluster with a backup; the others join it with empty data directories"
            );
        }
        if let Some((own, theirs)) = cluster.zip(hello.from.cluster).filter(|(own, theirs)| own != theirs) {
            return format!(
                "cluster {theirs} expects its member {me} where a member of cluster {own} runs; stop the members of the \
                 obsolete cluster, and start them with empty data directories"
            );
        }
        if cluster.is_none() && self.is_listed(hello.from.member) {
            self.0.obstacles.report(Obstacle::LostDirectory);
        }
        format!(
            "member {me} runs with another data directory than the cluster knows; if the old one is lost, run \
             `kengerctl member replace {me}`"
        )
    }

    /// Checks that the other member belongs to this one's cluster. A member without a cluster joins that of the
    /// caller, which knows its incarnation and so has added it. The caller need not be in the static list.
    async fn check_cluster(&self, hello: &Hello) -> Result<(), String> {
        let Some(cluster) = hello.from.cluster else {
            return Err("a member that belongs to no cluster yet may only probe".to_owned());
        };
        if hello.to_incarnation.is_none() {
            return Err("the peer named no data directory; only probes may omit it".to_owned());
        }
        let identity = &self.0.replica.local.identity;
        match identity.cluster() {
            Some(own) if own == cluster => Ok(()),
            Some(own) => Err(format!("member {} belongs to cluster {own}, not {cluster}", identity.member())),
            None => {
                identity.adopt(cluster).await.map_err(|error| {
                    let reason = error.to_string();
                    self.0.fatal.report(&reason);
                    reason
                })?;
                tracing::info!(%cluster, from = %hello.from.member, "joined the cluster");
                Ok(())
            }
        }
    }

    fn is_listed(&self, member: MemberId) -> bool {
        self.0.config.members.iter().any(|listed| listed.id == member)
    }

    fn known_incarnation(&self, member: MemberId) -> Option<Incarnation> {
        let metrics = self.0.replica.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().get_node(&member.0).map(|node| node.incarnation)
    }
}
