//! The traffic of the last 15 minutes, by namespace and version.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use kenger_types::traffic::{Rates, VersionRate};
use kenger_types::{NamespaceName, Timestamp};

/// The time between two points. Gateways report as often, even if no client wants a report.
pub const INTERVAL_SECONDS: u32 = 10;
/// The number of points: 15 minutes.
const POINTS: usize = 90;
/// At most this many versions of a namespace have a graph.
const VERSIONS_MAX: usize = 20;

/// The requests to one version in one interval.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Point {
    pub(crate) per_second: f32,
    pub(crate) failed_percent: f32,
    /// 0 without a response.
    pub(crate) p99_ms: f32,
}

#[expect(clippy::cast_possible_truncation, reason = "exact enough for a drawing")]
impl From<&VersionRate> for Point {
    fn from(rate: &VersionRate) -> Self {
        Self {
            per_second: rate.per_second as f32,
            failed_percent: rate.failed_percent() as f32,
            p99_ms: rate.quantile_ms(0.99).unwrap_or_default() as f32,
        }
    }
}

/// The points of a version, the latest last. A version that has begun later has fewer.
pub(crate) type Points = VecDeque<Point>;

/// The time that one point covers.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Interval {
    pub(crate) end: Timestamp,
    /// The reports of the gateways were available.
    pub(crate) is_known: bool,
}

/// The points of all versions that had requests in this time.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// Each with the namespaces whose traffic is unknown although gateways have reported.
    intervals: VecDeque<(Interval, Arc<BTreeSet<NamespaceName>>)>,
    points: BTreeMap<NamespaceName, BTreeMap<String, Points>>,
}

impl History {
    /// Adds the requests of one interval; `None` if all are unknown.
    pub(crate) fn push(&mut self, end: Timestamp, rates: Option<&Rates>, unknown: BTreeSet<NamespaceName>) {
        // A gateway is silent for many intervals, and may serve thousands of namespaces.
        let same = self.intervals.back().map(|(_, last)| last).filter(|last| ***last == unknown);
        let unknown = same.map_or_else(|| Arc::new(unknown), Arc::clone);
        self.intervals.push_back((Interval { end, is_known: rates.is_some() }, unknown));
        if self.intervals.len() > POINTS {
            self.intervals.pop_front();
        }

        let none = Rates::new();
        let rates = rates.unwrap_or(&none);
        for (name, versions) in &mut self.points {
            for (version, points) in &mut *versions {
                let rate = rates.get(name).and_then(|versions| versions.get(version));
                points.push_back(rate.map(Point::from).unwrap_or_default());
                if points.len() > POINTS {
                    points.pop_front();
                }
            }
            versions.retain(|_, points| points.iter().any(|point| point.per_second > 0.0));
        }
        self.points.retain(|_, versions| !versions.is_empty());
        for (name, versions) in rates {
            for (version, rate) in versions.iter().filter(|(_, rate)| rate.per_second > 0.0) {
                let known = self.points.entry(name.clone()).or_default();
                if known.len() < VERSIONS_MAX {
                    known.entry(version.clone()).or_insert_with(|| Points::from([Point::from(rate)]));
                }
            }
        }
    }

    pub fn retain(&mut self, keep: impl Fn(&NamespaceName) -> bool) {
        self.points.retain(|name, _| keep(name));
    }

    /// Returns at most `count` intervals, from the first known one on. Without `only`, an interval is known if the traffic of
    /// any namespace with a graph is.
    pub(crate) fn last_intervals(&self, count: usize, only: Option<&NamespaceName>) -> Vec<Interval> {
        let has_data = |unknown: &BTreeSet<NamespaceName>| match only {
            Some(name) => !unknown.contains(name),
            None => self.points.keys().any(|name| !unknown.contains(name)),
        };

        self.intervals
            .iter()
            .skip(self.intervals.len().saturating_sub(count))
            .map(|(interval, unknown)| Interval {
                is_known: interval.is_known && has_data(unknown),
                ..*interval
            })
            .skip_while(|it| !it.is_known)
            .collect()
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Points> {
        self.points.values().flat_map(BTreeMap::values)
    }

    pub(crate) fn of(&self, name: &NamespaceName) -> impl Iterator<Item = (&str, &Points)> {
        self.points.get(name).into_iter().flatten().map(|(version, points)| (version.as_str(), points))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(history: &mut History, rates: &Rates) {
        history.push(Timestamp::from_unix_ms(0), Some(rates), BTreeSet::new());
    }

    fn rates(per_second: &[(&str, f64)]) -> Rates {
        let rate = |per_second: f64| VersionRate { per_second, ..VersionRate::default() };
        let versions = per_second.iter().map(|(version, number)| ((*version).to_owned(), rate(*number)));
        Rates::from([("web".parse().unwrap(), versions.collect())])
    }

    fn lengths(history: &History) -> Vec<(String, usize)> {
        let web = "web".parse().unwrap();
        history.of(&web).map(|(version, points)| (version.to_owned(), points.len())).collect()
    }

    #[test]
    fn versions_appear_with_their_first_request_and_leave_15_minutes_after_the_last() {
        let mut history = History::default();
        push(&mut history, &rates(&[("v1", 10.0), ("v2", 0.0)]));
        assert_eq!(lengths(&history), [("v1".to_owned(), 1)]);
        push(&mut history, &rates(&[("v2", 5.0)]));
        assert_eq!(lengths(&history), [("v1".to_owned(), 2), ("v2".to_owned(), 1)]);
        (0..POINTS - 1).for_each(|_| push(&mut history, &rates(&[("v2", 5.0)])));
        assert_eq!(lengths(&history), [("v2".to_owned(), POINTS)]);
        (0..POINTS).for_each(|_| push(&mut history, &Rates::new()));
        assert!(history.points.is_empty());
    }
}
