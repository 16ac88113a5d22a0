//! Separates worse from different: decides, by what a path did on the stable version, which signals may count against the canary.

use kenger_types::Share;
use kenger_types::outcome::{Counter, Counts, Outcome};

use crate::Arm;
use crate::measure::account::{Account, Arms};
use crate::measure::ledger::Ledger;
use crate::measure::rate::{CLEAR_Z, Rate};
use crate::measure::signal::{Outcomes, Signal, TOLERATED_RATIO, settled, successes};

/// From this share on, the canary's caches get as many requests as the stable version's.
pub(crate) const EQUAL_SHARE: Share = Share::percent(50);
/// With less traffic, the same cache misses more often per request, but not per second. This factor allows for a cold start.
const MISSES_RATIO_MAX: f64 = 2.0;
/// A write with this fraction of redirects is a form that redirects when it succeeds.
pub(crate) const FORM_REDIRECTS_MIN: f64 = 0.1;
/// An outcome is a repair if this fraction of its increase replaces outcomes that are at least as bad.
const REPLACED_MIN: f64 = 0.5;
/// A mix of paths that raises the expected rate by less than this factor may be chance, and excuses nothing.
const MIX_RATIO_MIN: f64 = 1.25;

/// Returns the part of a signal by which a path or check can be worse, if any.
pub(crate) fn relevant(ledger: &Ledger, account: &Account, signal: Signal) -> Option<Signal> {
    let counts = &account.reported;
    let is_new = successes(&counts.stable) == 0.0 && ledger.knows_stable;
    let is_comparable = !is_new && !account.is_accepted;

    let Signal::Ended(outcomes) = signal else {
        let is_fair = is_comparable && !is_starved(ledger, counts, signal);
        return is_fair.then_some(signal);
    };
    let is_form = account.is_write
        && Signal::of(Outcome::Redirect).rate(&counts.stable, Arm::Stable).fraction() >= FORM_REDIRECTS_MIN;
    let outcomes = outcomes.filter(|outcome| {
        !(is_form && outcome == Outcome::Redirect)
            && (is_comparable || Outcomes::SERVER_FAILURES.contains(outcome))
            && !(outcome == Outcome::NoResponse && account.hangs_on_stable())
            && !is_repair(counts, outcome)
            && !sheds_alike(ledger, account, outcome)
    });
    (!outcomes.is_empty()).then_some(Signal::Ended(outcomes))
}

/// Returns whether both versions shed load. A burst overloads only the version that gets most of it, so single seconds say nothing.
/// The totals are compared instead, with the stable version's from when it had all requests.
fn sheds_alike(ledger: &Ledger, account: &Account, outcome: Outcome) -> bool {
    let mut statuses = account.statuses[Arm::Canary as usize]
        .iter()
        .filter(|status| Outcome::of_status(**status) == outcome);
    let (Some(status @ (429 | 503)), None) = (statuses.next(), statuses.next()) else { return false };

    let rate = |arm: Arm, counts: fn(&Account) -> &Counts| -> Rate {
        let rates = ledger.paths.values().map(|path| {
            let rate = Signal::of(outcome).rate(counts(path), arm);
            if path.statuses[arm as usize].contains(status) { rate } else { Rate { bad: 0.0, ..rate } }
        });
        rates.sum()
    };
    let usual = rate(Arm::Stable, |path| &path.history)
        .fraction()
        .max(rate(Arm::Stable, |path| &path.reported.stable).fraction());
    let own = rate(Arm::Canary, |path| &path.reported.canary);
    usual > 0.0 && successes(&account.reported.canary) > 0.0 && own.lower(CLEAR_Z) <= TOLERATED_RATIO * usual
}

fn is_repair(counts: &Arms, outcome: Outcome) -> bool {
    if counts.canary.get(Counter::Ended(outcome)) == 0 {
        return false;
    }

    let rates = |outcomes: Outcomes| {
        [&counts.canary, &counts.stable]
            .map(|counts| Rate { bad: outcomes.count(counts), total: settled(counts) })
    };
    let as_bad = if outcome == Outcome::Redirect { Outcomes::ERRORS } else { Outcomes::FAILED };
    let [others, stable_others] = rates(as_bad.filter(|other| other != outcome));
    let replaced = stable_others.fraction() - others.fraction();

    let [canary, stable] = rates(Outcomes::of(&[outcome]));
    let increase = canary.fraction() - stable.fraction();
    others.differs_from(stable_others) && increase > 0.0 && replaced >= REPLACED_MIN * increase
}

/// Returns whether a small share explains the canary's slow requests: it gets few cache hits, or happens to have the demanding
/// clients. They count from [`EQUAL_SHARE`] on.
fn is_starved(ledger: &Ledger, counts: &Arms, signal: Signal) -> bool {
    let Some(bound) = signal.latency_bound().filter(|_| ledger.share < EQUAL_SHARE) else { return false };
    let canary = signal.rate(&counts.canary, Arm::Canary);
    let stable = Signal::Slow(bound - 1).rate(&counts.stable, Arm::Stable);
    canary.bad <= MISSES_RATIO_MAX * stable.bad
}

/// The fractions of the canary's bad requests on all paths that count against it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Relevance {
    pub(crate) window: f64,
    pub(crate) latest: f64,
}

impl Relevance {
    /// Leaves out what is not [`relevant`], and what a different mix of paths explains (indirect standardization).
    pub(crate) fn new(ledger: &Ledger, signal: Signal) -> Self {
        let mut window = Rate::default();
        let mut latest = Rate::default();
        // The stable version's rate with its own mix of paths, and with the canary's.
        let mut observed = Rate::default();
        let mut expected = Rate::default();

        for account in ledger.paths.values() {
            let part = relevant(ledger, account, signal);
            let bad = |counts, arm| part.map_or(0.0, |part| part.rate(counts, arm).bad);
            let counted =
                |counts| Rate { bad: bad(counts, Arm::Canary), total: signal.rate(counts, Arm::Canary).bad };
            window += counted(&account.window.canary);
            latest += counted(&account.latest.canary);

            let stable = signal.rate(&account.reported.stable, Arm::Stable);
            let requests = signal.rate(&account.window.canary, Arm::Canary).total;
            observed += stable;
            expected +=
                Rate { bad: bad(&account.reported.stable, Arm::Stable), ..stable }.scaled_to(requests);
        }

        let by_mix = expected.bad - observed.fraction() * expected.total;
        let is_excused =
            !signal.is_server_failure() && expected.fraction() > MIX_RATIO_MIN * observed.fraction();
        let explained = Rate { bad: if is_excused { by_mix } else { 0.0 }, total: window.bad };
        let fraction = |rate: Rate| if rate.total > 0.0 { rate.fraction() } else { 1.0 };
        let unexplained = 1.0 - explained.fraction();
        Self { window: fraction(window) * unexplained, latest: fraction(latest) * unexplained }
    }
}
