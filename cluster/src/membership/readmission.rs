//! Readmits the founder of a grown cluster after it has lost its data directory.
//!
//! A member with `join` asks for its replacement itself. The settings of a single founder name no other member
//! that it could ask, so the leader looks for it. [`super::founding`] is the founder's side.

use std::sync::Arc;
use std::time::Duration;

use kenger_types::cluster::MemberStep;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::changes::Membership;
use crate::leader::Observer;
use crate::peer::{MemberChange, PeerAddress};

/// Interval between checks of the members that do not respond.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Pause between two steps of a replacement.
const STEP_PAUSE: Duration = Duration::from_millis(250);
/// Number of failed steps after which the replacement is left to the operator.
const FAILURES_MAX: u32 = 20;

pub(crate) struct Readmission {
    pub(crate) observer: Observer,
    pub(crate) membership: Arc<Membership>,
}

impl Readmission {
    /// Runs until `stop` is cancelled.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let checks = async {
            loop {
                sleep(CHECK_INTERVAL).await;
                for member in self.membership.silent_voters() {
                    self.check(&member).await;
                }
            }
        };
        stop.run_until_cancelled(Box::pin(checks)).await;
    }

    async fn check(&self, member: &PeerAddress) {
        if !self.observer.lead().is_some_and(|term| self.observer.quorum_is_fresh(term)) {
            return;
        }
        let found = self.membership.local.identity_at(member.member, &member.address).await;
        let Some(found) = found.filter(|found| Some(found.incarnation) != member.incarnation) else { return };

        if found.cluster.is_none() && self.membership.is_configured_alone(member).await {
            self.replace(member).await;
        }
    }

    async fn replace(&self, member: &PeerAddress) {
        let PeerAddress { member: id, address, .. } = member;
        tracing::warn!("member {id} has lost its data directory; readmitting it with the empty one");

        let change = MemberChange::Replace { id: *id, peer: Some(address.clone()) };
        let mut failures = 0;
        loop {
            match self.membership.change(&change).await {
                Ok(progress) if progress.step == MemberStep::Done => return,
                Ok(_) => {}
                Err(_) if failures < FAILURES_MAX => failures += 1,
                Err(error) => {
                    return tracing::warn!(
                        "member {id} was not readmitted: {error}. Run `kengerctl member replace {id} --peer {address}`"
                    );
                }
            }
            sleep(STEP_PAUSE).await;
        }
    }
}
