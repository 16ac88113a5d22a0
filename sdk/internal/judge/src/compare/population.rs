//! Divides the clients into populations within which the versions can be compared request by request.
//!
//! A sticky client that fails on any version would condemn a good canary if it is on that side, and hide a bad one if it is
//! on the other. So it is compared only with itself.

use super::comparison::Comparison;
use super::relevance::Relevance;
use crate::measure::account::Account;
use crate::measure::cohort::INDEPENDENT;
use crate::measure::ledger::Ledger;
use crate::measure::rate::Rate;
use crate::measure::signal::{Signal, requests};

/// A cohort stands out from this [surprise](Rate::surprise) on, a chance of 1 in 400.
const STANDS_OUT: f64 = 6.0;
/// A cohort with fewer requests to the stable version is unknown.
const KNOWN_REQUESTS_MIN: f64 = 3.0;
/// A cohort has a new client if its fraction of all requests has grown by this factor.
const NEW_CLIENT_GROWTH: f64 = 2.0;
/// At least this fraction of a broken client's requests is bad.
const BROKEN_FRACTION: f64 = 0.25;
/// A cohort is expected to be like the average, with the weight of this many requests.
const PRIOR_REQUESTS: f64 = 3.0;
/// The fraction that "mostly" stands for.
const MOSTLY: f64 = 0.75;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Population {
    /// Requests that got their version at random.
    Independent,
    /// All other sticky clients.
    Typical,
    /// Sticky clients that clearly differed from the others on the stable version.
    Atypical,
}

/// The comparisons of all populations for one signal.
#[derive(Debug, Default)]
pub(crate) struct Populations {
    pub(crate) independent: Comparison,
    pub(crate) typical: Comparison,
    pub(crate) atypical: Comparison,
    /// The cohorts that are atypical or in no population, each with its latest bad requests to the canary.
    pub(crate) outliers: Vec<(usize, f64)>,
}

struct Cohort<'a> {
    number: usize,
    account: &'a Account,
    rates: Comparison,
}

impl Populations {
    pub(crate) fn new(ledger: &Ledger, signal: Signal) -> Self {
        let mut populations = Self::default();
        let mut sticky = Vec::with_capacity(ledger.cohorts.len());
        for (&number, account) in &ledger.cohorts {
            let rates = Comparison::new(account, signal);
            match number {
                INDEPENDENT => populations.independent = rates,
                _ => sticky.push(Cohort { number, account, rates }),
            }
        }

        let mut total = sum(&sticky);
        total.add(&populations.independent);

        let all = sum(&sticky);
        let mut outliers = Vec::from_iter(sticky.extract_if(.., |cohort| cohort.is_atypical(&all, signal)));
        let has_several_outliers = outliers.len() > 1;
        populations.atypical = compare_with_themselves(&outliers);

        // Only one cohort is ever left out, so that this cannot hide a defect that several clients see.
        let reference = sum(&sticky).history();
        let worst = (0..sticky.len())
            .max_by_key(|index| sticky[*index].rates.canary.bad as u64)
            .filter(|index| sticky[*index].has_broken_client(ledger, reference, signal));
        outliers.extend(worst.map(|index| sticky.swap_remove(index)));

        populations.typical = compare_typical(&sticky, has_several_outliers || are_diverse(&sticky));
        populations.outliers = outliers.iter().map(|it| (it.number, it.rates.latest_canary.bad)).collect();
        if total.canary.bad + total.latest_canary.bad > 0.0 {
            populations.keep_relevant(&total, Relevance::new(ledger, signal));
        }
        populations
    }

    /// Paths are not counted by cohort, but no population has more relevant bad requests than all of them together.
    fn keep_relevant(&mut self, total: &Comparison, relevance: Relevance) {
        for rates in [&mut self.independent, &mut self.typical, &mut self.atypical] {
            rates.canary.bad = rates.canary.bad.min(relevance.window * total.canary.bad);
            rates.latest_canary.bad = rates.latest_canary.bad.min(relevance.latest * total.latest_canary.bad);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Population, &Comparison)> {
        [
            (Population::Independent, &self.independent),
            (Population::Typical, &self.typical),
            (Population::Atypical, &self.atypical),
        ]
        .into_iter()
    }

    pub(crate) fn has_sticky_clients(&self) -> bool {
        self.typical.canary.total + self.typical.history().total > 0.0 || !self.outliers.is_empty()
    }

    /// Returns all requests but those of outliers.
    pub(crate) fn ordinary(&self) -> Comparison {
        let mut ordinary = self.independent;
        ordinary.add(&self.typical);
        ordinary
    }
}

impl Cohort<'_> {
    fn is_atypical(&self, all: &Comparison, signal: Signal) -> bool {
        let own = &self.rates;
        if own.history().bad == 0.0 {
            return false;
        }
        // Each period is compared separately, so that an outage makes nobody atypical.
        if stands_out(own.baseline, all.baseline - own.baseline, signal)
            || stands_out(own.stable, all.stable - own.stable, signal)
        {
            return true;
        }

        // A short history cannot stand out, but it can resemble the requests to the canary more than the other clients.
        let others = all.history() - own.history();
        own.canary.fraction() >= BROKEN_FRACTION
            && stands_out(own.canary, others, signal)
            && stands_out(own.canary, all.baseline - own.baseline, signal)
            && own.history().likelihood(own.canary.smoothed()) > own.history().likelihood(others.smoothed())
    }

