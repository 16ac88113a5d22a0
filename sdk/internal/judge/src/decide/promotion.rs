//! The test that lets a canary advance: enough successful responses, and a confidence bound that it is not worse.

use kenger_mutant::{self as mutant, Mutant};
use kenger_types::Share;
use kenger_types::outcome::{Counter, Counts, LATENCY_BOUNDS, Outcome, latency_bound_us};
use kenger_types::rollout::ANSWERS_MIN;
use kenger_types::rollout_options::{AllowedChange, RolloutOptions};
use kenger_types::rollout_plan::{AUTO_CHECKS_MIN, STEP_SUCCESSES_MIN};

use crate::Arm;
use crate::compare::comparison::Comparison;
use crate::compare::population::Populations;
use crate::compare::relevance::{Relevance, relevant};
use crate::measure::account::{Account, Arms};
use crate::measure::cohort::INDEPENDENT;
use crate::measure::ledger::Ledger;
use crate::measure::observation::Observation;
use crate::measure::rate::Rate;
use crate::measure::signal::{
    Outcomes, Signal, USUAL_QUANTILE, ended, latency_quantile, requests, settled, successes,
};

/// What a step must show.
#[derive(Debug, Clone, Copy)]
struct Standard {
    successes: u64,
    /// The canary's fraction of bad requests exceeds the stable version's by less than this.
    margin: f64,
    /// Standard deviations of that bound.
    z: f64,
}

/// The checks before the first step only have to show that the canary works at all.
const BEFORE_STEPS: Standard = Standard { successes: 8, margin: 0.5, z: 2.0 };
const STEP: Standard = Standard { successes: STEP_SUCCESSES_MIN, margin: 0.25, z: 2.0 };
/// Only completion is final. The margin is below the promised 10 percentage points, which pays for looking every second.
const LAST_STEP: Standard = Standard { successes: ANSWERS_MIN, margin: 0.08, z: 3.5 };
/// With automatic rollouts, checks must finish within a minute even if each takes a third of a second.
const AUTOMATIC_LAST_STEP: Standard = Standard { successes: AUTO_CHECKS_MIN, z: 2.0, ..LAST_STEP };

/// If more requests than this fail or still wait, the rest says too little about the canary.
const FAILING_MAX: f64 = 2.0 / 3.0;
const WAITING_MAX: f64 = 1.0 / 3.0;
/// The same if whole paths fail, as when a database is down but static files are served.
const PARTLY_FAILING_MAX: f64 = 0.2;
/// Reads that always fail are an old defect, and no outage, beside this many times as many working paths that are not files.
const WORKING_PER_FAILING_PATH: usize = 3;
/// Standard deviations by which thin traffic may look worse when checks or `--quiet-ok` stand in for it.
const THIN_Z: f64 = 1.0;
/// With fewer sticky cohorts on the stable version, the next step may leave it none.
const FEW_COHORTS: usize = 20;
/// A step lacks clients if, after this many sticky requests, the canary has less than this fraction of its share.
const STICKY_REQUESTS_MIN: f64 = 20.0;
const SHARE_USED_MIN: f64 = 1.0 / 3.0;

/// The evidence that a step lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Lack {
    /// Too few successful responses.
    Successes { counted: u64, needed: u64 },
    /// Requests keep coming, but from sticky clients of the stable version.
    Clients,
    /// Only checks are seen, although direct callers use the service.
    Outcomes,
    /// Most direct calls have no status.
    Statuses,
    /// The confidence bound is still too high.
    Confidence,
    /// Too many requests are in flight.
    Responses,
    /// Too many requests fail, perhaps on both versions.
    Service,
    /// This check fails or was not sent.
    Check(String),
    /// The checks have yet to load this many pages.
    Pages(u32),
}

impl Standard {
    /// Bounds the difference of the rates, weighted by the canary's requests in each stratum. The variances come from Wilson
    /// intervals (Newcombe's method), which stay valid without any bad request.
    fn lack(self, strata: &[Comparison]) -> Option<Lack> {
        let Standard { successes: needed, margin, z } = self;
        let counted = strata.iter().map(|stratum| stratum.successes).sum::<f64>() as u64;
        if counted < needed {
            return Some(Lack::Successes { counted, needed });
        }

        let total: f64 = strata.iter().map(|stratum| stratum.canary.total).sum();
        let mut difference = 0.0;
        let mut variance = 0.0;
        for stratum in strata {
            let canary = stratum.canary;
            let stable = stratum.reference();
            let weight = canary.total / total;
            difference += weight * (canary.fraction() - stable.fraction());
            variance += (weight * (canary.upper(z) - canary.fraction())).powi(2);
            variance += (weight * (stable.fraction() - stable.lower(z))).powi(2);
        }
        (difference + variance.sqrt() >= margin).then_some(Lack::Confidence)
    }
}

