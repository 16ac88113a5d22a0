//! Estimates the current request rate of each namespace, from which the registry plans rollouts.
//!
//! A low or bursty rate needs a long window, and traffic that began seconds ago needs a short one. So the estimate is the mean
//! since the last clear change of the rate, over at most a minute.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use kenger_types::NamespaceName;
use kenger_types::gateway::NamespaceTraffic;
use parking_lot::Mutex;
use tokio::time::Instant;

pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const SAMPLES_MAX: usize = 60;

/// Fewer requests after an idle period are strays, not the beginning of traffic.
const ONSET_REQUESTS_MIN: u64 = 3;
/// A change of the rate must exceed Poisson noise by three standard deviations.
const CHANGE_CHI_SQUARED_MIN: f64 = 9.0;
/// It must also explain this part of the variance, which the gap between two bursts does not.
const CHANGE_VARIANCE_MIN: f64 = 1.0 / 3.0;

/// The request counter of a namespace at one time.
#[derive(Debug, Clone, Copy)]
struct Sample {
    at: Instant,
    requests: u64,
}

#[derive(Debug, Default)]
pub(crate) struct RequestRates(Mutex<BTreeMap<NamespaceName, VecDeque<Sample>>>);

impl RequestRates {
    /// Must be called every [`SAMPLE_INTERVAL`].
    pub(crate) fn sample(&self, traffic: BTreeMap<NamespaceName, NamespaceTraffic>, now: Instant) {
        let mut history = self.0.lock();
        history.retain(|name, _| traffic.contains_key(name));
        for (name, traffic) in traffic {
            let samples = history.entry(name).or_default();
            if samples.len() == SAMPLES_MAX {
                samples.pop_front();
            }
            samples.push_back(Sample { at: now, requests: traffic.requests() });
        }
    }

    /// Returns the rates up to the counters in `traffic`. Omits idle namespaces.
    pub(crate) fn per_minute(
        &self,
        traffic: &BTreeMap<NamespaceName, NamespaceTraffic>,
        now: Instant,
    ) -> BTreeMap<NamespaceName, u64> {
        let history = self.0.lock();
        let rates = history.iter().filter_map(|(name, samples)| {
            // A very short last interval would be mostly noise.
            let mut samples: Vec<_> =
                samples.iter().copied().filter(|sample| now - sample.at >= SAMPLE_INTERVAL / 2).collect();
            samples.push(Sample { at: now, requests: traffic.get(name)?.requests() });

            let per_minute = (60.0 * mean_rate(steady_tail(&samples))).round() as u64;
            (per_minute > 0).then(|| (name.clone(), per_minute))
        });
        rates.collect()
    }
}

/// Returns the samples since the last change of the rate (binary segmentation).
fn steady_tail(all: &[Sample]) -> &[Sample] {
    let mut samples = all;
    let mut change = onset(all).or_else(|| change_point(all));
    while let Some(index) = change {
        samples = &samples[index..];
        change = change_point(samples);
    }

    // The interval in which the rate changed has some of both rates.
    if samples.len() < all.len() && samples.len() > 2 { &samples[1..] } else { samples }
}

/// Returns the last sample of an idle period at the beginning.
fn onset(samples: &[Sample]) -> Option<usize> {
    let idle = samples.windows(2).take_while(|interval| requests(interval) == 0).count();
    (idle > 0 && requests(samples) >= ONSET_REQUESTS_MIN).then_some(idle)
}

/// Returns the sample that best divides the others into two rates by least squares, if the rates clearly differ.
fn change_point(samples: &[Sample]) -> Option<usize> {
    let mean = mean_rate(samples);
    let squares = |part: &[Sample]| seconds(part) * (mean_rate(part) - mean).powi(2);
    let total: f64 = samples.windows(2).map(squares).sum();

    let splits =
        (1..samples.len() - 1).map(|index| (index, squares(&samples[..=index]) + squares(&samples[index..])));
    let (index, explained) = splits.max_by(|a, b| a.1.total_cmp(&b.1))?;
    let is_clear = explained > CHANGE_CHI_SQUARED_MIN * mean && explained > CHANGE_VARIANCE_MIN * total;
    (is_clear && requests(samples) >= ONSET_REQUESTS_MIN).then_some(index)
}

fn mean_rate(samples: &[Sample]) -> f64 {
    requests(samples) as f64 / seconds(samples).max(f64::EPSILON)
}

fn requests(samples: &[Sample]) -> u64 {
    if let [first, .., last] = samples { last.requests.saturating_sub(first.requests) } else { 0 }
}

fn seconds(samples: &[Sample]) -> f64 {
    if let [first, .., last] = samples { (last.at - first.at).as_secs_f64() } else { 0.0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the requests per minute after these numbers of requests in consecutive seconds, beside a busy namespace.
    fn estimate(seconds: &[u64]) -> u64 {
        let web: NamespaceName = "web".parse().unwrap();
        let busy: NamespaceName = "busy".parse().unwrap();
        let rates = RequestRates::default();
        let mut traffic = BTreeMap::<_, NamespaceTraffic>::new();
        let mut now = Instant::now();

        for requests in [0].iter().chain(seconds) {
            for (name, requests) in [(&web, *requests), (&busy, 5_000)] {
                traffic
                    .entry(name.clone())
                    .or_default()
                    .versions
                    .entry(String::new())
                    .or_default()
                    .requests += requests;
            }
            now += SAMPLE_INTERVAL;
            rates.sample(traffic.clone(), now);
        }
        rates.per_minute(&traffic, now).remove(&web).unwrap_or_default()
    }

    #[test]
    fn the_estimate_is_the_mean_since_the_last_change() {
        for (name, parts, expected) in [
            ("just started", vec![], 0..=0),
            ("idle", vec![vec![0; 100]], 0..=0),
            ("one stray request", vec![vec![0; 100], vec![1]], 1..=1),
            ("steady, with jitter", vec![vec![1; 100], vec![2, 0]], 60..=60),
            ("low, for three seconds", vec![vec![0; 100], vec![1; 3]], 60..=60),
            ("high, after a stray", vec![vec![0, 1], vec![0; 40], vec![70, 100, 100]], 6_000..=6_000),
            ("fallen", vec![vec![500; 100], vec![130], vec![1; 5]], 60..=60),
            ("stopped", vec![vec![0; 30], vec![100; 10], vec![0; 10]], 0..=0),
            ("page loads", vec![[20, 0, 0, 0, 0, 0, 0, 0, 0, 0].repeat(10)], 90..=130),
        ] {
            let per_minute = estimate(&parts.concat());
            assert!(expected.contains(&per_minute), "{name}: {per_minute}");
        }
    }

    #[test]
    fn random_arrivals_are_rarely_mistaken_for_a_change() {
        let mut rng = fastrand::Rng::with_seed(24);
        let mut minute =
            || -> Vec<u64> { (0..60).map(|_| (0..20).map(|_| u64::from(rng.u8(..20) == 0)).sum()).collect() };
        let wrong = (0..200).filter(|_| !(35..=85).contains(&estimate(&minute()))).count();
        assert!(wrong <= 2, "{wrong} of 200");
    }
}