    /// Returns whether a client that the stable version has not seen explains the bad requests. Server failures count against
    /// the canary unless their retries fail too.
    fn has_broken_client(&self, ledger: &Ledger, reference: Rate, signal: Signal) -> bool {
        let Comparison { canary, shared, .. } = self.rates;
        if canary.fraction() < BROKEN_FRACTION || !stands_out(canary, reference, signal) {
            return false;
        }

        let unexplained = signal.server_failures(&self.account.window.canary) - shared;
        unexplained <= (1.0 - MOSTLY) * canary.bad && self.has_new_client(ledger)
    }

    fn has_new_client(&self, ledger: &Ledger) -> bool {
        let before = Rate { bad: requests(&self.account.baseline), total: self.account.baseline_of };
        let all = ledger.cohorts.values().map(|account| account.window.requests()).sum();
        let now = Rate { bad: self.account.window.requests(), total: all };
        before.bad < KNOWN_REQUESTS_MIN || now.fraction() > NEW_CLIENT_GROWTH * before.fraction()
    }
}

fn stands_out(own: Rate, others: Rate, signal: Signal) -> bool {
    others.total > 0.0 && own.surprise(signal.tolerated(others.smoothed())) >= STANDS_OUT
}

fn sum(cohorts: &[Cohort<'_>]) -> Comparison {
    let mut sum = Comparison::default();
    cohorts.iter().for_each(|cohort| sum.add(&cohort.rates));
    sum
}

fn is_narrow(cohorts: &[Cohort<'_>], all: &Comparison) -> bool {
    let usual = all.history().fraction();
    let excess = |rate: Rate| rate.bad - usual * rate.total;
    cohorts.iter().any(|cohort| 2.0 * excess(cohort.rates.canary) >= excess(all.canary))
}

fn compare_typical(cohorts: &[Cohort<'_>], is_diverse: bool) -> Comparison {
    let all = sum(cohorts);
    let moved = cohorts.iter().filter(|cohort| cohort.rates.canary.total > 0.0);
    let moved =
        moved.map(|cohort| cohort.rates.history()).sum::<Rate>() + all.history().scaled_to(PRIOR_REQUESTS);
    let prior = moved.scaled_to(PRIOR_REQUESTS);
    let mut matched = standardize(cohorts, |it| (it.history() + prior, it.canary.total));
    matched = matched.scaled_to(matched.total.min(moved.total));
    Comparison { matched: Some(matched), is_diverse, is_narrow: is_narrow(cohorts, &all), ..all }
}

fn compare_with_themselves(cohorts: &[Cohort<'_>]) -> Comparison {
    Comparison {
        matched: Some(standardize(cohorts, |it| (it.history(), it.canary.total))),
        is_diverse: true,
        is_narrow: true,
        stable: Rate::default(),
        latest_stable: Rate::default(),
        ..sum(cohorts)
    }
}

/// Returns the mean of one rate per cohort with these weights, as a single sample of equal precision (Kish's effective size).
fn standardize(cohorts: &[Cohort<'_>], rate_and_weight: impl Fn(&Comparison) -> (Rate, f64)) -> Rate {
    let mut mean = Rate::default();
    let mut variance = 0.0;
    for (rate, weight) in cohorts.iter().map(|cohort| rate_and_weight(&cohort.rates)) {
        mean += rate.scaled_to(weight);
        variance += weight * weight / rate.total.max(1.0);
    }
    if variance > 0.0 { mean.scaled_to(mean.total * mean.total / variance) } else { mean }
}

/// Returns whether the cohorts' rates on the stable version vary by three standard deviations more than chance explains (χ²).
fn are_diverse(cohorts: &[Cohort<'_>]) -> bool {
    let histories =
        || cohorts.iter().map(|cohort| cohort.rates.history()).filter(|history| history.total > 0.0);
    let mean = histories().sum::<Rate>().smoothed();
    let deviation = |it: Rate| (it.bad - mean * it.total).powi(2) / (it.total * mean * (1.0 - mean));

    let freedom = histories().count().saturating_sub(1).max(1) as f64;
    histories().map(deviation).sum::<f64>() > freedom + 3.0 * (2.0 * freedom).sqrt()
}
