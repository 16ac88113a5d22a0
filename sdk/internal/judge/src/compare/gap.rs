//! Finds paths on which the canary has not yet done what the stable version does. A single request can be enough to hold a
//! rollout, long before a statistical test could roll it back.

use kenger_types::Share;
use kenger_types::outcome::{Counter, Counts, Outcome};
use kenger_types::rollout_options::{AllowedChange, RolloutOptions};
use kenger_types::step_report::PageState;

use super::path;
use super::population::Populations;
use super::relevance::{EQUAL_SHARE, FORM_REDIRECTS_MIN, relevant};
use super::trend::WARM_UPS_MIN;
use super::verdict::Subject;
use crate::measure::account::{Account, Arms};
use crate::measure::calls::is_direct;
use crate::measure::cohort::INDEPENDENT;
use crate::measure::ledger::Ledger;
use crate::measure::meter::OTHER_PATHS;
use crate::measure::rate::Rate;
use crate::measure::signal::{
    OVERDUE_BOUND, OVERDUE_BOUNDS, OVERDUE_REPEATEDLY_BOUND, Outcomes, Signal, USUAL_QUANTILE, ended,
    latency_quantile, requests, settled, successes,
};
use crate::{Arm, DEAD_SECONDS, EXAMPLES_MAX};

/// A path holds the rollout if the stable version would respond like the canary with less than this chance.
const UNLIKELY: f64 = 0.15;
/// A check is repeated within seconds, so any difference is worth the wait.
const UNLIKELY_CHECK: f64 = 0.5;
/// Below this chance, the operator is told immediately, because further requests will hardly close the gap.
const CERTAIN: f64 = 1e-4;
/// A gap is no accident if it has grown in this many separate seconds.
const BAD_SECONDS_MIN: u32 = 5;
/// An outcome with this fraction is what a path always does. A redirect looks like a success until its body has ended.
const ALWAYS: f64 = 0.9;
/// Most paths always respond alike, so the prior has the weight of less than one request.
const PRIOR_REQUESTS: f64 = 0.2;
/// A path is degraded if at least this many requests of a step are bad, this fraction, and this multiple of the stable version's.
const DEGRADED_REQUESTS_MIN: f64 = 2.0;
const DEGRADED_FRACTION_MIN: f64 = 0.1;
const DEGRADED_RATIO_MIN: f64 = 3.0;
/// Standard deviations of that difference: if the stable version has no bad request on the path, and if it has.
const DEGRADED_Z: f64 = 2.5;
const DEGRADED_FLAKY_Z: f64 = 3.5;
/// Standard deviations by which the canary must fail more direct calls. The lower value applies while the last step still has a
/// reference: a hold there is the last chance, and more calls to the stable version end it if it is unfounded.
const DIRECT_Z: f64 = 3.1;
const DIRECT_LAST_CHANCE_Z: f64 = 1.0;
/// The failures of direct calls are over after a run without any, in which this many were to be expected.
const DIRECT_MISSING_FAILURES: f64 = 8.0;
/// A page with fewer redirects may redirect only some users, such as those who are not logged in.
const PAGE_REDIRECTS_MIN: f64 = 0.95;
/// The canary has lost the redirects if it has less than this fraction of them.
const REDIRECTS_KEPT_MIN: f64 = 0.25;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum GapKind {
    /// All requests have failed or are overdue.
    Failing,
    /// Many more requests than on the stable version have.
    Degraded,
    /// The path has moved, was removed, or no longer redirects.
    Changed,
}

#[derive(Debug, Clone)]
pub(crate) struct Gap {
    pub(crate) kind: GapKind,
    pub(crate) subject: Subject,
    /// What the versions differ in.
    pub(crate) signal: Signal,
    pub(crate) is_certain: bool,
    /// How long it has lasted, and in how many of these seconds it has grown.
    pub(crate) seconds: u32,
    bad_seconds: u32,
}

impl Gap {
    pub(crate) fn new(kind: GapKind, subject: Subject, signal: Signal, is_certain: bool) -> Self {
        Self { kind, subject, signal, is_certain, seconds: 0, bad_seconds: 0 }
    }

