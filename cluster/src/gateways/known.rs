//! What the leader knows about one gateway, and whether that gateway meets a condition.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use kenger_types::gateway::{
    Diagnostics, Gateway, GatewayReport, GatewayStatus, NamespaceTraffic, WithDiagnostics,
};
use kenger_types::reason::{self, Reason};
use kenger_types::text::shell_word;
use kenger_types::{ClusterId, GatewayName, NamespaceName, Revision};
use tokio::time::Instant;

use super::message::{Condition, Draining};
use super::rate::Rate;
use super::verdict::Ballot;
use crate::config::millis;

/// A gateway is silent after this time: it has missed two reports.
pub(super) const SILENT_AFTER: Duration = Duration::from_secs(25);

/// Requests in flight from a client that cannot report count as finished after this time.
pub(super) const UNREPORTED_REQUESTS_MAX: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Known {
    /// Empty: all.
    pub(super) namespaces: BTreeSet<NamespaceName>,
    /// See [`Reader::scope`](super::Reader::scope).
    pub(super) scope: BTreeSet<NamespaceName>,
    pub(super) revision: Revision,
    pub(super) heard_at: Instant,
    pub(super) source: Source,
    /// The time and cause of its last rejected request, unless one was accepted since. It shows that the process is alive.
    pub(super) rejected: Option<(Instant, Reason)>,
}

/// The origin of the data about a gateway.
#[derive(Debug)]
pub(super) enum Source {
    /// Its own reports.
    Reports { last: Box<WithDiagnostics<GatewayReport>>, rate: Rate },
    /// Notes of the members that have sent it data.
    Notes {
        /// The revisions that were sent, with their times.
        sent: VecDeque<(Instant, Revision)>,
        polls: bool,
        /// It has fetched data more than once.
        is_repeated: bool,
    },
    /// The previous leader.
    Leader { polls: bool, reports: bool },
    /// Its requests, which name this other cluster. It applies no change of ours.
    Foreign(ClusterId),
}

impl Known {
    pub(super) fn new(
        namespaces: BTreeSet<NamespaceName>,
        scope: BTreeSet<NamespaceName>,
        revision: Revision,
        heard_at: Instant,
        source: Source,
    ) -> Self {
        Self { namespaces, scope, revision, heard_at, source, rejected: None }
    }

    /// Returns the last sign of life.
    pub(super) fn seen_at(&self) -> Instant {
        self.rejected.as_ref().map_or(self.heard_at, |(at, _)| *at)
    }

    /// Returns why members reject it, while it keeps trying.
    fn cut_off(&self, now: Instant) -> Option<Reason> {
        let (at, cause) = self.rejected.as_ref()?;
        (self.polls() || now - *at < SILENT_AFTER).then(|| cause.clone())
    }

    pub(super) fn polls(&self) -> bool {
        match self.source {
            Source::Reports { .. } | Source::Foreign(_) => false,
            Source::Notes { polls, .. } | Source::Leader { polls, .. } => polls,
        }
    }

    pub(super) fn reports(&self) -> bool {
        matches!(self.source, Source::Reports { .. } | Source::Leader { reports: true, .. })
    }

    pub(super) fn foreign_cluster(&self) -> Option<ClusterId> {
        if let Source::Foreign(cluster) = self.source { Some(cluster) } else { None }
    }

    /// A silent gateway has no diagnostics, because they may be out of date.
    pub(super) fn diagnostics(&self, now: Instant) -> Diagnostics {
        let mut diagnostics = Diagnostics::default();
        diagnostics.cut_off = self.cut_off(now);
        // Also of a silent gateway, so that Prometheus reports it as down.
        if let Source::Reports { last, .. } = &self.source {
            diagnostics.admin = last.diagnostics.admin;
        }
        if self.is_silent(now) {
            diagnostics.down = self.reports() && diagnostics.cut_off.is_none();
            return diagnostics;
        }

        diagnostics.foreign_cluster = self.foreign_cluster();
        if let Source::Reports { last, .. } = &self.source {
            diagnostics.requests_per_minute.clone_from(&last.diagnostics.requests_per_minute);
            diagnostics.ingress.clone_from(&last.diagnostics.ingress);
            if diagnostics.ingress.is_some() {
                diagnostics.scope.clone_from(&self.scope);
            }
            diagnostics.ineffective_checks.clone_from(&last.diagnostics.ineffective_checks);
            diagnostics.regressions.clone_from(&last.diagnostics.regressions);
            diagnostics.failing_addresses.clone_from(&last.diagnostics.failing_addresses);
            diagnostics.failing_name_servers.clone_from(&last.diagnostics.failing_name_servers);
            diagnostics.rejected_bridge = last.diagnostics.rejected_bridge;
            diagnostics.untrusted_proxy = last.diagnostics.untrusted_proxy;
            diagnostics.untrusted_proxy_is_bridge = last.diagnostics.untrusted_proxy_is_bridge;
            diagnostics.streaming_nodes.clone_from(&last.diagnostics.streaming_nodes);
            diagnostics.coded_problems.clone_from(&last.diagnostics.coded_problems);
            diagnostics.omitted = last.diagnostics.omitted;
        }
        diagnostics
    }

