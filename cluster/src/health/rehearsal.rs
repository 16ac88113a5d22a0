//! Lets any member do the work of a commit, without leading: it sends a payload to all voters, and a majority that includes
//! itself syncs its log.
//!
//! An idle disk or link looks healthy. Only under the same work do members differ, or turn out to be equally slow.

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kenger_types::MemberId;
use tokio::time::timeout;

use super::monitor::Monitor;
use super::view::Members;
use crate::peer::{Purpose, Request, Response};

/// A quarter of a second at 1 Mbit/s.
static PAYLOAD: [u8; 32 << 10] = [0; _];

#[derive(Clone, Copy)]
pub(crate) struct Rehearsal<'a>(pub(crate) &'a Monitor);

impl Rehearsal<'_> {
    /// Returns true if this member has rehearsed a commit within the time that a write may take.
    pub(crate) async fn run(self) -> bool {
        let view = self.0.view();
        let voters = view.voters();
        let request = Request::Sync(Bytes::from_static(&PAYLOAD));
        let replicated = async {
            let mut synced = Members::from([self.0.leader.observer.id()]);
            // No write waits behind the payload on this connection.
            let mut responses = self.ask(&voters, Purpose::Snapshot, &request);
            while !view.is_majority(&synced) {
                synced.extend(responses.next().await?);
            }
            Some(())
        };
        matches!(tokio::join!(self.sync(), replicated), (true, Some(())))
    }

    /// Returns true if this member has synced its log within the time that a write may take.
    pub(crate) async fn sync(self) -> bool {
        let Monitor { leader, log, .. } = self.0;
        let limit = leader.timing.commit_timeout;
        // Requests must not pile up in front of a disk that hangs.
        log.stalled_for(leader.env.now()) < limit && matches!(timeout(limit, log.sync()).await, Ok(Ok(())))
    }

    /// Returns the first of the other members that succeeds.
    pub(crate) async fn fastest_of(self, members: &Members) -> Option<MemberId> {
        let request = Request::Rehearse;
        let mut responses = self.ask(members, Purpose::Control, &request);
        loop {
            if let Some(member) = responses.next().await? {
                return Some(member);
            }
        }
    }

    /// Each future returns its member if that has carried out the request.
    fn ask(
        self,
        members: &Members,
        purpose: Purpose,
        request: &Request,
    ) -> FuturesUnordered<impl Future<Output = Option<MemberId>>> {
        let leader = &self.0.leader;
        let asked = leader.observer.others().into_iter().filter(|other| members.contains(&other.member));
        asked
            .map(|other| async move {
                let response =
                    leader.peers.call(&other, purpose, request, leader.timing.commit_timeout).await;
                matches!(response, Ok(Response::Noted)).then_some(other.member)
            })
            .collect()
    }
}
