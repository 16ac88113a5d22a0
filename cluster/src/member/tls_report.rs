//! Collects what only each member knows: the certificates and clients of its API, and its own problems. Reports travel
//! as JSON between members, because a client may be able to reach only one of them.

use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kenger_types::api::tls::MemberTls;
use kenger_types::problem::{Problem, ProblemList};
use kenger_types::{Extended, MemberId};

use crate::leader::LeaderCall;
use crate::peer::{PeerAddress, Purpose, Request, Response};

/// What only one member knows: its TLS clients, and the problems that it has raised.
pub type OwnReport = Extended<MemberTls, ProblemList>;

#[derive(Default)]
pub(super) struct TlsReporter {
    source: OnceLock<Box<dyn Fn() -> MemberTls + Send + Sync>>,
}

impl TlsReporter {
    pub(super) fn provide(&self, report: impl Fn() -> MemberTls + Send + Sync + 'static) {
        self.source.get_or_init(|| Box::new(report));
    }

    pub(super) fn respond(&self, me: MemberId, problems: Vec<Problem>) -> Response {
        match serde_json::to_vec(&self.own(me, problems)) {
            Ok(json) => Response::TlsReport(Bytes::from(json)),
            Err(error) => Response::Refused(error.to_string()),
        }
    }

    /// Another member may take `timeout` to report.
    pub(super) async fn collect(
        &self,
        leader: &LeaderCall,
        own: MemberId,
        own_problems: &[Problem],
        timeout: Duration,
    ) -> Vec<OwnReport> {
        let metrics = leader.observer.metrics();
        let nodes = metrics.membership_config.membership().nodes();
        let members: Vec<_> = nodes.map(|(id, node)| PeerAddress::of(*id, node)).collect();

        let report = |to: PeerAddress| async move {
            if to.member == own {
                return self.own(own, own_problems.to_vec());
            }
            ask(leader, &to, timeout).await.unwrap_or_else(|| MemberTls::unreported(to.member).into())
        };
        join_all(members.into_iter().map(report)).await
    }

    /// There is no source before the API has started, nor in a simulation.
    fn own(&self, me: MemberId, problems: Vec<Problem>) -> OwnReport {
        let inner = self.source.get().map_or_else(|| MemberTls::unreported(me), |source| source());
        Extended { inner, extension: problems.into() }
    }
}

async fn ask(leader: &LeaderCall, to: &PeerAddress, timeout: Duration) -> Option<OwnReport> {
    match leader.peers.call(to, Purpose::Client, &Request::TlsReport, timeout).await {
        Ok(Response::TlsReport(json)) => serde_json::from_slice(&json).ok(),
        _ => None,
    }
}