    /// Continues the same gap among those of the previous second.
    pub(crate) fn follow(&mut self, before: &[Self], ledger: &Ledger) {
        if let Some(same) = before.iter().find(|gap| gap.subject == self.subject && gap.kind == self.kind) {
            self.seconds = same.seconds + 1;
            self.bad_seconds = same.bad_seconds;
        }
        self.bad_seconds += u32::from(self.has_grown(ledger));

        // One sticky client is enough if nobody gets its status from the stable version.
        let has_new_status =
            self.subject.account(ledger).is_some_and(|it| !it.statuses[0].is_subset(&it.statuses[1]));
        self.is_certain |=
            self.kind == GapKind::Changed && has_new_status && self.bad_seconds >= BAD_SECONDS_MIN;
    }

    /// Returns whether the latest second has added to the gap.
    pub(crate) fn has_grown(&self, ledger: &Ledger) -> bool {
        self.subject.account(ledger).is_some_and(|Account { latest, .. }| {
            let [canary, stable] =
                [&latest.canary, &latest.stable].map(|it| self.signal.rate(it, Arm::Canary));
            if self.kind == GapKind::Changed {
                canary.total > 0.0
            } else {
                canary.fraction() > stable.fraction()
            }
        })
    }

    /// Returns whether the path is *dead*: it keeps failing or hanging, and has never worked on the canary. The sequential tests allow for
    /// noise and warm-up, and need dozens of requests to say so.
    pub(crate) fn is_dead(&self, ledger: &Ledger, warm_up_seconds: u32) -> bool {
        let Some(account) = self.subject.account(ledger).map(Account::with_history) else { return false };
        let Arms { canary, stable } = &account.reported;
        let responds = successes(canary) > 0.0;
        // A new read that never responds may be a long poll.
        let hangs = (account.is_write || successes(stable) > 0.0)
            && !responds
            && canary.get(Counter::SlowerThan(OVERDUE_BOUND)) >= BAD_SECONDS_MIN.into()
            && self.signal.rate(stable, Arm::Canary).bad == 0.0;

        let warm_up = if responds { warm_up_seconds.saturating_mul(WARM_UPS_MIN) } else { 0 };
        self.kind == GapKind::Failing
            && (self.is_certain || hangs)
            && self.bad_seconds >= BAD_SECONDS_MIN
            && self.seconds >= DEAD_SECONDS.max(warm_up)
            && self.has_grown(ledger)
    }
}

pub(crate) fn gaps(ledger: &Ledger, options: &RolloutOptions, is_last_step: bool) -> Vec<Gap> {
    let is_last_chance = is_last_step && ledger.share < Share::ALL;
    let direct_z = if is_last_chance { DIRECT_LAST_CHANCE_Z } else { DIRECT_Z };

    let mut gaps = Vec::new();
    let mut inspect = |name: &String, account: &Account, subject: fn(String) -> Subject, chance_max| {
        if account.hangs_on_both()
            || account.is_accepted
            || requests(&account.reported.canary) == 0.0
            || name == OTHER_PATHS
        {
            return;
        }
        let account = &*account.with_history();
        if let Some((kind, signal, chance)) = (Path { ledger, options, chance_max, account }).gap() {
            gaps.push(Gap::new(kind, subject(name.clone()), signal, chance < CERTAIN));
        } else if is_direct(name) && fails_some_calls(account, direct_z) {
            gaps.push(Gap::new(GapKind::Degraded, subject(name.clone()), Signal::SERVER_FAILURES, false));
        }
    };
    ledger.paths.iter().for_each(|(name, account)| inspect(name, account, Subject::Path, UNLIKELY));
    ledger.checks.iter().for_each(|(name, account)| inspect(name, account, Subject::Check, UNLIKELY_CHECK));

    // The operator gets the whole list, and none if the remaining pages lead to a rollback.
    let is_certain = ledger.pages_with(PageState::Pending).next().is_none();
    for name in ledger.pages_with(PageState::Rejected).chain(ledger.pages_with(PageState::Changed)) {
        let subject = Subject::Page(name.to_owned());
        gaps.push(Gap::new(GapKind::Changed, subject, Signal::Ended(Outcomes::ALL_BAD), is_certain));
    }
    gaps
}

