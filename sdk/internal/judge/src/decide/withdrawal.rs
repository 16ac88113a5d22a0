//! Withdraws the canary's clients while paths hold its rollout.
//!
//! That also ends the evidence. So unless a change is certain, the canary gets its clients back after a pause, until its next bad
//! response. Each pause is twice as long as the one before.

use std::collections::BTreeSet;

use kenger_types::step_report::StepReport;

use super::pace::GAP_SECONDS;
use crate::compare::gap::{Gap, GapKind};
use crate::measure::ledger::Ledger;

const FIRST_PAUSE_SECONDS: u32 = 60;

#[derive(Debug, Default)]
pub(crate) struct Withdrawal {
    /// Zero outside of a hold.
    pause_seconds: u32,
    seconds_left: u32,
}

impl Withdrawal {
    /// Must be called once a second, with the gaps that hold the rollout. Returns their names while the clients should stay away.
    /// `is_in_effect` says that they do so now, perhaps by the decision of another leader.
    pub(crate) fn update(&mut self, gaps: &[Gap], ledger: &Ledger, is_in_effect: bool) -> BTreeSet<String> {
        // The hold may have another cause, such as an outage. New failures still get their chance to roll back.
        let has_begun = is_in_effect || self.pause_seconds > 0;
        if !gaps.iter().any(|gap| has_begun || gap.seconds >= GAP_SECONDS || gap.kind == GapKind::Changed) {
            *self = Self::default();
            return BTreeSet::new();
        }

        // Checks continue without clients. An operator is asked about changed paths only once none fails.
        let worst = gaps.iter().map(|gap| gap.kind).min();
        let holding = gaps.iter().filter(|gap| Some(gap.kind) == worst);
        let needs_no_clients =
            |gap: &Gap| !gap.subject.is_path() || (gap.kind == GapKind::Changed && gap.is_certain);

        self.seconds_left = self.seconds_left.saturating_sub(1);
        if self.pause_seconds == 0 || holding.clone().any(needs_no_clients) {
            self.pause(self.pause_seconds.max(FIRST_PAUSE_SECONDS));
        } else if self.seconds_left == 0 && holding.clone().any(|gap| gap.has_grown(ledger)) {
            self.pause(self.pause_seconds.saturating_mul(2));
        }

        let names = gaps.iter().filter(|_| self.seconds_left > 0).filter_map(|gap| gap.subject.name());
        names.take(StepReport::PATHS_MAX).cloned().collect()
    }

    fn pause(&mut self, seconds: u32) {
        *self = Self { pause_seconds: seconds, seconds_left: seconds };
    }
}