    /// Returns the votes in its last report, if it votes.
    pub(super) fn ballot(&self) -> Option<Ballot<'_>> {
        let Source::Reports { last, .. } = &self.source else { return None };
        let votes = last.diagnostics.votes.as_ref()?;
        Some(Ballot { revision: last.revision, namespaces: &self.namespaces, votes })
    }

    /// A client that has polled once may be a person with curl.
    pub(super) fn is_gateway(&self) -> bool {
        !matches!(self.source, Source::Notes { is_repeated: false, .. })
    }

    pub(super) fn is_silent(&self, now: Instant) -> bool {
        now - self.heard_at >= SILENT_AFTER
    }

    pub(super) fn serves(&self, namespace: Option<&NamespaceName>) -> bool {
        self.namespaces.is_empty() || namespace.is_none_or(|name| self.namespaces.contains(name))
    }

    pub(super) fn counts_for(&self, condition: &Condition) -> bool {
        let namespace = condition.namespace.as_ref();
        if condition.is_for_routes {
            self.scope.is_empty() || namespace.is_some_and(|name| self.scope.contains(name))
        } else {
            self.serves(namespace)
        }
    }

    pub(super) fn view(&self, name: &GatewayName, newest: Revision, now: Instant) -> Gateway {
        let report = match &self.source {
            Source::Reports { last, rate } => Some((last, rate)),
            Source::Notes { .. } | Source::Leader { .. } | Source::Foreign(_) => None,
        };
        let mut gateway = Gateway::new(
            name.clone(),
            match &self.source {
                _ if self.is_silent(now) || self.rejected.is_some() => GatewayStatus::Silent,
                Source::Foreign(_) => GatewayStatus::Silent,
                Source::Notes { .. } => GatewayStatus::Unable,
                Source::Reports { .. } | Source::Leader { .. } => GatewayStatus::Reporting,
            },
            self.revision,
        );
        gateway.lag = newest.0.saturating_sub(self.revision.0);
        gateway.namespaces = match report {
            Some((last, _)) => last.namespaces.clone(),
            None => self.namespaces.iter().map(|name| (name.clone(), NamespaceTraffic::default())).collect(),
        };
        gateway.requests_per_second =
            report.and_then(|(last, rate)| rate.per_second(self.heard_at, requests(last)));
        gateway.uptime_seconds =
            report.map(|(last, _)| last.uptime_ms.saturating_add(millis(now - self.heard_at)) / 1_000);
        gateway.version = report.map(|(last, _)| last.version.clone());
        gateway.heard_ms_ago = millis(now - self.heard_at);
        gateway.nodes = report.map(|(last, _)| last.nodes.clone()).unwrap_or_default();
        gateway
    }

    /// Returns the reason why this gateway does not meet the condition, or `None` if it does.
    pub(super) fn delay(&self, name: &GatewayName, condition: &Condition, now: Instant) -> Option<String> {
        let reason = self.unmet(condition, now)?;
        if let Some(cause) = self.cut_off(now) {
            let remedy = reason::replace_credentials(shell_word(name.as_str()));
            return Some(format!("{}; {remedy}", reason::cut_off(cause)));
        }
        if self.is_silent(now) {
            let seconds = (now - self.seen_at()).as_secs();
            return Some(format!(
                "silent for {seconds} s; if it is dead, remove it with `kengerctl gateway forget`"
            ));
        }
        Some(reason)
    }

    /// As [`Known::delay`], according to what was last heard from the gateway.
    fn unmet(&self, condition: &Condition, now: Instant) -> Option<String> {
        let Condition { revision, draining, .. } = condition;
        let is_behind = self.revision < *revision;
        match &self.source {
            Source::Foreign(_) => self.diagnostics(self.heard_at).rejection(),
            _ if !is_behind && draining.is_none() => None,
            _ if self.revision == Revision(0) && !self.polls() => {
                Some("has not accepted the state of this cluster yet; its log has the reason".to_owned())
            }
            Source::Reports { .. } if is_behind => Some("has not reported the change yet".to_owned()),
            Source::Reports { last, .. } => reported_use(last, (*draining)?, condition.namespace.as_ref()),
            Source::Notes { polls: true, .. } if is_behind => {
                Some("has not polled since the change".to_owned())
            }
            Source::Notes { .. } if is_behind => Some("the change was not sent to it yet".to_owned()),
            Source::Notes { sent, .. } => {
                let since =
                    sent.iter().find(|(_, sent)| sent >= revision).map_or(self.heard_at, |(at, _)| *at);
                let left = UNREPORTED_REQUESTS_MAX.saturating_sub(now - since);
                let seconds = left.as_secs_f64().ceil();
                (!left.is_zero())
                    .then(|| format!("cannot report; its requests count as finished in {seconds} s"))
            }
            Source::Leader { .. } => Some("has not reported to the new leader yet".to_owned()),
        }
    }
}

/// Returns how a gateway still uses a draining node, or `None` if it does not.
fn reported_use(
    report: &WithDiagnostics<GatewayReport>,
    draining: Draining,
    namespace: Option<&NamespaceName>,
) -> Option<String> {
    let truncated = &report.diagnostics.more_draining_in;
    let may_be_omitted =
        report.more_draining && (truncated.is_empty() || namespace.is_none_or(|ns| truncated.contains(ns)));
    match report.draining.iter().find(|node| node.id == draining.id) {
        Some(node) if node.in_flight == 1 => Some("1 request in flight".to_owned()),
        Some(node) if node.in_flight > 0 => Some(format!("{} requests in flight", node.in_flight)),
        Some(node) if node.needed && !draining.is_last => {
            Some("no other node can serve its requests".to_owned())
        }
        Some(_) => None,
        None => may_be_omitted.then(|| "reports too many other draining nodes".to_owned()),
    }
}

pub(super) fn requests(report: &WithDiagnostics<GatewayReport>) -> u64 {
    let listed = report.namespaces.values().map(NamespaceTraffic::requests);
    listed.fold(report.diagnostics.omitted.requests, u64::saturating_add)
}
