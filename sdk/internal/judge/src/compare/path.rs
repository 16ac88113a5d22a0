//! Compares the versions on one path pattern, where a defect can be obvious that is small in the whole traffic.

use super::comparison::Comparison;
use super::population::Populations;
use crate::measure::account::Account;
use crate::measure::cohort::INDEPENDENT;
use crate::measure::rate::Rate;
use crate::measure::signal::{Outcomes, Signal};
use crate::{Arm, EXAMPLES_MAX, add_example};

/// Bad requests from this many sticky cohorts are not the habit of one client.
const WIDESPREAD_COHORTS: usize = 3;
/// Sticky clients use a path in different ways, so the versions may differ by this additional fraction.
const STICKY_SLACK: f64 = 0.1;
const STICKY_LATENCY_SLACK: f64 = 0.25;
/// A path without a bad request on the stable version is taken to be as reliable as the service, with the weight of this many
/// requests. Except for server failures, the stable version must have served it a few times.
const BORROWED_REQUESTS: f64 = 50.0;
const OWN_REQUESTS_MIN: f64 = 3.0;

/// Returns `None` if there is nothing to compare.
pub(crate) fn compare(account: &Account, signal: Signal, populations: &Populations) -> Option<Comparison> {
    if signal.rate(&account.reported.canary, Arm::Canary).bad == 0.0 {
        return None;
    }

    let mut rates = Comparison::new(account, signal);
    let has_sticky_clients = populations.has_sticky_clients();
    let outcomes = match signal {
        Signal::Ended(outcomes) => outcomes,
        _ if !has_sticky_clients => return Some(rates),
        Signal::Slow(_) => return None,
        _ => return Some(Comparison { slack: STICKY_LATENCY_SLACK, ..rates }),
    };

    let history = rates.history();
    if history.bad == 0.0 && (signal.is_server_failure() || history.total >= OWN_REQUESTS_MIN) {
        rates.baseline += borrowed(populations);
    }
    if has_sticky_clients { discount_clients(rates, account, outcomes, populations) } else { Some(rates) }
}

/// Returns what the stable version's other paths say about one without a bad request.
pub(crate) fn borrowed(populations: &Populations) -> Rate {
    let service = populations.ordinary().history();
    service.scaled_to(service.total.min(BORROWED_REQUESTS))
}

/// Returns the first few cohorts whose requests to the canary had one of these outcomes.
pub(crate) fn cohorts(account: &Account, outcomes: Outcomes) -> Vec<usize> {
    let mut cohorts = Vec::new();
    for detail in account.details.iter().filter(|detail| outcomes.contains(detail.outcome)) {
        detail.cohorts.iter().for_each(|cohort| add_example(&mut cohorts, usize::from(*cohort)));
    }
    cohorts
}

/// Paths are not counted by cohort, so whatever a single sticky client may have caused is left out.
fn discount_clients(
    mut rates: Comparison,
    account: &Account,
    outcomes: Outcomes,
    populations: &Populations,
) -> Option<Comparison> {
    let mut cohorts = cohorts(account, outcomes);
    let is_complete = cohorts.len() < EXAMPLES_MAX;
    for (outlier, bad) in &populations.outliers {
        if !is_complete || cohorts.contains(outlier) {
            rates.latest_canary.bad = (rates.latest_canary.bad - bad).max(0.0);
            cohorts.retain(|cohort| cohort != outlier);
        }
    }

    // No habit makes many clients get server failures that nobody gets from the stable version.
    let is_plain = !is_complete
        && outcomes.is_within(Outcomes::SERVER_FAILURES)
        && outcomes.count(&account.reported.stable) == 0.0
        && populations.outliers.is_empty();
    rates.slack = if is_plain { 0.0 } else { STICKY_SLACK };
    rates.is_narrow = cohorts.len() < WIDESPREAD_COHORTS && cohorts != [INDEPENDENT];
    let is_comparable =
        !rates.is_narrow || outcomes.is_within(Outcomes::SERVER_FAILURES) || cohorts.contains(&INDEPENDENT);
    (is_comparable && !cohorts.is_empty()).then_some(rates)
}