/// Direct calls are counted only by method, so a rare path that always fails shows as a low rate. Returns whether the canary keeps
/// failing calls at a rate that the stable version's count makes unlikely.
fn fails_some_calls(account: &Account, z: f64) -> bool {
    let signal = Signal::SERVER_FAILURES;
    let canary = signal.rate(&account.reported.canary, Arm::Canary);
    let stable = signal.rate(&account.reported.stable, Arm::Stable);

    // Without the last failure, which ends the sample, the estimate is unbiased.
    let earlier = Rate { bad: canary.bad - 1.0, total: canary.total - account.clean_run };
    canary.bad >= DEGRADED_REQUESTS_MIN
        && canary.fraction() > signal.tolerated(stable.fraction())
        && canary.distance(stable) > z
        && earlier.fraction() * account.clean_run < DIRECT_MISSING_FAILURES
}

struct Path<'a> {
    ledger: &'a Ledger,
    options: &'a RolloutOptions,
    /// A gap needs a chance below this.
    chance_max: f64,
    account: &'a Account,
}

impl Path<'_> {
    /// Also returns the chance that the stable version would have responded in the same way.
    fn gap(&self) -> Option<(GapKind, Signal, f64)> {
        if let Some((signal, chance)) = self.failing().or_else(|| self.overdue()) {
            return Some((GapKind::Failing, signal, chance));
        }
        if let Some(signal) = self.often_failing().or_else(|| self.often_overdue()) {
            return Some((GapKind::Degraded, signal, self.chance_max));
        }

        let (signal, chance) = self.rejecting().or_else(|| self.lost_redirects())?;
        (chance < self.chance_max).then_some((GapKind::Changed, signal, chance))
    }

    fn failing(&self) -> Option<(Signal, f64)> {
        let Arms { canary, stable } = &self.account.reported;
        let signal = Signal::SERVER_FAILURES;
        let own_failures = signal.server_failures(canary) - canary.get(Counter::FailedOnBoth) as f64;
        // A single request for a path that the stable version has not served may be a probe that no version can handle.
        let needed = if successes(stable) > 0.0 { 1.0 } else { 2.0 };
        if has_succeeded(canary) || own_failures < needed {
            return None;
        }

        let usual = Signal::Ended(Outcomes::FAILED).rate(stable, Arm::Stable);
        // Where the stable version only rejects requests, the canary need not do better.
        let rejects_too = successes(stable) == 0.0 && canary.get(Counter::Ended(Outcome::ClientError)) > 0;
        let chance = chance_of_run(usual, self.independent_requests(Outcomes::SERVER_FAILURES));
        (!rejects_too && (usual.bad == 0.0 || chance < self.chance_max)).then_some((signal, chance))
    }

    fn overdue(&self) -> Option<(Signal, f64)> {
        let Arms { canary, stable } = &self.account.reported;
        let signal = self.overdue_signal(OVERDUE_BOUND)?;
        let slow = signal.rate(canary, Arm::Canary);
        if slow.bad == 0.0 {
            return None;
        }

        // A request that is still in flight is no timely one yet.
        let is_overdue =
            successes(canary) == 0.0 || (self.must_be_fast(signal) && slow.bad >= successes(canary));
        is_overdue.then(|| (signal, chance_of_run(signal.rate(stable, Arm::Canary), slow.bad)))
    }

    fn overdue_signal(&self, bound_min: u8) -> Option<Signal> {
        let usual = latency_quantile(&self.account.reported.stable, USUAL_QUANTILE);
        Signal::slower_than((usual + OVERDUE_BOUNDS).max(bound_min))
    }

    fn must_be_fast(&self, signal: Signal) -> bool {
        !self.options.allow.contains(&AllowedChange::Latency)
            && relevant(self.ledger, self.account, signal).is_some()
    }

    fn often_failing(&self) -> Option<Signal> {
        let Account { window, reported, .. } = self.account;
        let signal = relevant(self.ledger, self.account, Signal::Ended(Outcomes::UNINTENDED))?;
        let mut canary = signal.rate(&window.canary, Arm::Canary);
        canary.bad -= signal.retried(&window.canary, Counter::FailedOnBoth);
        if canary.fraction() < DEGRADED_FRACTION_MIN
            || self.independent_requests(Outcomes::UNINTENDED) < DEGRADED_REQUESTS_MIN
            || self.is_old_dead_reference()
        {
            return None;
        }

        let mut stable = signal.rate(&reported.stable, Arm::Stable);
        if stable.bad == 0.0 {
            stable += path::borrowed(&Populations::new(self.ledger, signal));
        }
        self.is_degraded(signal, canary, stable).then_some(signal)
    }

    /// A gateway counts a dead reference as a failure until a page of the stable version shows it too, and as 4xx from then on.
    fn is_old_dead_reference(&self) -> bool {
        let Account { reported, details, is_write, .. } = self.account;
        let only_rejects =
            |counts| successes(counts) == 0.0 && counts.get(Counter::Ended(Outcome::ClientError)) > 0;
        let mut failures = details.iter().filter(|detail| Outcomes::SERVER_FAILURES.contains(detail.outcome));
        !is_write
            && only_rejects(&reported.canary)
            && only_rejects(&reported.stable)
            && failures.all(|detail| detail.fault.is_some())
    }

    /// Caches and compilers get their share of requests first.
    fn often_overdue(&self) -> Option<Signal> {
        let signal =
            self.overdue_signal(OVERDUE_REPEATEDLY_BOUND).filter(|_| self.ledger.share > EQUAL_SHARE)?;
        let canary = signal.rate(&self.account.window.canary, Arm::Canary);
        let stable = signal.rate(&self.account.reported.stable, Arm::Stable);
        (self.is_degraded(signal, canary, stable) && self.must_be_fast(signal)).then_some(signal)
    }

    fn is_degraded(&self, signal: Signal, canary: Rate, stable: Rate) -> bool {
        let is_flaky = signal.rate(&self.account.reported.stable, Arm::Stable).bad > 0.0;
        let concurrent = signal.rate(&self.account.window.stable, Arm::Stable);
        let usual = stable.fraction().max(concurrent.fraction());
        canary.bad >= DEGRADED_REQUESTS_MIN
            && canary.fraction() >= DEGRADED_FRACTION_MIN.max(DEGRADED_RATIO_MIN * usual)
            && canary.distance(stable) > if is_flaky { DEGRADED_FLAKY_Z } else { DEGRADED_Z }
    }

    /// Finds a path that has only 4xx responses, or only those and redirects.
    fn rejecting(&self) -> Option<(Signal, f64)> {
        let Arms { canary, stable } = &self.account.reported;
        let redirects = canary.get(Counter::Ended(Outcome::Redirect)) as f64;
        if successes(canary) > redirects {
            return None;
        }

        let outcome = if redirects > 0.0 { Outcome::Redirect } else { Outcome::ClientError };
        let outcomes = Outcomes::of(&[outcome]).except_allowed(self.options);
        let signal = relevant(self.ledger, self.account, Signal::Ended(outcomes))?;
        let usual = if redirects > 0.0 { Outcomes::ALL_BAD } else { Outcomes::ERRORS };
        let usual = Signal::Ended(usual).rate(stable, Arm::Stable);
        (usual.fraction() < ALWAYS)
            .then(|| (signal, chance_of_run(usual, self.independent_requests(outcomes))))
    }

    /// Finds, for example, a login that returns its form again, or redirects to it.
    fn lost_redirects(&self) -> Option<(Signal, f64)> {
        let all = |counts: &Counts| counts.get(Counter::Ended(Outcome::Redirect));
        let onward = |counts: &Counts| all(counts).saturating_sub(counts.get(Counter::SentBack));
        self.lost(all).or_else(|| self.lost(onward))
    }

    fn lost(&self, redirects: impl Fn(&Counts) -> u64) -> Option<(Signal, f64)> {
        let redirects = |counts: &Counts| Rate { bad: redirects(counts) as f64, total: successes(counts) };
        let canary = redirects(&self.account.reported.canary);
        let stable = redirects(&self.account.reported.stable);
        let needed = if self.account.is_write { FORM_REDIRECTS_MIN } else { PAGE_REDIRECTS_MIN };
        if self.options.allow.contains(&AllowedChange::Redirects)
            || stable.fraction() < needed
            || canary.fraction() >= REDIRECTS_KEPT_MIN * stable.fraction()
            || (canary.bad > 0.0 && !canary.differs_from(stable))
        {
            return None;
        }

        // Bots that guess passwords lower the fraction too, but leave the number of redirects as it is.
        let traffic = |of: fn(&Arms) -> &Counts| -> f64 {
            self.ledger.paths.values().map(|path| requests(of(&path.reported))).sum()
        };
        let expected = match self.account.is_write {
            true => stable.bad * traffic(|it| &it.canary) / traffic(|it| &it.stable),
            false => canary.total,
        };
        if canary.bad >= REDIRECTS_KEPT_MIN * expected {
            return None;
        }

        let direct = Rate { bad: stable.total - stable.bad, ..stable };
        Some((
            Signal::of(Outcome::Redirect),
            chance_of_run(direct, (canary.total - canary.bad).min(expected + 1.0)),
        ))
    }

    /// Counts the canary's requests with these outcomes: those of a sticky client once.
    fn independent_requests(&self, outcomes: Outcomes) -> f64 {
        let cohorts = path::cohorts(self.account, outcomes);
        let count = outcomes.count(&self.account.reported.canary);
        if cohorts.contains(&INDEPENDENT) {
            return count;
        }
        if cohorts.len() >= EXAMPLES_MAX {
            let clients = self.ledger.cohorts.values().filter(|account| !account.reported.canary.is_zero());
            return count.min(clients.count().max(EXAMPLES_MAX) as f64);
        }

        cohorts.len() as f64
    }
}

