//! Compares the versions on one path pattern, where a defect can be obvious that is small in the whole traffic.

use crate::cohort::INDEPENDENT;
use crate::comparison::Comparison;
use crate::ledger::Account;
use crate::population::Populations;
use crate::signal::{Outcomes, Signal, requests};
use crate::{Arm, EXAMPLES_MAX, add_example};

/// Bad requests from this many sticky cohorts are not the habit of one client.
const WIDESPREAD_COHORTS: usize = 3;
/// Sticky clients use a path in different ways, so the versions may differ by this additional fraction.
const STICKY_SLACK: f64 = 0.1;
/// A path without a bad request on the stable version is taken to be as reliable as the service, with the weight of this many
/// requests. The stable version must have served it a few times, or once for server failures.
const BORROWED_REQUESTS: f64 = 50.0;
const OWN_REQUESTS_MIN: f64 = 3.0;

/// Returns `None` if there is nothing to compare.
pub(crate) fn compare(account: &Account, signal: Signal, populations: &Populations) -> Option<Comparison> {
    if signal.rate(&account.reported.canary, Arm::Canary).bad == 0.0 {
        return None;
    }

    // Slow responses to the previous step's shares are still arriving, so only the requests that begin follow the current ones.
    let mut rates = Comparison::new(account, signal);
    rates.canary.total = requests(&account.window.canary);
    rates.stable.total = requests(&account.window.stable);
    rates.latest_canary.total = requests(&account.latest.canary);
    rates.latest_stable.total = requests(&account.latest.stable);

    let has_sticky_clients = populations.has_sticky_clients();
    let Signal::Ended(outcomes) = signal else { return (!has_sticky_clients).then_some(rates) };

    let history = rates.history();
    let needed = if signal.is_server_failure() { 1.0 } else { OWN_REQUESTS_MIN };
    if history.bad == 0.0 && history.total + rates.confirmed >= needed {
        let service = populations.ordinary().history();
        rates.baseline += service.scaled_to(service.total.min(BORROWED_REQUESTS));
    }
    if has_sticky_clients { discount_clients(rates, account, outcomes, populations) } else { Some(rates) }
}

/// Paths are not counted by cohort, so whatever a single sticky client may have caused is left out.
fn discount_clients(
    mut rates: Comparison,
    account: &Account,
    outcomes: Outcomes,
    populations: &Populations,
) -> Option<Comparison> {
    let mut cohorts = Vec::new();
    for detail in account.details.iter().filter(|detail| outcomes.contains(detail.outcome)) {
        detail.cohorts.iter().for_each(|cohort| add_example(&mut cohorts, usize::from(*cohort)));
    }

    let is_complete = cohorts.len() < EXAMPLES_MAX;
    for (outlier, bad) in &populations.outliers {
        if !is_complete || cohorts.contains(outlier) {
            rates.latest_canary.bad = (rates.latest_canary.bad - bad).max(0.0);
            cohorts.retain(|cohort| cohort != outlier);
        }
    }

    rates.slack = STICKY_SLACK;
    rates.is_narrow = cohorts.len() < WIDESPREAD_COHORTS && cohorts != [INDEPENDENT];
    let is_comparable =
        !rates.is_narrow || outcomes.is_within(Outcomes::SERVER_FAILURES) || cohorts.contains(&INDEPENDENT);
    (is_comparable && !cohorts.is_empty()).then_some(rates)
}
