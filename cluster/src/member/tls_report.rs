//! Collects what the API of each member knows about its certificates and clients. Reports travel as JSON between
//! members, because a client may be able to reach only one of them.

use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kenger_state::Schema;
use kenger_types::MemberId;
use kenger_types::api::tls::MemberTls;

use crate::leader::LeaderCall;
use crate::peer::{PeerAddress, Purpose, Request, Response};

/// Another member may take this long to report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct TlsReporter(OnceLock<Box<dyn Fn() -> MemberTls + Send + Sync>>);

impl TlsReporter {
    pub(super) fn provide(&self, report: impl Fn() -> MemberTls + Send + Sync + 'static) {
        self.0.get_or_init(|| Box::new(report));
    }

    pub(super) fn respond(&self) -> Response {
        match self.own().and_then(|report| serde_json::to_vec(&report).ok()) {
            Some(json) => Response::TlsReport(Bytes::from(json)),
            None => Response::Refused("the API has not started".to_owned()),
        }
    }

    pub(super) async fn collect(&self, leader: &LeaderCall, own: MemberId, schema: Schema) -> Vec<MemberTls> {
        let metrics = leader.observer.metrics();
        let nodes = metrics.membership_config.membership().nodes();
        let members: Vec<_> = nodes.map(|(id, node)| PeerAddress::of(*id, node)).collect();

        let report = |to: PeerAddress| async move {
            let report = if to.member == own { self.own() } else { ask(leader, &to, schema).await };
            report.unwrap_or_else(|| MemberTls::unreported(to.member))
        };
        join_all(members.into_iter().map(report)).await
    }

    fn own(&self) -> Option<MemberTls> {
        self.0.get().map(|report| report())
    }
}

async fn ask(leader: &LeaderCall, to: &PeerAddress, schema: Schema) -> Option<MemberTls> {
    let request = Request::TlsReport;
    if schema < request.since() {
        return None;
    }
    match leader.peers.call(to, Purpose::Client, &request, REPORT_TIMEOUT).await {
        Ok(Response::TlsReport(json)) => serde_json::from_slice(&json).ok(),
        _ => None,
    }
}
