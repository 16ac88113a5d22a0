//! The metrics of certificates, rollouts and problems, which are collected for each scrape.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use kenger_cluster::{Member, certificates};
use kenger_types::Share;
use kenger_types::problem::{Problem, Subject};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeGaugeValue};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use crate::access::Caller;

/// A scrape must not wait for a leader.
const GATEWAYS_WAIT: Duration = Duration::from_millis(100);

type Labels = Vec<(&'static str, String)>;

/// Adds one series for each line of `cert list`.
pub(super) async fn add_certificates(registry: &mut Registry, member: &Member) {
    let mut gateways = Vec::new();
    if member.leadership().leader.is_some_and(|leader| leader.id == member.id())
        && let Ok(Ok(reported)) = tokio::time::timeout(GATEWAYS_WAIT, member.gateways()).await
    {
        gateways = reported;
    }
    let all = certificates::list(&member.state(), &gateways, member.wall_clock()).certificates;

    // Names are hosts, or were checked at the upload, so they need no escaping.
    let series = all.iter().map(|status| (vec![("name", status.name.clone())], status)).collect();
    let mut gauges = Gauges { registry, series };
    gauges.add("certificate_issued_timestamp_seconds", "Start of the certificate's validity", |status| {
        Some(status.certificate.as_ref()?.not_before.unix_ms() / 1_000)
    });
    gauges.add("certificate_expiry_timestamp_seconds", "End of the certificate's validity", |status| {
        Some(status.certificate.as_ref()?.not_after.unix_ms() / 1_000)
    });

    let help = "Failed ACME attempts since the last success";
    gauges.add("certificate_order_failures", help, |status| Some(u64::from(status.failures)));
    let help = "HTTPS gateways that lack the key; 0 except on the leader";
    gauges.add("certificate_gateways_missing_key", help, |status| Some(status.missing_on.len() as u64));
    gauges.add_state("certificate_state", "1 for the state in `cert list`", |it| it.state.to_string());
}

/// Adds one series for the latest rollout of each namespace that `caller` may read.
pub(super) fn add_rollouts(registry: &mut Registry, member: &Member, caller: &Caller) {
    let state = member.state();
    let readable = state.namespaces().filter(|namespace| caller.allows(&namespace.name));
    let latest = readable.filter_map(|namespace| {
        let rollout = namespace.rollouts.last()?;
        let version = rollout.to.as_str().to_owned();
        Some((vec![("namespace", namespace.name.to_string()), ("version", version)], rollout))
    });

    let mut gauges = Gauges { registry, series: latest.collect() };
    gauges.add("rollout_share_ratio", "Share of the new version, from 0 to 1", |rollout| {
        Some(f64::from(rollout.share.get()) / f64::from(Share::ALL.get()))
    });
    let help = "Last change of the rollout's state, step or share";
    gauges.add("rollout_changed_timestamp_seconds", help, |rollout| {
        Some(rollout.changed_at.unix_ms() as f64 / 1_000.0)
    });

    // The state is spelled as in JSON.
    let help = "1 for the state of the namespace's latest rollout";
    gauges.add_state("rollout_state", help, |rollout| rollout.state.to_string().replace(' ', "_"));
}

/// Counts problems without the names of their subjects, which clients could choose. A token for some namespaces gets only
/// the problems of those.
pub(super) fn add_problems(registry: &mut Registry, problems: &[Problem], caller: &Caller) {
    let is_own = |problem: &Problem| {
        problem.subject == Subject::Namespace && problem.name.parse().is_ok_and(|ns| caller.allows(&ns))
    };
    let mut counts = BTreeMap::<Labels, u64>::new();
    for problem in problems.iter().filter(|problem| !caller.is_scoped() || is_own(problem)) {
        *counts.entry(vec![("code", problem.reason.code().to_owned())]).or_default() += 1;
    }

    let help = "Current problems; `kengerctl cluster status` lists them";
    let samples = vec![(Labels::new(), counts.values().sum::<u64>())];
    registry.register_collector(Box::new(Family { name: "problems", help, samples }));

    let mut gauges = Gauges { registry, series: counts.into_iter().collect() };
    gauges.add("problems_by_code", "Current problems with this code", |count| Some(*count));
}

/// Registers gauges that have the same series. Without any series, they are omitted.
struct Gauges<'a, T> {
    registry: &'a mut Registry,
    series: Vec<(Labels, T)>,
}

impl<T> Gauges<'_, T> {
    fn add<V>(&mut self, name: &'static str, help: &'static str, sample: impl Fn(&T) -> Option<V>)
    where
        V: EncodeGaugeValue + fmt::Debug + Send + Sync + 'static,
    {
        if !self.series.is_empty() {
            let samples = self.series.iter().filter_map(|(labels, it)| Some((labels.clone(), sample(it)?)));
            self.registry.register_collector(Box::new(Family { name, help, samples: samples.collect() }));
        }
    }

    /// Adds a gauge that is 1 and has the additional label `state`.
    fn add_state(mut self, name: &'static str, help: &'static str, state: impl Fn(&T) -> String) {
        for (labels, item) in &mut self.series {
            labels.push(("state", state(item)));
        }
        self.add(name, help, |_| Some(1_u64));
    }
}

#[derive(Debug)]
struct Family<V> {
    name: &'static str,
    help: &'static str,
    samples: Vec<(Labels, V)>,
}

impl<V: EncodeGaugeValue + fmt::Debug + Send + Sync + 'static> Collector for Family<V> {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut family = encoder.encode_descriptor(self.name, self.help, None, MetricType::Gauge)?;
        for (labels, value) in &self.samples {
            if labels.is_empty() {
                family.encode_gauge(value)?;
            } else {
                family.encode_family(labels)?.encode_gauge(value)?;
            }
        }
        Ok(())
    }
}
