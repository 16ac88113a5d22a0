//! Reports to the registry which revision this gateway routes by, and how it uses draining nodes.
//!
//! A report means that no request is routed by an earlier revision any more. So a client that has changed a weight can
//! wait until the change is in force, and a service can stop when no gateway needs it.

mod size;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use kenger_sdk::{Client, Error};
use kenger_types::gateway::{Diagnostics, DrainingNode, GatewayReport, Ingress, WithDiagnostics};
use kenger_types::limits::REPORT_MAX_NODES;
use kenger_types::{ClusterId, ErrorCode, GatewayName, NamespaceName, ProcessId, Revision};
use tokio::time::{Instant, MissedTickBehavior, timeout};

use crate::bridge::is_bridge;
use crate::certificates::CertificateStore;
use crate::config::{Config, ListenerKind};
use crate::dial::Dialer;
use crate::discovery::FeedStatus;
use crate::registry_copy::Lookups;
use crate::request_rate::{RequestRates, SAMPLE_INTERVAL};
use crate::routing::Router;

/// The time between two reports if the registry does not ask for one.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// While draining nodes are in use, the gateway looks this often whether that has changed.
const DRAINING_INTERVAL: Duration = Duration::from_millis(10);
/// Changes of votes are gathered for this time, so that many nodes cause few reports.
const VOTES_GATHER: Duration = Duration::from_millis(250);
/// A request reads a table for some microseconds, unless its thread was interrupted.
const SETTLE_INTERVAL: Duration = Duration::from_millis(1);
const JUDGE_INTERVAL: Duration = Duration::from_secs(1);
/// The gateway is alone if the registry has taken no report for this time.
const ALONE_AFTER: Duration = Duration::from_secs(3);
/// The last report may delay a requested shutdown this long.
const LAST_REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// A replaced process tries this long to send its last report, with this pause after a failed call.
const LAST_REPORT_RETRY_FOR: Duration = Duration::from_secs(10);
const LAST_REPORT_PAUSE: Duration = Duration::from_millis(500);
const REGRESSIONS_MAX: usize = 16;
/// Their names take at most 134 kB of a report.
const LOOKUPS_MAX: usize = 2_000;
/// Maximum number of namespaces for which a report names a failing address.
const FAILING_ADDRESSES_MAX: usize = 8;

/// Sends the reports of one gateway.
#[derive(Debug)]
pub(crate) struct Reporter {
    pub(crate) client: Client,
    pub(crate) process: ProcessId,
    pub(crate) name: GatewayName,
    pub(crate) admin: SocketAddr,
    pub(crate) started: Instant,
    pub(crate) router: Arc<Router>,
    pub(crate) feed: Arc<FeedStatus>,
    pub(crate) dialer: Arc<Dialer>,
    /// `None` without routed listeners.
    pub(crate) ingress: Option<Ingress>,
    pub(crate) certificates: Option<Arc<CertificateStore>>,
    pub(crate) rates: RequestRates,
    pub(crate) lookups: Arc<Lookups>,
}

/// Describes the routed listeners, if there are any.
pub(crate) fn ingress(config: &Config) -> Option<Ingress> {
    let has = |kind| config.listeners.iter().any(|listener| listener.kind == kind);
    let mut ingress = Ingress::default();
    ingress.group = config.group.clone();
    ingress.http = has(ListenerKind::Http);
    ingress.https = has(ListenerKind::Https);
    ingress.needs_certificates = ingress.https && !config.may_be_behind_tls_proxy();
    config.has_routes().then_some(ingress)
}

