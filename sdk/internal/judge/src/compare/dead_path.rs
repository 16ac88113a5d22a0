//! Rolls back for a path that keeps failing or hanging, and has never worked on the canary. The sequential tests allow for noise and
//! warm-up, and need dozens of requests to say so.

use std::collections::BTreeMap;

use kenger_types::outcome::Counter;

use super::gap::{Gap, GapKind};
use super::trend::WARM_UPS_MIN;
use super::verdict::Subject;
use crate::Arm;
use crate::measure::ledger::{Account, Ledger};
use crate::measure::signal::{OVERDUE_BOUND, Signal, successes};

/// Bad requests must come in this many separate seconds, and the last one this long after the first.
const BAD_SECONDS_MIN: u32 = 5;
const SECONDS_MIN: u32 = 60;

#[derive(Debug, Default)]
pub(crate) struct DeadPaths(BTreeMap<Subject, Run>);

/// The time in which a path has been failing on the canary, and not on the stable version.
#[derive(Debug, Default)]
struct Run {
    seconds: u32,
    bad_seconds: u32,
    proof: Option<Signal>,
}

impl DeadPaths {
    /// Must be called once a second.
    pub(crate) fn observe(&mut self, ledger: &Ledger, gaps: &[Gap], warm_up_seconds: u32) {
        let mut before = std::mem::take(&mut self.0);
        for Gap { subject, signal, is_certain, .. } in gaps.iter().filter(|gap| gap.kind == GapKind::Failing)
        {
            let Some(account) = subject.account(ledger).map(Account::with_history) else { continue };
            let has_bad = |counts| signal.rate(counts, Arm::Canary).bad > 0.0;
            if has_bad(&account.latest.stable) {
                continue;
            }

            let mut run = before.remove(subject).unwrap_or_default();
            let is_bad = has_bad(&account.latest.canary);
            run.seconds += 1;
            run.bad_seconds += u32::from(is_bad);

            let responds = successes(&account.reported.canary) > 0.0;
            // A new read that never responds may be a long poll.
            let should_respond = account.is_write || successes(&account.reported.stable) > 0.0;
            let overdue = account.reported.canary.get(Counter::SlowerThan(OVERDUE_BOUND));
            let hangs = should_respond
                && !responds
                && overdue >= BAD_SECONDS_MIN.into()
                && !has_bad(&account.reported.stable);

            let warm_up = if responds { warm_up_seconds.saturating_mul(WARM_UPS_MIN) } else { 0 };
            let has_lasted = run.bad_seconds >= BAD_SECONDS_MIN && run.seconds >= SECONDS_MIN.max(warm_up);
            if is_bad && has_lasted && (*is_certain || hangs) {
                run.proof = Some(*signal);
            }
            self.0.insert(subject.clone(), run);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Signal, &Subject)> {
        self.0.iter().filter_map(|(subject, run)| Some((run.proof?, subject)))
    }
}