/// Returns what is missing for the next step, apart from time.
pub(crate) fn lack(ledger: &Ledger, seen: &Observation<'_>) -> Option<Lack> {
    let Observation { rollout, options, is_auto, .. } = *seen;
    let standard = match rollout.step {
        // A check would reach the stable versions of the other services, so gateways send none yet.
        0 if !rollout.with.is_empty() => return None,
        0 => BEFORE_STEPS,
        _ if mutant::is(Mutant::AdvanceUnseen) => return None,
        _ if rollout.is_last_step() && is_auto => AUTOMATIC_LAST_STEP,
        _ if rollout.is_last_step() => LAST_STEP,
        _ => STEP,
    };
    let test = Test { ledger, options, standard, is_auto };
    let has_checks = test.usable_checks().next().is_some();
    if let Some(check) = test.failing_check() {
        return Some(Lack::Check(check));
    }
    if ledger.unvisited > 0 {
        return Some(Lack::Pages(ledger.unvisited));
    }
    if rollout.step == 0 {
        return test.checks().filter(|_| has_checks);
    }

    // It relies on health checks, which only gateways make.
    let quiet_ok = rollout.settings.quiet_ok && ledger.has_gateways();
    let is_waived = rollout.settings.quiet_ok || rollout.settings.manual || !options.queries.is_empty();
    let unconfirmed = |counts: &Counts| counts.get(Counter::Unconfirmed);
    let lacks_statuses = ledger
        .direct_calls()
        .any(|it| unconfirmed(&it.reported.canary) + unconfirmed(&it.reported.stable) > 0);
    let has_unseen_calls = seen.reports.has_unreported_calls || lacks_statuses;
    if has_unseen_calls && !is_waived && !ledger.has_clients(&seen.health_paths) {
        return Some(if lacks_statuses { Lack::Statuses } else { Lack::Outcomes });
    }

    match test.traffic() {
        None if !rollout.is_last_step() && !is_auto && test.needs_baseline() => Some(Lack::Confidence),
        Some(Lack::Successes { .. }) if test.lacks_clients(rollout.share) && test.looks_fine() => {
            Some(Lack::Clients)
        }
        // Checks stand in for traffic that is too thin, but never outvote it.
        Some(Lack::Successes { .. }) if (has_checks || quiet_ok) && test.is_thin() && test.looks_fine() => {
            test.checks().filter(|_| !quiet_ok)
        }
        // More clients must not make a rollout slower than none.
        Some(Lack::Confidence) if is_auto && has_checks && test.looks_fine() => test.checks(),
        Some(Lack::Successes { counted, needed })
            if counted + unconfirmed(&ledger.total(|account| &account.window).canary) >= needed =>
        {
            Some(Lack::Statuses)
        }
        lack => lack,
    }
}

/// Returns whether the canary fails most checks of a configured path, whatever the stable version does.
pub(crate) fn fails_checks(ledger: &Ledger, options: &RolloutOptions) -> bool {
    let failures = |account: &Account| Signal::SERVER_FAILURES.rate(&account.reported.canary, Arm::Canary);
    check_names(options).filter_map(|name| ledger.checks.get(&name)).any(|it| failures(it).fraction() >= 0.5)
}

fn check_names(options: &RolloutOptions) -> impl Iterator<Item = String> {
    options.checks.iter().map(|path| format!("GET {path}"))
}

/// The canary's requests without an outcome.
struct InFlight {
    /// Without a response head.
    waiting: Rate,
    unfinished: Rate,
    /// At most these are slower than the stable version, among the requests that are old enough for it.
    slower: Rate,
}

struct Test<'a> {
    ledger: &'a Ledger,
    options: &'a RolloutOptions,
    standard: Standard,
    is_auto: bool,
}

