//! Lets any member do the work of a commit, without leading: it sends a payload to all voters, and a majority that includes
//! itself syncs its log.
//!
//! An idle disk or link looks healthy. Only under the same work do members differ, or turn out to be equally slow.

use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use kenger_types::MemberId;
use tokio::time::timeout;

use super::monitor::Monitor;
use super::view::Members;
use crate::peer::{CallError, Purpose, Request, Response};

/// A quarter of a second at 1 Mbit/s.
static PAYLOAD: [u8; 32 << 10] = [0; _];

#[derive(Clone, Copy)]
pub(crate) struct Rehearsal<'a>(pub(crate) &'a Monitor);

impl Rehearsal<'_> {
    /// Rehearses a commit. Returns how long that took, or `None` if it failed or took longer than a write may.
    pub(crate) async fn run(self) -> Option<Duration> {
        let started = self.0.leader.env.now();
        let view = self.0.view();
        let voters = view.voters();
        let request = Request::Sync(Bytes::from_static(&PAYLOAD));
        let replicated = async {
            let mut synced = Members::from([self.0.leader.observer.id()]);
            // No write waits behind the payload on this connection.
            let mut responses = self.ask(&voters, Purpose::Snapshot, &request, view.timing.commit_timeout);
            while !view.is_majority(&synced) {
                if let (member, Ok(Response::Noted)) = responses.next().await? {
                    synced.insert(member);
                }
            }
            Some(())
        };
        matches!(tokio::join!(self.sync(), replicated), (true, Some(()))).then(|| started.elapsed())
    }

    /// As [`Self::run`], after a test of the links to the `disputed` members. The leader has trouble with them, and this
    /// member may only have had no occasion to notice the same.
    pub(crate) async fn run_as_candidate(self, disputed: &Members) -> Option<Duration> {
        let leader = &self.0.leader;
        let others = leader.observer.others();
        let tests = others.iter().filter(|other| disputed.contains(&other.member)).map(|other| async {
            self.0.test_new_connection(other).await;
            leader.peers.test_link(other, leader.timing.commit_timeout).await
        });
        if join_all(tests).await.contains(&false) { None } else { self.run().await }
    }

    /// Returns true if this member has synced its log within the time that a write may take.
    pub(crate) async fn sync(self) -> bool {
        let Monitor { leader, log, .. } = self.0;
        let limit = leader.timing.commit_timeout;
        // Requests must not pile up in front of a disk that hangs.
        log.stalled_for(leader.env.now()) < limit && matches!(timeout(limit, log.sync()).await, Ok(Ok(())))
    }

    /// Returns the first of the other members that succeeds, and the time that it has measured.
    pub(crate) async fn fastest_of(
        self,
        members: &Members,
        disputed: Members,
    ) -> Option<(MemberId, Duration)> {
        let request = Request::Rehearse(disputed);
        let mut responses =
            self.ask(members, Purpose::Control, &request, 2 * self.0.leader.timing.commit_timeout);
        loop {
            if let (member, Ok(Response::Rehearsed(took))) = responses.next().await? {
                return Some((member, took));
            }
        }
    }

    fn ask(
        self,
        members: &Members,
        purpose: Purpose,
        request: &Request,
        limit: Duration,
    ) -> FuturesUnordered<impl Future<Output = (MemberId, Result<Response, CallError>)>> {
        let leader = &self.0.leader;
        let asked = leader.observer.others().into_iter().filter(|other| members.contains(&other.member));
        asked
            .map(|other| async move {
                let response = leader.peers.call(&other, purpose, request, limit).await;
                (other.member, response)
            })
            .collect()
    }
}
