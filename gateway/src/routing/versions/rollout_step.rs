//! The present step of a rollout as this gateway sees it.

use std::sync::Arc;

use kenger_judge::{Analysis, Meter};
use kenger_types::rollout::Rollout;
use kenger_types::rollout_options::RolloutOptions;
use kenger_types::step_report::StepReport;
use kenger_types::{ProcessId, Reason};
use tokio::time::Instant;

use super::active_rollout::ActiveRollout;
use super::history::StableHistory;

/// Counts the requests since the step took effect, and judges the canary by them.
#[derive(Debug)]
pub(in crate::routing) struct RolloutStep {
    /// The rollout's state and share can change within the step.
    pub(in crate::routing) active: ActiveRollout,
    began: Instant,
    analysis: Analysis,
}

impl RolloutStep {
    /// `last` is the step before this one.
    pub(in crate::routing) fn begin(
        rollout: &Arc<Rollout>,
        options: RolloutOptions,
        workers: usize,
        last: Option<Self>,
    ) -> Self {
        let (meter, analysis) = match last.filter(|last| last.active.rollout.id == rollout.id) {
            Some(last) => (last.active.meter.next_step(rollout.step), last.analysis),
            None => (Meter::new(rollout.id, rollout.step, workers), Analysis::default()),
        };
        let active = ActiveRollout { rollout: Arc::clone(rollout), options, meter: Arc::new(meter) };
        Self { active, began: Instant::now(), analysis }
    }

    /// Returns whether this is the present step of the rollout.
    pub(in crate::routing) fn is_of(&self, rollout: &Rollout) -> bool {
        (self.active.rollout.id, self.active.rollout.step) == (rollout.id, rollout.step)
    }

    /// Takes a later state of the same step. The options differ if the earlier ones came from a cache without them.
    pub(in crate::routing) fn update(&mut self, rollout: &Arc<Rollout>, options: RolloutOptions) {
        self.active.rollout = Arc::clone(rollout);
        self.active.options = options;
    }

    /// Returns the outcomes so far, without the health of the versions.
    pub(in crate::routing) fn report(&self, history: &StableHistory) -> StepReport {
        let mut report = self.active.meter.report(self.seconds());
        let names = &history.lock().names;
        for path in &mut report.paths {
            path.pattern = names.conceal(&path.pattern, &self.active.options.accepted);
        }
        report
    }

    /// Judges the canary by this gateway's requests alone. Must be called once a second. Returns how the canary fails, if it does.
    pub(in crate::routing) fn judge(&mut self, history: &StableHistory) -> Option<Reason> {
        self.analysis.observe(
            &self.active.rollout,
            &self.active.options,
            [(ProcessId(0), self.report(history))],
        );
        self.analysis.failure()
    }

    fn seconds(&self) -> u32 {
        u32::try_from(self.began.elapsed().as_secs()).unwrap_or(u32::MAX)
    }
}
