//! Compares the responses of both versions to the same URL. If they agree, one request is enough. A difference counts once it
//! has recurred a few times, with pauses that double.

use std::time::Duration;

use kenger_types::outcome::{Outcome, latency_bound_us};
use kenger_types::reason::{self, Reason};
use kenger_types::rollout::Rollout;
use kenger_types::rollout_options::{AllowedChange, RolloutOptions};
use kenger_types::step_report::{PageReport, PageState};

use super::verdict;
use crate::measure::signal::{
    OVERDUE_BOUNDS, OVERDUE_REPEATEDLY_BOUND, Outcomes, Signal, WARM_UP_MAX_SECONDS,
};

/// A difference is confirmed by this many consecutive rounds, over at least this time.
const ROUNDS_MIN: u32 = 5;
const DURATION_MIN: Duration = Duration::from_secs(15);

/// What one version has responded.
#[derive(Debug, Clone)]
pub struct PageResponse {
    pub outcome: Outcome,
    pub status: Option<u16>,
    pub duration: Duration,
    /// A failure that the status hides.
    pub fault: Option<Reason>,
    /// Why the content seems to be another page than the other version's.
    pub change: Option<Reason>,
}

impl PageResponse {
    pub const NONE: Self = Self {
        outcome: Outcome::NoResponse,
        status: None,
        duration: Duration::ZERO,
        fault: None,
        change: None,
    };

    /// Django responds with 400 to a host outside of `ALLOWED_HOSTS`, and others with 421 (RFC 9110, section 15.5.20).
    pub fn rejects_host(&self) -> bool {
        matches!(self.status, Some(400 | 421))
    }

    /// RFC 9110, sections 15.5.2, 15.5.4 and 15.5.8.
    fn denies_access(&self) -> bool {
        matches!(self.status, Some(401 | 403 | 407))
    }

    fn describe(&self) -> Reason {
        self.fault.clone().unwrap_or_else(|| verdict::outcome(self.outcome, self.status.as_slice()))
    }
}

/// The comparison on one URL. Times count from any fixed moment.
#[derive(Debug, Default)]
pub struct PageTest {
    report: PageReport,
    /// The consecutive rounds without agreement, and the time of the first.
    rounds: u32,
    since: Duration,
    due_at: Duration,
    has_agreed: bool,
}

impl PageTest {
    pub fn new(name: String) -> Self {
        let mut test = Self::default();
        test.report.pattern = name;
        test
    }

    pub fn name(&self) -> &str {
        &self.report.pattern
    }

    pub fn rename(&mut self, name: String) {
        self.report.pattern = name;
    }

    pub fn is_due(&self, now: Duration) -> bool {
        !self.is_settled() && now >= self.due_at
    }

    pub fn is_settled(&self) -> bool {
        self.report.state < PageState::Pending
    }

    /// Returns whether the versions had agreed until the latest round.
    pub fn has_just_begun_to_differ(&self) -> bool {
        self.has_agreed && self.rounds == 1
    }

    /// Returns whether a difference in a round that ends at this time would be confirmed.
    pub fn may_confirm(&self, now: Duration) -> bool {
        self.report.state == PageState::Pending
            && self.rounds + 1 >= ROUNDS_MIN
            && now >= self.since + DURATION_MIN
    }

    /// Ends the test without a result.
    pub fn skip(&mut self) {
        self.report.state = PageState::Untested;
    }

    /// Adds the responses of the canary and the stable version.
    pub fn record(
        &mut self,
        responses: &[PageResponse; 2],
        rollout: &Rollout,
        options: &RolloutOptions,
        now: Duration,
    ) {
        let [canary, stable] = responses;
        let change = stable.denies_access().then(reason::no_login_needed);
        let change =
            change.or_else(|| canary.change.clone()).or_else(|| slowness(responses, rollout, options));
        let state = compare(responses, change.is_some(), options);
        // A worse difference needs its own confirmation.
        if self.report.state > PageState::Pending && state > self.report.state {
            self.rounds = 0;
        }
        self.has_agreed |= state < PageState::Pending;
        if self.rounds == 0 {
            self.since = now;
        }
        self.due_at = now + Duration::from_secs(2_u32.saturating_pow(self.rounds).into());
        self.rounds = if state < PageState::Pending { 0 } else { self.rounds + 1 };

        let is_confirmed = self.rounds >= ROUNDS_MIN && now >= self.since + DURATION_MIN;
        self.report.state = match state {
            PageState::Pending if is_confirmed => PageState::Untested,
            _ if is_confirmed => state,
            _ => state.min(PageState::Pending),
        };
        self.report.difference = (self.report.state > PageState::Pending).then(|| {
            let is_content = state == PageState::Changed && canary.outcome == Outcome::Success;
            let own = change.filter(|_| is_content).unwrap_or_else(|| canary.describe());
            reason::checks_differ(self.name(), own, rollout.from.label(), stable.describe())
        });
    }

    pub fn report(&self, options: &RolloutOptions) -> PageReport {
        let mut report = self.report.clone();
        if options.accepted.contains(self.name())
            && matches!(report.state, PageState::Changed | PageState::Rejected)
        {
            report.state = PageState::Untested;
        }
        report
    }
}

fn compare([canary, stable]: &[PageResponse; 2], has_changed: bool, options: &RolloutOptions) -> PageState {
    use Outcome::{ClientError, Redirect, Success};

    match (canary.outcome, stable.outcome) {
        (Success, Success) if canary.fault.is_none() && has_changed => PageState::Changed,
        (Success, _) if canary.fault.is_none() && stable.denies_access() => PageState::Changed,
        (Success, Redirect)
            if canary.fault.is_none()
                && (canary.change.is_some() || !options.allow.contains(&AllowedChange::Redirects)) =>
        {
            PageState::Changed
        }
        (Success, _) if canary.fault.is_none() => PageState::Served,
        // The service is busy.
        _ if matches!(stable.status, Some(429 | 503)) => PageState::Pending,
        (_, other) if Outcomes::FAILED.contains(other) => PageState::Untested,
        (own, _) if Outcomes::FAILED.contains(own) => PageState::Failed,
        _ if canary.fault.is_some() && stable.fault.is_none() => PageState::Failed,
        (own, _) if Outcomes::of(&[own]).except_allowed(options).is_empty() => PageState::Untested,
        (ClientError, Success | Redirect) => PageState::Rejected,
        (ClientError, _) if canary.rejects_host() && !stable.rejects_host() => PageState::Rejected,
        (Redirect, Success) => PageState::Changed,
        _ => PageState::Untested,
    }
}

fn slowness(
    [canary, stable]: &[PageResponse; 2],
    rollout: &Rollout,
    options: &RolloutOptions,
) -> Option<Reason> {
    let floor = Duration::from_micros(latency_bound_us(OVERDUE_REPEATEDLY_BOUND));
    let is_overdue = canary.duration > floor.max(stable.duration * (1 << (OVERDUE_BOUNDS / 2)));
    let is_allowed = options.allow.contains(&AllowedChange::Latency)
        || rollout.settings.warm_up_seconds > WARM_UP_MAX_SECONDS;
    Signal::slower_than(OVERDUE_REPEATEDLY_BOUND)
        .filter(|_| is_overdue && !is_allowed)
        .map(|slow| verdict::predicate(slow, &[]))
}
