//! A number of bad requests among some requests, with its statistics.

use std::iter::Sum;
use std::ops::{Add, AddAssign, Sub};

/// Standard deviations of a difference that chance does not explain.
pub(crate) const CLEAR_Z: f64 = 3.0;

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Rate {
    pub(crate) bad: f64,
    pub(crate) total: f64,
}

impl Rate {
    /// Returns the fraction of bad requests; 0 without requests.
    pub(crate) fn fraction(self) -> f64 {
        if self.bad > 0.0 { self.bad / self.total.max(self.bad) } else { 0.0 }
    }

    /// Returns an estimate of the fraction that is never 0 or 1.
    pub(crate) fn smoothed(self) -> f64 {
        (self.bad + 0.5) / (self.total.max(self.bad) + 1.0)
    }

    /// Returns the upper end of the Wilson score interval of `z` standard deviations.
    pub(crate) fn upper(self, z: f64) -> f64 {
        let fraction = self.fraction();
        let spread = z * (self.total * fraction * (1.0 - fraction) + z * z / 4.0).sqrt();
        (fraction * self.total + z * z / 2.0 + spread) / (self.total + z * z)
    }

    /// Returns the lower end of that interval.
    pub(crate) fn lower(self, z: f64) -> f64 {
        self.upper(-z)
    }

    /// Returns the log-likelihood of these requests if each is bad with this probability.
    pub(crate) fn likelihood(self, probability: f64) -> f64 {
        let term = |count: f64, probability: f64| if count > 0.0 { count * probability.ln() } else { 0.0 };
        term(self.bad, probability) + term(self.total - self.bad, 1.0 - probability)
    }

    /// Returns `s` such that this many bad requests or more have a chance of at most e^-s (the Chernoff bound).
    pub(crate) fn surprise(self, probability: f64) -> f64 {
        let fraction = self.fraction();
        if fraction > probability { self.likelihood(fraction) - self.likelihood(probability) } else { 0.0 }
    }

    pub(crate) fn differs_from(self, other: Self) -> bool {
        self.distance(other) > CLEAR_Z
    }

    /// Returns by how many standard deviations two samples differ (a G-test).
    pub(crate) fn distance(self, other: Self) -> f64 {
        let fit = |rate: Self| rate.likelihood(rate.fraction());
        (2.0 * (fit(self) + fit(other) - fit(self + other))).max(0.0).sqrt()
    }

    /// Returns the same fraction of this many requests.
    pub(crate) fn scaled_to(self, total: f64) -> Self {
        Self { bad: self.fraction() * total, total }
    }
}

impl Add for Rate {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { bad: self.bad + other.bad, total: self.total + other.total }
    }
}

impl AddAssign for Rate {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl Sub for Rate {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self { bad: (self.bad - other.bad).max(0.0), total: (self.total - other.total).max(0.0) }
    }
}

impl Sum for Rate {
    fn sum<I: Iterator<Item = Self>>(rates: I) -> Self {
        rates.fold(Self::default(), Add::add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals_are_wilson_score_intervals() {
        for (bad, total, lower, upper) in
            [(81.0, 263.0, 0.2553, 0.3662), (0.0, 20.0, 0.0, 0.1611), (0.0, 0.0, 0.0, 1.0)]
        {
            let rate = Rate { bad, total };
            assert!((rate.lower(1.96) - lower).abs() < 1e-4, "{rate:?}");
            assert!((rate.upper(1.96) - upper).abs() < 1e-4, "{rate:?}");
        }
    }
}
