//! Puts the list together, and decides who sees what.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kenger_cluster::problems::ProblemRecord;
use kenger_cluster::{Diagnosis, Member, OwnReport, certificates};
use kenger_types::gateway::{Gateway, WithDiagnostics};
use kenger_types::problem::{Problem, Subject};
use kenger_types::reason::code;
use tokio::time::timeout;

use super::rules::{self, Gateways};
use super::{containers, crashes, groups, heartbeats, pauses};
use crate::access::Caller;
use crate::access::issued::IssuedToken;

/// Another member may take this long to report its own problems, as for its status.
pub(crate) const REPORT_TIMEOUT: Duration = Duration::from_millis(500);
/// The leader may take this long to list the gateways.
const GATEWAYS_TIMEOUT: Duration = Duration::from_secs(2);

/// What a member has learned from the others.
pub(crate) struct Sources {
    pub(crate) diagnosis: Diagnosis,
    pub(crate) reports: Vec<OwnReport>,
    /// `None` if no leader has responded.
    pub(crate) gateways: Option<Vec<WithDiagnostics<Gateway>>>,
}

impl Sources {
    pub(crate) async fn ask(member: &Member, diagnosis: impl Future<Output = Diagnosis>) -> Self {
        let gateways = async {
            member.leadership().leader?;
            timeout(GATEWAYS_TIMEOUT, member.gateways()).await.ok()?.ok()
        };
        let (diagnosis, reports, gateways) =
            tokio::join!(diagnosis, member.own_reports(REPORT_TIMEOUT), gateways);
        Self { diagnosis, reports, gateways }
    }

    /// Returns all current problems, sorted.
    pub(crate) fn problems(&self, member: &Member) -> Vec<Problem> {
        let state = member.state();
        let now = member.cluster_time();
        let gateways = self.gateways.as_deref().unwrap_or_default();

        let mut found = self.diagnosis.problems.clone();
        found.extend(member.clock_problems());
        for report in &self.reports {
            found.extend(rules::of_api_certificate(report, now));
            found.extend(report.extension.problems.iter().cloned());
        }
        rules::explain_outage_by_snapshots(&mut found, &self.diagnosis.status.members);
        found.extend(gateways.iter().filter_map(|gateway| rules::of_gateway(gateway, gateways)));
        found.extend(gateways.iter().filter_map(rules::of_resolver));
        found.extend(gateways.iter().filter_map(rules::of_report));
        found.extend(gateways.iter().filter_map(rules::of_bridge));
        found.extend(gateways.iter().filter_map(rules::of_proxy));
        if self.gateways.is_some() {
            found.extend(groups::problems(&state, gateways));
        }
        found.extend(rules::of_namespaces(&state, gateways));
        found.extend(rules::of_releases(&state, gateways));
        found.extend(rules::of_addresses(gateways));
        let ttl = member.default_ttl();
        found.extend(
            state.namespaces().filter_map(|namespace| heartbeats::problem(&state, namespace, ttl, now)),
        );
        rules::drop_planned_outages(&mut found, &state, gateways);
        // A paused version keeps restarting, so its crashes are no further problem.
        let paused = Vec::from_iter(pauses::problems(&state, now));
        found.extend(
            crashes::problems(&state, now).filter(|it| paused.iter().all(|pause| pause.name != it.name)),
        );
        found.extend(paused);
        found.extend(containers::problems(&state, now));
        found.extend(rules::of_hosts(&state, gateways, now));

        // Hosts that share a certificate fail together, so the first one stands for all.
        let mut fingerprints = BTreeSet::new();
        let superseded = certificates::superseded_uploads(&state, now);
        for status in certificates::list(&state, gateways, now).certificates {
            if !superseded.contains(&status.name)
                && let Some(problem) = rules::of_certificate(&status, now)
                && status.certificate.as_ref().is_none_or(|it| fingerprints.insert(it.fingerprint))
            {
                found.push(problem);
            }
        }

        let tokens = state.resources::<IssuedToken>();
        found.extend(tokens.filter_map(|it| rules::of_token(it.record.key.name.as_str(), &it.value, now)));

        let mut problems: BTreeMap<_, _> = found.into_iter().map(|it| (it.key(), it)).collect();
        let records = state.resources::<ProblemRecord>().map(|stored| stored.value);
        for record in records.filter(|record| record.ended_at.is_none()) {
            let key = record.problem.key();
            if let Some(current) = problems.get_mut(&key) {
                current.since = record.problem.since;
            } else if record.is_retained && !has_gateway(gateways, &record.problem.name) {
                problems.insert(key, record.problem);
            }
        }
        problems.into_values().collect()
    }
}

/// A problem is as visible as its subject. `gateways` are those that the caller may see.
pub(crate) fn is_visible(problem: &Problem, caller: &Caller, gateways: &Gateways) -> bool {
    match problem.subject {
        // Only a route names this host, and it may be that of another namespace.
        Subject::Certificate if problem.reason.code() == code::certificate_missing => !caller.is_scoped(),
        Subject::Cluster | Subject::Member | Subject::Certificate => true,
        Subject::Gateway => !caller.is_scoped() || has_gateway(gateways, &problem.name),
        Subject::Namespace => problem.name.parse().is_ok_and(|ns| caller.allows(&ns)),
        _ => caller.is_cluster_admin(),
    }
}

fn has_gateway(gateways: &Gateways, name: &str) -> bool {
    gateways.iter().any(|gateway| gateway.name.as_str() == name)
}
