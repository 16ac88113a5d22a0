//! The metrics `kenger_problems*`. They have no names of subjects, which clients could choose.

use std::collections::BTreeMap;
use std::fmt;

use kenger_types::problem::{Problem, Subject};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;

use crate::access::Caller;

/// The number of problems by code.
#[derive(Debug, Default)]
pub(super) struct ProblemMetrics(BTreeMap<String, u64>);

impl ProblemMetrics {
    /// A token for some namespaces gets only the problems of those.
    pub(super) fn collect(problems: &[Problem], caller: &Caller) -> Self {
        let is_own = |problem: &Problem| {
            problem.subject == Subject::Namespace && problem.name.parse().is_ok_and(|ns| caller.allows(&ns))
        };
        let mut counts = Self::default();
        for problem in problems.iter().filter(|problem| !caller.is_scoped() || is_own(problem)) {
            *counts.0.entry(problem.reason.code().to_owned()).or_default() += 1;
        }
        counts
    }
}

impl Collector for ProblemMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Current problems; `kengerctl cluster status` lists them";
        super::gauge(&mut encoder, "problems", help, self.0.values().sum::<u64>())?;
        if self.0.is_empty() {
            return Ok(());
        }

        let help = "Current problems with this code";
        let mut family = encoder.encode_descriptor("problems_by_code", help, None, MetricType::Gauge)?;
        for (code, count) in &self.0 {
            family.encode_family(&[("code", code.as_str())])?.encode_gauge(count)?;
        }
        Ok(())
    }
}
