//! The Raft messages whose released bytes differ from those of openraft's types.

use kenger_state::since;
use openraft::raft::{self, AppendError, AppendResult};
use serde::{Deserialize, Serialize};

use crate::raft_types::{LogId, TypeConfig, Vote};

/// A request for a vote or a pre-vote.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VoteRequest {
    vote: Vote,
    last_log_id: Option<LogId>,
    /// A leader has asked the candidate to take over, so its lease does not apply.
    is_transfer: bool,
    /// The vote of that leader. Without it, a delayed request would also override the lease of a later leader.
    #[serde(with = "since::v6")]
    transfer_from: Option<Vote>,
}

impl VoteRequest {
    pub(crate) fn new(request: &raft::VoteRequest<TypeConfig>) -> Self {
        let raft::VoteRequest { vote, last_log_id, leadership_transfer_from } = *request;
        Self {
            vote,
            last_log_id,
            is_transfer: leadership_transfer_from.is_some(),
            transfer_from: leadership_transfer_from,
        }
    }

    /// Converts the request for a member whose vote is `own`. It is a transfer only if it comes from the leader that this
    /// member follows, or does not name its leader.
    pub(crate) fn for_voter(&self, own: Option<Vote>) -> raft::VoteRequest<TypeConfig> {
        // A leader's vote is committed, but a stored position lacks that flag.
        let leader = own.map(|own| Vote { committed: true, ..own });
        let is_named = self.transfer_from.is_none() || self.transfer_from == leader;
        raft::VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: leader.filter(|_| self.is_transfer && is_named),
        }
    }
}

/// The response to an append. The log ids that it refers to are those of the request.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    Success,
    /// No member sends it. It keeps the numbers of the later variants.
    PartialSuccess(Option<LogId>),
    /// The log lacks the entry before the appended ones.
    Conflict,
    HigherVote(Vote),
}

impl AppendResponse {
    /// Returns the result of the append that follows `prev` and ends at `last`, or `None` for a conflict before the first
    /// entry, which is impossible.
    pub(crate) fn into_result(
        self,
        prev: Option<LogId>,
        last: Option<LogId>,
    ) -> Option<AppendResult<TypeConfig>> {
        Some(match self {
            Self::Success => Ok(last),
            Self::PartialSuccess(matching) => Ok(matching),
            // Without a hint, the leader finds the last common entry by binary search.
            Self::Conflict => Err(AppendError::Conflict { log_id: prev?, hint: None }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

impl From<AppendResult<TypeConfig>> for AppendResponse {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::tests::golden::vote;
    use crate::codec::{HEADER_BYTES, Kind, decode, encode};
    use crate::storage::Position;

    fn request(transfer_from: Option<Vote>) -> Vec<u8> {
        let request = raft::VoteRequest {
            vote: vote(9, 3),
            last_log_id: None,
            leadership_transfer_from: transfer_from,
        };
        encode(Kind::PeerRequest, &VoteRequest::new(&request)).unwrap()
    }

    fn overrides_lease(request: &[u8], own: Vote) -> bool {
        let request: VoteRequest = decode(Kind::PeerRequest, request).unwrap();
        request.for_voter(Position::new(Some(own), None).vote).leadership_transfer_from == Some(own)
    }

    #[test]
    fn a_transfer_overrides_only_the_lease_of_the_leader_that_asked_for_it() {
        let transfer = request(Some(vote(7, 1)));
        assert!(overrides_lease(&transfer, vote(7, 1)));
        assert!(!overrides_lease(&transfer, vote(8, 2)));
        assert!(!overrides_lease(&transfer, vote(8, 1)));
        assert!(!overrides_lease(&request(None), vote(7, 1)));
    }

    #[test]
    fn a_transfer_that_does_not_name_its_leader_overrides_any_lease() {
        let transfer =
            VoteRequest { vote: vote(9, 3), last_log_id: None, is_transfer: true, transfer_from: None };
        let transfer = encode(Kind::PeerRequest, &transfer).unwrap();
        assert_eq!(transfer[HEADER_BYTES..], [9, 3, 1, 0, 1]);
        assert!(overrides_lease(&transfer, vote(7, 1)));
    }

    #[test]
    fn append_responses_keep_their_released_bytes() {
        for (response, byte) in [(AppendResponse::Success, 0), (AppendResponse::Conflict, 2)] {
            assert_eq!(encode(Kind::PeerResponse, &response).unwrap()[HEADER_BYTES..], [byte]);
        }
    }
}
