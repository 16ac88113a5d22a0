//! What members tell each other about their secrets, and what the operator has to do about it.

use kenger_tls::SecretId;
use serde::{Deserialize, Serialize};

pub(crate) const LOCKED: &str = "the CA is sealed with another peer secret, so pinned clients cannot connect: restart \
     one member with that secret as `previous_peer_secret`. If it is lost, or was the built-in one of \
     `--insecure-no-auth`, run `kengerctl tls rotate` without a pin on a member's machine for a new CA and pin; \
     that also discards the keys of all certificates";
pub(crate) const PUBLIC_SECRET: &str =
    "the peer secret is built in or a placeholder, so anyone can act as a member and obtain the CA's key";

/// Which of a member's secrets opens the CAs. Sent between members, so variants are only added at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SealState {
    /// There is no CA yet.
    Missing,
    Current,
    Earlier,
    /// None does. The member works, but cannot serve the API with the cluster's CA.
    Locked,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TrustReport {
    pub(crate) secret: SecretId,
    pub(crate) has_previous_secret: bool,
    pub(crate) seal: SealState,
}

impl TrustReport {
    /// Returns the advice for the member of this report. `all` has `None` for a member that does not respond.
    pub(crate) fn warning(&self, all: &[Option<Self>]) -> Option<&'static str> {
        if self.seal == SealState::Locked {
            return Some(LOCKED);
        }

        let is_done = |other: Self| other.secret == self.secret && other.seal == SealState::Current;
        self.has_previous_secret.then(|| match all.iter().all(|other| other.is_some_and(is_done)) {
            true => "peer secret rotation is finished: remove `previous_peer_secret` and restart this member",
            false => "peer secret rotation is in progress: keep `previous_peer_secret` until all members run with the new secret",
        })
    }
}
