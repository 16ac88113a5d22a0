//! Requests a second, from the reports that gateways send one after the other.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::gateway::{Gateway, GatewayStatus, NamespaceTraffic, VersionTraffic, WithDiagnostics};
use crate::{GatewayName, NamespaceName};

/// Times of the same report differ by less, because they are sent in milliseconds.
const SAME_REPORT: Duration = Duration::from_millis(50);

/// Returns the current request rate of a namespace on all gateways that report.
pub fn requests_per_second(gateways: &[WithDiagnostics<Gateway>], ns: &NamespaceName) -> f64 {
    let rate = |gateway: &WithDiagnostics<Gateway>| {
        let rates = gateway.diagnostics.requests_per_minute.as_ref()?;
        Some(*rates.get(ns)? as f64 / 60.0)
    };
    let reporting = gateways.iter().filter(|gateway| gateway.status == GatewayStatus::Reporting);
    // The `sum` of no floats is -0.0.
    reporting.filter_map(rate).fold(0.0, |sum, rate| sum + rate)
}

/// The requests to the nodes of one version between the last two reports of each gateway.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct VersionRate {
    /// All of them.
    pub traffic: VersionTraffic,
    /// Their number in a second.
    pub per_second: f64,
}

impl VersionRate {
    /// Adds the requests to other nodes.
    pub fn add(&mut self, other: &Self) {
        self.traffic.add(&other.traffic);
        self.per_second += other.per_second;
    }

    /// Returns the percentage of requests without a response or with a status of 500 or more.
    pub fn failed_percent(&self) -> f64 {
        percent(self.traffic.failed(), self.traffic.requests)
    }

    /// Returns the percentage of responses with a status of 400 to 499.
    pub fn refused_percent(&self) -> f64 {
        percent(self.traffic.refusals, self.traffic.requests)
    }

    /// Returns a quantile of the response times in milliseconds, such as 0.99; `None` without a response.
    pub fn quantile_ms(&self, quantile: f64) -> Option<f64> {
        self.traffic.heads.quantile_us(quantile).map(|us| us as f64 / 1_000.0)
    }
}

/// Returns a percentage with two decimals; 0 of nothing. At most 100: requests of an earlier second can fail in this one.
pub fn percent(count: u64, of: u64) -> f64 {
    if of == 0 { 0.0 } else { (count.min(of) as f64 * 10_000.0 / of as f64).round() / 100.0 }
}

/// The rates of all versions, by namespace. Nodes without a version have the empty one.
pub type Rates = BTreeMap<NamespaceName, BTreeMap<String, VersionRate>>;

/// Returns whether the requests of a namespace are unknown, which is not the same as none.
pub fn is_unmeasured(gateways: &[WithDiagnostics<Gateway>], rates: &Rates, ns: &NamespaceName) -> bool {
    let requests = |gateway: &WithDiagnostics<Gateway>| {
        gateway
            .namespaces
            .get(ns)
            .filter(|_| gateway.status == GatewayStatus::Reporting)
            .map(NamespaceTraffic::requests)
    };
    let may_forward = |gateway: &WithDiagnostics<Gateway>| match gateway.status {
        GatewayStatus::Silent => gateway.namespaces.is_empty() || gateway.namespaces.contains_key(ns),
        // A rate takes two reports.
        _ => requests(gateway).is_some_and(|requests| requests > 0),
    };
    let is_served = || gateways.iter().any(|gateway| requests(gateway).is_some());
    !rates.contains_key(ns) && (!is_served() || gateways.iter().any(may_forward))
}

/// The last report of each gateway, which the next one is compared with.
#[derive(Debug, Clone, Default)]
pub struct LastReports(BTreeMap<GatewayName, Report>);

#[derive(Debug, Clone)]
struct Report {
    /// The time at which the registry got it.
    at: Duration,
    uptime: Option<u64>,
    totals: BTreeMap<(NamespaceName, String), VersionTraffic>,
    /// No namespace with requests is missing in `totals`.
    is_complete: bool,
    /// The requests since the report before.
    rates: Rates,
}

impl Report {
    fn new(gateway: &WithDiagnostics<Gateway>, now: Duration) -> Self {
        let mut totals: BTreeMap<_, VersionTraffic> = BTreeMap::new();
        for (ns, NamespaceTraffic { versions, undrawn, .. }) in &gateway.namespaces {
            for (version, traffic) in versions.iter().chain(undrawn) {
                totals.entry((ns.clone(), version.clone())).or_default().add(traffic);
            }
        }
        let at = now.saturating_sub(Duration::from_millis(gateway.heard_ms_ago));
        let is_complete = gateway.diagnostics.omitted.namespaces == 0;
        Self { at, uptime: gateway.uptime_seconds, totals, is_complete, rates: Rates::new() }
    }