impl Test<'_> {
    /// The first would miss new redirects, and the second errors that replace redirects.
    fn signals(&self) -> [Signal; 2] {
        [Outcomes::ERRORS, Outcomes::ALL_BAD]
            .map(|outcomes| Signal::Ended(outcomes.except_allowed(self.options)))
    }

    fn traffic(&self) -> Option<Lack> {
        if self.is_service_failing() {
            return Some(Lack::Service);
        }

        let lack = self.signals().into_iter().find_map(|signal| {
            // The history of atypical clients may be too short for a bound, or they may make nearly all requests.
            let Populations { independent, typical, atypical, .. } = Populations::new(self.ledger, signal);
            let lack = self.standard.lack(&[independent, typical, atypical])?;
            let is_similar =
                atypical.canary.fraction() <= signal.tolerated(atypical.reference().upper(THIN_Z));
            self.standard.lack(&[independent, typical]).or((!is_similar).then_some(lack))
        });
        lack.or_else(|| self.may_hang().then_some(Lack::Responses))
    }

    /// Returns whether so much fails that a defect could hide behind it, whatever the stable version does.
    fn is_service_failing(&self) -> bool {
        let populations = Populations::new(self.ledger, Signal::SERVER_FAILURES);
        let mut failing_paths = 0;
        let mut working_paths = 0;
        let mut has_failing_write = false;
        for (name, path) in &self.ledger.paths {
            let failures = Signal::SERVER_FAILURES.rate(&path.window.canary, Arm::Canary);
            // A fault, such as a WebSocket that closes immediately, is no sign of an outage.
            if failures.lower(STEP.z) > FAILING_MAX && path.details.iter().all(|it| it.fault.is_none()) {
                failing_paths += 1;
                has_failing_write |= path.is_write;
            } else if failures.bad == 0.0 && successes(&path.window.canary) > 0.0 && !name.contains('.') {
                working_paths += 1;
            }
        }

        let is_isolated = !has_failing_write && working_paths >= WORKING_PER_FAILING_PATH * failing_paths;
        // One broken client among independent requests looks like an outage of one path.
        let is_widespread = !is_isolated
            && (failing_paths > 1 || populations.typical.canary.lower(STEP.z) > PARTLY_FAILING_MAX);
        populations.ordinary().canary.fraction()
            > if is_widespread { PARTLY_FAILING_MAX } else { FAILING_MAX }
    }

    fn checks(&self) -> Option<Lack> {
        self.signals().into_iter().find_map(|signal| {
            let mut all = Comparison::default();
            for account in self.ledger.checks.values() {
                // What a page always does on the stable version, such as a redirect, would only add variance.
                let is_usual = signal.rate(&account.reported.stable, Arm::Stable).fraction() == 1.0;
                let part = relevant(self.ledger, account, signal).filter(|_| !is_usual);
                all.add(&Comparison::new(account, part.unwrap_or(Signal::Ended(Outcomes::of(&[])))));
            }
            all.successes =
                self.ledger.checks.values().map(|account| self.passed_checks(account, &account.window)).sum();
            self.standard.lack(&[all])
        })
    }

    /// Nobody has chosen the default check of automatic rollouts, and many services respond to `/` with 401 or 404. So there, a 4xx
    /// response passes if the stable version has returned one too.
    fn passed_checks(&self, account: &Account, Arms { canary, stable }: &Arms) -> f64 {
        let rejected = |counts: &Counts| counts.get(Counter::Ended(Outcome::ClientError));
        let alike = match self.is_auto {
            _ if account.is_accepted => rejected(canary),
            // The stable version gets few requests for a slow page.
            true if successes(&account.reported.stable) == 0.0 && rejected(&account.reported.stable) > 0 => {
                rejected(canary)
            }
            true => rejected(canary).min(rejected(stable)),
            false => 0,
        };
        successes(canary) + alike as f64
    }

    /// For the same reason, a check that hangs on both versions leaves the decision to the clients.
    fn usable_checks(&self) -> impl Iterator<Item = String> {
        let hangs = |name: &String| self.ledger.checks.get(name).is_some_and(Account::hangs_on_both);
        check_names(self.options).filter(move |name| !(self.is_auto && hangs(name)))
    }

    fn failing_check(&self) -> Option<String> {
        let was_sent = |account: &Account| requests(&account.window.canary) > 0.0;
        let passes = |account: &Account| {
            // Beside a faster page, a slow one may rest for a whole step.
            let is_resting = !was_sent(account) && self.ledger.checks.values().any(was_sent);
            let counts = if is_resting { &account.reported } else { &account.window };
            2.0 * self.passed_checks(account, counts) > settled(&counts.canary)
        };
        self.usable_checks().find(|name| !self.ledger.checks.get(name).is_some_and(passes))
    }

    /// Returns whether the requests in flight could hide as many bad ones as the margin.
    fn may_hang(&self) -> bool {
        let InFlight { waiting, unfinished, slower } = self.in_flight();
        let exceeds = |rate: Rate| rate.upper(self.standard.z) > self.standard.margin;
        waiting.fraction() > WAITING_MAX || (exceeds(unfinished) && exceeds(slower))
    }

    /// Returns whether successes are few because requests are, not because they wait or are rejected.
    fn is_thin(&self) -> bool {
        let canary = self.ledger.total(|account| &account.window).canary;
        let is_rejected = requests(&canary) >= STEP_SUCCESSES_MIN as f64 && successes(&canary) == 0.0;
        // If the stable version rejects them too, they come from scanners.
        let is_worse = || Relevance::new(self.ledger, Signal::Ended(Outcomes::ERRORS)).window > 0.0;
        !(is_rejected && is_worse()) && self.in_flight().waiting.fraction() <= WAITING_MAX
    }

    fn in_flight(&self) -> InFlight {
        let Arms { mut canary, mut stable } = self.ledger.total(|account| &account.window);
        self.ledger.cohorts.values().for_each(|account| stable.add(&account.baseline));
        for path in self.ledger.paths.values().filter(|path| path.hangs_on_stable()) {
            canary = canary.since(&path.window.canary);
        }

        let total = requests(&canary);
        let all_but = |count: f64| Rate { bad: (total - count).max(0.0), total };
        let waiting = all_but(settled(&canary));
        // Endless streams with longer pauses would count forever.
        let unfinished = if self.options.allow.contains(&AllowedChange::Latency) {
            waiting
        } else {
            all_but(ended(&canary))
        };

        let limit = (latency_quantile(&stable, USUAL_QUANTILE) + 1).min(LATENCY_BOUNDS);
        // A stall in the body begins only after the head, which takes about half of the limit.
        let seconds_to_limit = 1.5 * latency_bound_us(limit) as f64 / 1e6;
        let old_enough = 1.0 - seconds_to_limit / f64::from(self.ledger.window_seconds().max(1));

        let slow = Signal::slower_than(limit).map_or(0.0, |slow| {
            slow.rate(&canary, Arm::Canary).bad * Relevance::new(self.ledger, slow).window
        });
        let slower = Rate { bad: slow.min(unfinished.bad), total: total * old_enough.max(0.0) };
        InFlight { waiting, unfinished, slower }
    }

    /// Returns whether too few requests for a bound give no reason for concern.
    fn looks_fine(&self) -> bool {
        let ordinary = |signal| Populations::new(self.ledger, signal).ordinary();
        let is_similar = |signal: Signal| {
            let rates = ordinary(signal);
            rates.canary.lower(THIN_Z) <= signal.tolerated(rates.reference().upper(THIN_Z))
        };

        let failed = Signal::Ended(Outcomes::FAILED);
        let failures = ordinary(failed);
        let shared = Rate { bad: failures.shared, ..failures.canary };
        let usual = failures.reference().fraction().max(shared.fraction());
        failures.canary.fraction() <= failed.tolerated(usual).min(FAILING_MAX)
            && self.signals().into_iter().all(is_similar)
            && self.in_flight().slower.fraction() <= self.standard.margin
    }

    /// Returns whether sticky clients make enough requests, but hardly any to the canary.
    fn lacks_clients(&self, share: Share) -> bool {
        let sticky: f64 = self.sticky().map(|account| account.window.requests()).sum();
        let all = self.ledger.total(|account| &account.window).requests();
        let canary =
            self.signals().map(|signal| Populations::new(self.ledger, signal).ordinary().canary.total);
        let waiting =
            self.sticky().map(|it| requests(&it.window.canary) - settled(&it.window.canary)).sum::<f64>();
        let canary = canary[0].min(canary[1]) + waiting;
        let expected = all * f64::from(share.get()) / f64::from(Share::ALL.get());
        share < Share::ALL
            && 2.0 * sticky >= all
            && sticky >= STICKY_REQUESTS_MIN
            && canary < SHARE_USED_MIN * expected
    }

    /// Returns whether the stable version's rate must be measured more precisely while it still has sticky clients.
    fn needs_baseline(&self) -> bool {
        let cohorts = self.sticky().filter(|account| !account.window.stable.is_zero()).count();
        let is_vague = |signal| {
            let Populations { independent, typical, .. } = Populations::new(self.ledger, signal);
            let history = typical.history();
            let is_shown_by_retries = typical.shared > 0.0 && typical.shared >= typical.canary.bad;
            !is_shown_by_retries
                && typical.stable.total > independent.stable.total.max(typical.canary.total / 10.0)
                && history.fraction() - history.lower(LAST_STEP.z) > LAST_STEP.margin / 2.0
        };
        cohorts < FEW_COHORTS && self.signals().into_iter().any(is_vague)
    }

    fn sticky(&self) -> impl Iterator<Item = &Account> {
        self.ledger.cohorts.range(INDEPENDENT + 1..).map(|(_, account)| account)
    }
}
