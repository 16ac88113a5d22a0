//! The version that a rollout gives to a request, and how the request counts in the comparison of the versions.

use kenger_judge::Client;
use kenger_types::Share;

use super::release::Side;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Assignment {
    pub(crate) side: Side,
    /// From 0 to 9999. The client belongs to the canary if the share exceeds it.
    pub(crate) rank: u16,
    /// `None` if the outcome says nothing about the version.
    pub(crate) client: Option<Client>,
}

impl Assignment {
    /// Assigns a client that keeps its rank. `share` is that of the canary.
    pub(in crate::routing) fn sticky(rank: u16, share: Share) -> Self {
        let side = if rank < share.get() { Side::New } else { Side::Old };
        Self { side, rank, client: Some(Client::Sticky(rank)) }
    }

    /// Assigns a request by chance.
    pub(in crate::routing) fn random(random: &mut fastrand::Rng, share: Share) -> Self {
        Self { client: Some(Client::Independent), ..Self::sticky(random.u16(..Share::ALL.get()), share) }
    }

    /// Gives a client of the canary the stable version, because the rollout is on hold.
    pub(super) fn withdraw(self) -> Self {
        Self { side: Side::Old, client: Some(Client::Withdrawn), ..self }
    }

    /// Sends the request to a version regardless of the shares.
    pub(super) fn divert(self, side: Side) -> Self {
        Self { side, client: None, ..self }
    }
}