impl Reporter {
    /// Reports until it is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        let (mut seq, mut has_warned) = (0, false);
        loop {
            let mut draining = Vec::new();
            if let Some((cluster_id, revision)) = self.settled().await {
                // Not earlier: by then, the requests of earlier revisions are counted.
                draining = self.router.draining();
                seq += 1;
                let sent =
                    self.client.report_gateway(&self.report(seq, cluster_id, revision, &draining)).await;
                if sent.is_ok() {
                    self.feed.set_report_taken();
                }
                self.log(sent, &mut has_warned);
            }
            self.next(&draining).await;
        }
    }

    /// Judges rollouts each second, until it is dropped. During a rollout, the registry asks for a report each second. If it
    /// does not take any, only the gateway can stop a version that fails.
    pub(crate) async fn judge_rollouts(self: Arc<Self>) {
        let mut ticks = tokio::time::interval(JUDGE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.router.judge_rollouts(self.feed.is_alone_for(ALONE_AFTER));
        }
    }

    /// Samples the request counters until it is dropped.
    pub(crate) async fn sample_rates(self: Arc<Self>) {
        loop {
            self.rates.sample(self.router.traffic(), Instant::now());
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }

    /// Reports to the registry that this gateway routes no more requests.
    ///
    /// Without this report, `--wait` and `node drain` keep waiting for the process. So it is retried through an election,
    /// unless `shutdown` asks the process to exit.
    pub(crate) async fn stopped(&self, shutdown: impl Future<Output = ()> + Clone) {
        let Some((cluster_id, revision)) = self.router.position() else { return };
        let last =
            GatewayReport { stopped: true, ..self.report(u64::MAX, cluster_id, revision, &[]).inner }.into();
        let send = async {
            while self.client.report_gateway(&last).await.is_err_and(|error| error.is_retryable()) {
                if timeout(LAST_REPORT_PAUSE, shutdown.clone()).await.is_ok() {
                    break;
                }
            }
        };
        tokio::select! {
            _ = timeout(LAST_REPORT_RETRY_FOR, send) => {}
            () = shutdown.clone().then(|()| tokio::time::sleep(LAST_REPORT_TIMEOUT)) => {}
        }
    }

    /// Waits until the next report is due.
    async fn next(&self, draining: &[(NamespaceName, DrainingNode)]) {
        let has_changed = async {
            loop {
                tokio::time::sleep(DRAINING_INTERVAL).await;
                let now = self.router.draining();
                // The number of requests in flight changes all the time; only its end matters.
                let in_use = |nodes: &[(NamespaceName, DrainingNode)]| -> Vec<_> {
                    nodes.iter().map(|(_, node)| (node.id, node.needed, node.in_flight > 0)).collect()
                };
                if in_use(&now) != in_use(draining) {
                    return;
                }
            }
        };
        tokio::select! {
            () = self.feed.report_wanted.notified() => {}
            () = self.router.report_due.notified() => {}
            () = self.router.votes_changed.notified().then(|()| tokio::time::sleep(VOTES_GATHER)) => {}
            () = tokio::time::sleep(REPORT_INTERVAL) => {}
            () = has_changed, if !draining.is_empty() => {}
        }
    }

    /// Returns the position of the tables in the feed, after no request reads earlier ones any more. The revision is 0
    /// while the tables are known to differ from the registry.
    async fn settled(&self) -> Option<(ClusterId, Revision)> {
        let position = self.router.resumable_position()?;
        while !self.router.has_settled() {
            tokio::time::sleep(SETTLE_INTERVAL).await;
        }
        Some(position)
    }

    fn report(
        &self,
        seq: u64,
        cluster_id: ClusterId,
        revision: Revision,
        draining: &[(NamespaceName, DrainingNode)],
    ) -> WithDiagnostics<GatewayReport> {
        let (nodes, problems): (Vec<_>, Vec<_>) = self.router.node_uses(REPORT_MAX_NODES).into_iter().unzip();
        let coded_problems =
            nodes.iter().zip(problems).filter_map(|(node, problem)| Some((node.id, problem?))).collect();

        let mut report = WithDiagnostics::from(GatewayReport {
            gateway: self.name.clone(),
            process: self.process,
            seq,
            cluster_id,
            revision,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_ms: u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX),
            stopped: false,
            namespaces: self.router.traffic(),
            draining: draining.iter().map(|(_, node)| *node).take(REPORT_MAX_NODES).collect(),
            more_draining: draining.len() > REPORT_MAX_NODES,
            nodes,
        });
        report.diagnostics.coded_problems = coded_problems;
        report.diagnostics.more_draining_in =
            draining.iter().skip(REPORT_MAX_NODES).map(|(ns, _)| ns.clone()).collect();
        report.diagnostics.streaming_nodes = self.router.streaming_nodes(REPORT_MAX_NODES);
        report.diagnostics.lost_nodes = self.router.lost_nodes(REPORT_MAX_NODES);
        report.diagnostics.votes = self.router.votes();
        report.diagnostics.requests_per_minute =
            Some(self.rates.per_minute(&report.namespaces, Instant::now()));
        report.diagnostics.ineffective_checks =
            self.router.ineffective_checks(Diagnostics::INEFFECTIVE_CHECKS_MAX);
        report.diagnostics.rollouts = self.router.step_reports();
        report.diagnostics.looked_up = self.lookups.take(LOOKUPS_MAX);
        report.diagnostics.regressions = self.router.regressions(REGRESSIONS_MAX);
        report.diagnostics.failing_addresses = self.router.failing_addresses(FAILING_ADDRESSES_MAX);
        report.diagnostics.failing_name_servers = self.dialer.failing_name_servers();
        if let Some(routes) = self.router.routes() {
            report.diagnostics.rejected_bridge = routes.hidden_clients.rejected_bridge.recent();
            report.diagnostics.untrusted_proxy = routes.hidden_clients.untrusted_proxy.recent();
            report.diagnostics.untrusted_proxy_is_bridge =
                report.diagnostics.untrusted_proxy.is_some_and(is_bridge);
        }
        report.diagnostics.admin = Some(self.admin);
        report.diagnostics.ingress.clone_from(&self.ingress);
        if let Some((store, ingress)) = self.certificates.as_ref().zip(report.diagnostics.ingress.as_mut()) {
            store.report(ingress);
        }

        size::shrink_to_limit(&mut report);
        report
    }

    /// Warns once of an error that an operator must correct.
    fn log(&self, sent: Result<(), Error>, has_warned: &mut bool) {
        match sent {
            Ok(()) => *has_warned = false,
            Err(error) if error.code() == Some(ErrorCode::PermissionDenied) => {
                if !std::mem::replace(has_warned, true) {
                    tracing::warn!(
                        %error,
                        "this gateway may not report; its token (--token) needs the role `gateway`, so that \
                         `--wait` and `node drain` need not guess what the gateway does"
                    );
                }
            }
            Err(error) if error.code() == Some(ErrorCode::TooManyRequests) => {
                if !std::mem::replace(has_warned, true) {
                    tracing::warn!(%error, "the registry does not accept the reports of this gateway");
                }
            }
            // Routing does not depend on reports. If the registry is away, the log says so already.
            Err(error) => tracing::debug!(%error, "the registry did not accept the report"),
        }
    }
}
