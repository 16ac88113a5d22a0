//! Collects what only each member knows: the certificates and clients of its API, and its own problems. Reports travel
//! as JSON between members, because a client may be able to reach only one of them.

use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kenger_state::Schema;
use kenger_types::api::tls::MemberTls;
use kenger_types::problem::ProblemList;
use kenger_types::{Extended, MemberId};
use tokio::time::Instant;

use crate::leader::LeaderCall;
use crate::peer::{PeerAddress, Purpose, Request, Response};
use crate::problems::ProblemBoard;

/// Members of release 0.4 send no problems.
pub type OwnReport = Extended<MemberTls, ProblemList>;

#[derive(Default)]
pub(super) struct TlsReporter {
    source: OnceLock<Box<dyn Fn() -> MemberTls + Send + Sync>>,
    pub(super) problems: ProblemBoard,
}

impl TlsReporter {
    pub(super) fn provide(&self, report: impl Fn() -> MemberTls + Send + Sync + 'static) {
        self.source.get_or_init(|| Box::new(report));
    }

    pub(super) fn respond(&self) -> Response {
        match self.own().and_then(|report| serde_json::to_vec(&report).ok()) {
            Some(json) => Response::TlsReport(Bytes::from(json)),
            None => Response::Refused("the API has not started".to_owned()),
        }
    }

    /// Another member may take `timeout` to report.
    pub(super) async fn collect(
        &self,
        leader: &LeaderCall,
        own: MemberId,
        schema: Schema,
        timeout: Duration,
    ) -> Vec<OwnReport> {
        let metrics = leader.observer.metrics();
        let nodes = metrics.membership_config.membership().nodes();
        let members: Vec<_> = nodes.map(|(id, node)| PeerAddress::of(*id, node)).collect();

        let report = |to: PeerAddress| async move {
            let report = if to.member == own { self.own() } else { ask(leader, &to, schema, timeout).await };
            report.unwrap_or_else(|| MemberTls::unreported(to.member).into())
        };
        join_all(members.into_iter().map(report)).await
    }

    fn own(&self) -> Option<OwnReport> {
        Some(Extended {
            inner: self.source.get()?(),
            extension: self.problems.current(Instant::now()).into(),
        })
    }
}

async fn ask(leader: &LeaderCall, to: &PeerAddress, schema: Schema, timeout: Duration) -> Option<OwnReport> {
    let request = Request::TlsReport;
    if schema < request.since() {
        return None;
    }
    match leader.peers.call(to, Purpose::Client, &request, timeout).await {
        Ok(Response::TlsReport(json)) => serde_json::from_slice(&json).ok(),
        _ => None,
    }
}
