//! The ways in which a canary can be worse. Each is a rate of bad requests, so that the same tests apply to all.

use kenger_types::outcome::Outcome::{
    Abandoned, BrokenBody, ClientError, Interrupted, NoResponse, Redirect, ServerError, StalledBody, Success,
};
use kenger_types::outcome::{Counter, Counts, LATENCY_BOUNDS, Outcome};
use kenger_types::rollout_options::{AllowedChange, RolloutOptions};

use super::rate::Rate;
use crate::Arm;

/// This fraction of requests may be bad in any version.
pub(crate) const FLOOR: f64 = 0.0005;
/// This fraction may be slow, such as the last misses of a cache that started cold.
const SLOW_FLOOR: f64 = 0.01;
/// A canary may be bad this many times as often as the stable version.
pub(crate) const TOLERATED_RATIO: f64 = 2.0;
/// But not for more than this additional fraction of its requests, except in latency.
pub(crate) const TOLERATED_DIFFERENCE: f64 = 0.04;
/// A request hangs if it exceeds the stable version's latency by this many bounds, a factor of 512.
const HANG_BOUNDS: u8 = 18;
/// A request is much slower if it does so by this many, a factor of 2.8, and exceeds the bound of 256 ms.
const MUCH_SLOWER_BOUNDS: u8 = 3;
const MUCH_SLOWER_BOUND_MIN: u8 = 10;
/// A request is *overdue* if it exceeds this quantile of the stable version by these bounds (a factor of 8), and the bound of 2 s.
/// If several requests do, the bound of 512 ms is enough.
pub(crate) const USUAL_QUANTILE: f64 = 0.98;
pub(crate) const OVERDUE_BOUNDS: u8 = 6;
pub(crate) const OVERDUE_BOUND: u8 = 16;
pub(crate) const OVERDUE_REPEATEDLY_BOUND: u8 = 12;
/// A longer warm-up turns latency off.
pub(crate) const WARM_UP_MAX_SECONDS: u32 = 600;

const BAD_OUTCOMES: [Outcome; 8] =
    [ServerError, NoResponse, BrokenBody, ClientError, Redirect, Abandoned, StalledBody, Interrupted];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Outcomes(u16);

impl Outcomes {
    /// Failures for which a node is responsible.
    pub(crate) const SERVER_FAILURES: Self = Self::of(&[ServerError, NoResponse, BrokenBody]);
    /// What the JSON field `failed` counts.
    pub(crate) const FAILED: Self = Self::of(&[ServerError, NoResponse, BrokenBody, Abandoned, StalledBody]);
    /// Outcomes that are never the purpose of a request, unlike a redirect or the end of a stream.
    pub(crate) const ERRORS: Self = Self::of(&[ServerError, NoResponse, BrokenBody, Abandoned, ClientError]);
    /// The errors that no release intends.
    pub(crate) const UNINTENDED: Self = Self::of(&[ServerError, NoResponse, BrokenBody, Abandoned]);
    pub(crate) const ALL_BAD: Self = Self::of(&BAD_OUTCOMES);
    /// Outcomes that come after a wait, and so become more frequent as the requests of a step age.
    const DELAYED: Self = Self::of(&[Abandoned, StalledBody, Interrupted]);

    pub(crate) const fn of(outcomes: &[Outcome]) -> Self {
        match outcomes {
            [] => Self(0),
            [first, rest @ ..] => Self(1 << *first as u16 | Self::of(rest).0),
        }
    }

    pub(crate) fn contains(self, outcome: Outcome) -> bool {
        self.0 & 1 << outcome as u16 != 0
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) fn filter(self, keeps: impl Fn(Outcome) -> bool) -> Self {
        Self(self.iter().filter(|outcome| keeps(*outcome)).map(|outcome| 1 << outcome as u16).sum())
    }

