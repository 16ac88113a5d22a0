//! Tells new redirects or 4xx responses on a few paths, which may be intended, from broad breakage.

use std::collections::{BTreeMap, BTreeSet};

use kenger_types::outcome::Outcome;
use kenger_types::step_report::PageState;

use super::relevance::relevant;
use super::verdict::Subject;
use crate::Arm;
use crate::measure::account::Account;
use crate::measure::ledger::Ledger;
use crate::measure::signal::{Signal, requests, successes};

/// A path has changed from this [surprise](crate::measure::rate::Rate::surprise) on, a chance of 1 in 20.
const CHANGE_SURPRISE: f64 = 3.0;
/// So many paths are few, unless the service has hardly any others.
pub(crate) const FEW_PATHS: usize = 2;

/// Returns the paths on which a subject is worse by a signal, or `None` if that cannot be an intended change of a few paths.
pub(crate) fn few_paths(ledger: &Ledger, subject: &Subject, signal: Signal) -> Option<BTreeSet<String>> {
    if signal != Signal::of(Outcome::Redirect) && signal != Signal::of(Outcome::ClientError) {
        return None;
    }

    let accounts = if matches!(subject, Subject::Check(_)) { &ledger.checks } else { &ledger.paths };
    let mut changed = changed_paths(ledger, accounts, signal);
    changed.extend(subject.name().cloned());

    let count = changed.len();
    let is_other = |(name, _): &(&String, &Account)| !changed.contains(*name);

    let is_few = if count <= FEW_PATHS {
        let others = ledger.paths.iter().chain(&ledger.checks).filter(is_other);
        let known =
            others.filter(|(_, it)| successes(&it.reported.stable) + successes(&it.reported.canary) > 0.0);
        // A report that was too large has no paths.
        !accounts.is_empty() && known.count() + ledger.pages_with(PageState::Served).count() >= count
    } else {
        let others = || accounts.iter().filter(is_other).map(|(_, account)| &account.reported.canary);
        let all: f64 = accounts.values().map(|account| requests(&account.reported.canary)).sum();
        // Checks concentrate on the pages that differ.
        let has_most_requests =
            !matches!(subject, Subject::Check(_)) && 2.0 * others().map(requests).sum::<f64>() < all;
        others().filter(|counts| successes(counts) > 0.0).count() >= count && !has_most_requests
    };
    is_few.then_some(changed)
}

/// Returns the paths that stand out, or else all that have the signal.
fn changed_paths(ledger: &Ledger, accounts: &BTreeMap<String, Account>, signal: Signal) -> BTreeSet<String> {
    let mut affected = BTreeSet::new();
    let mut changed = BTreeSet::new();
    for (name, account) in accounts {
        let canary = [&account.reported, &account.window].map(|arms| signal.rate(&arms.canary, Arm::Canary));
        if canary[0].bad == 0.0 || relevant(ledger, account, signal).is_none() {
            continue;
        }

        let tolerated = signal.tolerated(signal.rate(&account.reported.stable, Arm::Stable).fraction());
        let stands_out = canary.iter().any(|rate| rate.surprise(tolerated) >= CHANGE_SURPRISE);
        if stands_out { &mut changed } else { &mut affected }.insert(name.clone());
    }
    if changed.is_empty() { affected } else { changed }
}