/// An open response may be a healthy stream, or a body that has yet to fail. Such responses count if they outnumber the bodies
/// that did fail.
fn has_succeeded(counts: &Counts) -> bool {
    let open = (settled(counts) - ended(counts)).max(0.0);
    successes(counts) > open.min(counts.get(Counter::Ended(Outcome::BrokenBody)) as f64)
}

/// Approximates the chance that this many further requests are all bad (beta-binomial).
fn chance_of_run(usual: Rate, length: f64) -> f64 {
    let earlier = (length - 1.0).max(0.0) / 2.0;
    ((usual.bad + PRIOR_REQUESTS + earlier) / (usual.total + 2.0 * PRIOR_REQUESTS + earlier)).powf(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the counts of responses with status 200.
    fn responses(complete: u64, broken: u64, open: u64) -> Counts {
        let mut counts = Counts::ZERO;
        counts.increase(Counter::Requests, complete + broken + open);
        counts.increase(Counter::Accepted, complete + broken + open);
        counts.increase(Counter::Ended(Outcome::Success), complete);
        counts.increase(Counter::Ended(Outcome::BrokenBody), broken);
        counts
    }

    fn gap_of(canary: Counts) -> Option<GapKind> {
        let mut ledger = Ledger::default();
        let account = ledger.checks.entry("/".to_owned()).or_default();
        account.reported = Arms { canary, stable: responses(5, 0, 0) };
        gaps(&ledger, &RolloutOptions::default(), false).first().map(|gap| gap.kind)
    }

    #[test]
    fn an_open_response_does_not_excuse_failed_bodies() {
        for (broken, open) in [(1, 0), (1, 1), (3, 2)] {
            assert_eq!(gap_of(responses(0, broken, open)), Some(GapKind::Failing), "{broken}, {open}");
        }
    }

    #[test]
    fn open_streams_and_complete_responses_are_successes() {
        for (complete, broken, open) in [(0, 0, 1), (0, 1, 20), (1, 1, 1)] {
            assert_eq!(gap_of(responses(complete, broken, open)), None, "{complete}, {broken}, {open}");
        }
    }
}