    pub(crate) fn is_within(self, other: Self) -> bool {
        self.0 & !other.0 == 0
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = Outcome> {
        BAD_OUTCOMES.into_iter().filter(move |outcome| self.contains(*outcome))
    }

    pub(crate) fn count(self, counts: &Counts) -> f64 {
        self.iter().map(|outcome| counts.get(Counter::Ended(outcome)) as f64).sum()
    }

    pub(crate) fn except_allowed(self, options: &RolloutOptions) -> Self {
        let allowed =
            |change, outcome| if options.allow.contains(&change) { Self::of(&[outcome]).0 } else { 0 };
        Self(
            self.0
                & !allowed(AllowedChange::Redirects, Redirect)
                & !allowed(AllowedChange::ClientErrors, ClientError),
        )
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Signal {
    /// Requests with one of these outcomes.
    Ended(Outcomes),
    /// The stable version's requests that exceed this latency bound, against the canary's that exceed the next one. One signal
    /// for each bound compares the whole distributions, and tolerates a canary that is √2 times as slow.
    Slow(u8),
    /// Like `Slow`, by a factor that the habits of sticky clients on one path rarely explain.
    MuchSlower(u8),
    /// Like `Slow`, by a factor that no warm-up explains.
    Hanging(u8),
}

impl Signal {
    pub(crate) const SERVER_FAILURES: Self = Self::Ended(Outcomes::SERVER_FAILURES);

    pub(crate) const fn of(outcome: Outcome) -> Self {
        Self::Ended(Outcomes::of(&[outcome]))
    }

    /// Returns the signal for the canary's requests that exceed this latency bound, if there is such a bound.
    pub(crate) fn slower_than(bound: u8) -> Option<Self> {
        (1..LATENCY_BOUNDS).contains(&bound).then(|| Self::Slow(bound - 1))
    }

    /// Returns the signals that can roll a canary back.
    pub(crate) fn all(options: &RolloutOptions) -> Vec<Self> {
        let classes =
            BAD_OUTCOMES.into_iter().map(|outcome| Outcomes::of(&[outcome])).chain([Outcomes::UNINTENDED]);
        let classes = classes.map(|outcomes| outcomes.except_allowed(options));

        let mut signals: Vec<_> = classes.filter(|outcomes| !outcomes.is_empty()).map(Self::Ended).collect();
        if !options.allow.contains(&AllowedChange::Latency) {
            signals.extend((0..LATENCY_BOUNDS - 1).map(Self::Slow));
            let bounds = MUCH_SLOWER_BOUND_MIN..LATENCY_BOUNDS;
            signals.extend(bounds.map(|bound| Self::MuchSlower(bound - MUCH_SLOWER_BOUNDS)));
            signals.extend((0..LATENCY_BOUNDS - HANG_BOUNDS).map(Self::Hanging));
        }
        signals
    }

    pub(crate) fn rate(self, counts: &Counts, arm: Arm) -> Rate {
        match self {
            Self::Ended(outcomes) => {
                let total = if self.is_delayed() { requests(counts) } else { settled(counts) };
                Rate { bad: outcomes.count(counts), total }
            }
            Self::Slow(bound) | Self::MuchSlower(bound) | Self::Hanging(bound) => {
                let bound = self.latency_bound().filter(|_| arm == Arm::Canary).unwrap_or(bound);
                Rate { bad: counts.get(Counter::SlowerThan(bound)) as f64, total: timed(counts) }
            }
        }
    }

    /// Returns whether a warm-up can explain the signal.
    pub(crate) fn is_slowness(self) -> bool {
        matches!(self, Self::Slow(_) | Self::MuchSlower(_))
    }

    /// Returns the canary's latency bound, if the signal has one.
    pub(crate) fn latency_bound(self) -> Option<u8> {
        match self {
            Self::Ended(_) => None,
            Self::Slow(bound) => Some(bound + 1),
            Self::MuchSlower(bound) => Some(bound + MUCH_SLOWER_BOUNDS),
            Self::Hanging(bound) => Some(bound + HANG_BOUNDS),
        }
    }

    /// Returns the highest acceptable fraction of bad requests in the canary, given that of the stable version.
    pub(crate) fn tolerated(self, stable: f64) -> f64 {
        let by_ratio = TOLERATED_RATIO * (stable + FLOOR);
        match self {
            Self::Ended(_) => by_ratio.min(stable + TOLERATED_DIFFERENCE),
            Self::Slow(_) | Self::MuchSlower(_) => by_ratio.max(SLOW_FLOOR),
            Self::Hanging(_) => by_ratio,
        }
    }

    /// Returns whether a request counts in the total when it begins, and as bad only later.
    pub(crate) fn is_delayed(self) -> bool {
        match self {
            Self::Ended(outcomes) => outcomes.is_within(Outcomes::DELAYED),
            Self::Slow(_) | Self::MuchSlower(_) | Self::Hanging(_) => true,
        }
    }

    /// Returns whether the signal counts only failures for which a node is responsible.
    pub(crate) fn is_server_failure(self) -> bool {
        matches!(self, Self::Ended(outcomes) if outcomes.is_within(Outcomes::SERVER_FAILURES))
    }

    /// Returns how many of the bad requests are such failures.
    pub(crate) fn server_failures(self, counts: &Counts) -> f64 {
        match self {
            Self::Ended(outcomes) => Outcomes(outcomes.0 & Outcomes::SERVER_FAILURES.0).count(counts),
            Self::Slow(_) | Self::MuchSlower(_) | Self::Hanging(_) => 0.0,
        }
    }

    /// Returns how many of the bad requests were retried on the stable version with this result.
    pub(crate) fn retried(self, counts: &Counts, result: Counter) -> f64 {
        self.server_failures(counts).min(counts.get(result) as f64)
    }
}

/// Returns the number of requests that have an outcome, or may still get one.
pub(crate) fn requests(counts: &Counts) -> f64 {
    counts.get(Counter::Requests).saturating_sub(counts.get(Counter::Dismissed)) as f64
}

/// Returns the number of requests whose latency counts: all but those with an error status.
pub(crate) fn timed(counts: &Counts) -> f64 {
    let errors =
        counts.get(Counter::Ended(ClientError)) as f64 + counts.get(Counter::Ended(ServerError)) as f64;
    (requests(counts) - errors).max(0.0)
}

/// Returns the first latency bound within which this fraction of the requests stays, or else [`LATENCY_BOUNDS`].
pub(crate) fn latency_quantile(counts: &Counts, fraction: f64) -> u8 {
    let slower_max = (1.0 - fraction) * timed(counts);
    let is_enough = |bound: &u8| counts.get(Counter::SlowerThan(*bound)) as f64 <= slower_max;
    (0..LATENCY_BOUNDS).find(is_enough).unwrap_or(LATENCY_BOUNDS)
}

/// Returns the number of requests that no longer wait for a response head.
pub(crate) fn settled(counts: &Counts) -> f64 {
    const REJECTED: Outcomes = Outcomes::of(&[ClientError, ServerError, NoResponse, Abandoned]);
    counts.get(Counter::Accepted) as f64 + REJECTED.count(counts)
}

/// Returns the number of requests with an outcome.
pub(crate) fn ended(counts: &Counts) -> f64 {
    counts.get(Counter::Ended(Success)) as f64 + Outcomes::ALL_BAD.count(counts)
}

/// Returns the number of [`successes`] that a status confirms. Only those show that a version works.
pub(crate) fn confirmed_successes(counts: &Counts) -> f64 {
    (successes(counts) - counts.get(Counter::Unconfirmed) as f64).max(0.0)
}

/// Returns the number of successful responses. A stream counts from its head on, because it may never end.
pub(crate) fn successes(counts: &Counts) -> f64 {
    counts.get(Counter::Accepted).saturating_sub(counts.get(Counter::Ended(BrokenBody))) as f64
}
