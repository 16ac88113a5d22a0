//! Evaluates the Prometheus queries of rollouts in the background.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use futures_util::future::join_all;
use kenger_outbound::Prometheus;
use kenger_types::NamespaceName;
use kenger_types::rollout::Rollout;
use kenger_types::rollout_options::MetricQuery;
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;

/// Maximum number of rollouts whose queries run concurrently. The others wait in order.
const ROUNDS_MAX: usize = 16;

#[derive(Debug, Clone, PartialEq)]
pub(super) enum QueryResult {
    Met,
    /// A series has this value beyond the threshold.
    Violated(f64),
    NoData,
    Error(String),
    NoServer,
}

impl QueryResult {
    fn of(query: &MetricQuery, values: &[f64]) -> Self {
        match values.iter().find(|value| !value.is_nan() && !query.is_met_by(**value)) {
            Some(value) => Self::Violated(*value),
            None if values.is_empty() || values.iter().any(|value| value.is_nan()) => Self::NoData,
            None => Self::Met,
        }
    }
}

/// One evaluation of all queries of a rollout.
pub(super) type Round = AbortOnDropHandle<Vec<QueryResult>>;

pub(crate) struct QueryRunner {
    server: ArcSwapOption<Prometheus>,
    permits: Semaphore,
}

impl Default for QueryRunner {
    fn default() -> Self {
        Self { server: ArcSwapOption::empty(), permits: Semaphore::new(ROUNDS_MAX) }
    }
}

impl QueryRunner {
    pub(crate) fn set_server(&self, server: Option<Arc<Prometheus>>) {
        self.server.store(server);
    }

    pub(super) fn start(
        self: Arc<Self>,
        ns: NamespaceName,
        rollout: Arc<Rollout>,
        queries: Vec<MetricQuery>,
    ) -> Round {
        AbortOnDropHandle::new(tokio::spawn(async move {
            let _permit = self.permits.acquire().await;
            join_all(queries.iter().map(|query| self.evaluate(&ns, &rollout, query))).await
        }))
    }

    async fn evaluate(&self, ns: &NamespaceName, rollout: &Rollout, query: &MetricQuery) -> QueryResult {
        let Some(server) = self.server.load_full() else { return QueryResult::NoServer };
        let expression = query.expression(ns.as_str(), rollout.to.as_str(), rollout.from.as_str());
        server
            .query(&expression)
            .await
            .map_or_else(QueryResult::Error, |values| QueryResult::of(query, &values))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_series_must_meet_the_threshold() {
        let of = |values| QueryResult::of(&"a < 1".parse().unwrap(), values);
        assert_eq!(of(&[0.0, 0.5]), QueryResult::Met);
        assert_eq!(of(&[0.0, f64::NAN, 2.0]), QueryResult::Violated(2.0));
        assert_eq!(of(&[0.0, f64::NAN]), QueryResult::NoData);
        assert_eq!(of(&[]), QueryResult::NoData);
    }
}