    /// Compares the report with the one before.
    fn follow(mut self, before: &Self) -> Self {
        let seconds = self.at.saturating_sub(before.at).as_secs_f64();
        for (key, total) in &self.totals {
            let traffic = match before.totals.get(key) {
                Some(before) => total.since(before),
                None if before.is_complete => total.clone(),
                // The total may count from the start of the gateway.
                None => continue,
            };
            let per_second = traffic.requests as f64 / seconds;
            let (ns, version) = key.clone();
            self.rates.entry(ns).or_default().insert(version, VersionRate { traffic, per_second });
        }
        self
    }
}

impl LastReports {
    /// Takes the present list of gateways. `now` is the time since any fixed moment. Returns the rates between the last two
    /// reports of each gateway.
    pub fn update(&mut self, gateways: &[WithDiagnostics<Gateway>], now: Duration) -> Rates {
        let mut reports = BTreeMap::new();
        // A new leader knows the gateways before their first report.
        let has_reported = |gateway: &&WithDiagnostics<Gateway>| {
            gateway.status == GatewayStatus::Reporting && gateway.uptime_seconds.is_some()
        };
        for gateway in gateways.iter().filter(has_reported) {
            let mut report = Report::new(gateway, now);
            // A gateway that was restarted counts from 0 again.
            if let Some(before) = self.0.remove(&gateway.name).filter(|before| before.uptime <= report.uptime)
            {
                let is_same = report.at < before.at + SAME_REPORT;
                report = if is_same { before } else { report.follow(&before) };
            }
            reports.insert(gateway.name.clone(), report);
        }
        self.0 = reports;
        let mut sums = Rates::new();
        for (ns, versions) in self.0.values().flat_map(|report| &report.rates) {
            for (version, rate) in versions {
                sums.entry(ns.clone()).or_default().entry(version.clone()).or_default().add(rate);
            }
        }
        sums
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn gateway(name: &str, uptime: u64, requests: u64, failures: u64) -> WithDiagnostics<Gateway> {
        serde_json::from_value(json!({
            "name": name, "status": "reporting", "revision": 1, "lag": 0, "heard_ms_ago": 0, "uptime_seconds": uptime,
            "namespaces": {"web": {
                "versions": {"v1": {"requests": requests, "failures": failures, "errors": 0, "heads": {"16": requests}}},
                "undrawn": {"v1": {"requests": requests, "failures": 0, "errors": 0}}
            }}
        }))
        .unwrap()
    }

    #[test]
    fn rates_are_the_differences_between_reports() {
        let (mut last, seconds, web) =
            (LastReports::default(), Duration::from_secs, "web".parse::<NamespaceName>().unwrap());
        assert!(last.update(&[gateway("a", 5, 1_000, 0), gateway("b", 5, 50, 0)], seconds(1)).is_empty());
        // The other gateway was restarted.
        let rates = last.update(&[gateway("a", 6, 1_100, 10), gateway("b", 0, 10, 0)], seconds(2));
        let v1 = &rates[&web]["v1"];
        assert_eq!((v1.per_second, v1.failed_percent(), v1.refused_percent()), (200.0, 5.0, 0.0));
        assert_eq!((v1.quantile_ms(0.5), v1.quantile_ms(0.99)), (Some(1.024), Some(1.024)));
        // The new leader has no report of it yet.
        let mut unknown = gateway("a", 7, 0, 0);
        unknown.inner.uptime_seconds = None;
        unknown.inner.namespaces.clear();
        let mut of_new_leader = last.clone();
        assert!(of_new_leader.update(&[unknown], seconds(3)).is_empty());
        assert!(of_new_leader.update(&[gateway("a", 8, 9_000, 10)], seconds(4)).is_empty());
        // Without a new report, the last figures stay.
        let mut same = gateway("a", 6, 1_100, 10);
        same.inner.heard_ms_ago = 1_000;
        assert_eq!(last.update(&[same], seconds(3))[&web]["v1"].per_second, 200.0);
    }

    #[test]
    fn a_namespace_counts_from_zero_only_if_it_was_not_omitted_before() {
        for (omitted, expected) in [(0, Some(18_000.0)), (1, None)] {
            let mut first = gateway("a", 5, 0, 0);
            first.inner.namespaces.clear();
            first.diagnostics.omitted.namespaces = omitted;
            let mut last = LastReports::default();
            last.update(&[first], Duration::from_secs(1));

            let rates = last.update(&[gateway("a", 6, 9_000, 0)], Duration::from_secs(2));
            assert_eq!(rates.values().next().map(|versions| versions["v1"].per_second), expected);
        }
    }
}
