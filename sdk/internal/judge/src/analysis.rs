//! Runs the rollback tests for each signal, in each population of clients, path pattern and check.

use std::collections::BTreeMap;

use kenger_types::outcome::{Counter, Counts, Outcome};
use kenger_types::rollout::{Evidence, Rollout, Tally};
use kenger_types::rollout_options::RolloutOptions;
use kenger_types::step_report::StepReport;
use kenger_types::{ProcessId, Reason, Revision, Share};

use crate::Arm;
use crate::comparison::Comparison;
use crate::ledger::{Ledger, OUTAGE_FRACTION};
use crate::path;
use crate::population::{Population, Populations};
use crate::rate::Rate;
use crate::rollback::{Standing, Suspicion};
use crate::signal::{Outcomes, Signal, TOLERATED_DIFFERENCE};
use crate::verdict::{self, Subject};

/// A step waits for the end of a warm-up up to this long if the canary looks slow. A longer warm-up turns latency off.
const WARM_UP_WAIT_MAX_SECONDS: u32 = 600;
/// An outage is recognized in samples of at least this many requests to the canary.
const OUTAGE_SAMPLE: f64 = 30.0;
/// A canary is rolled back if its totals stay worse for this time, by this many standard deviations of each version.
const WORSE_OVERALL_SECONDS: u32 = 120;
const WORSE_OVERALL_Z: f64 = 2.5;

/// The evidence against the canary of one service.
#[derive(Debug, Default)]
pub struct Analysis {
    /// The rollout and its share.
    position: Option<(Revision, Share)>,
    canary_label: String,
    stable_label: String,
    pub(crate) ledger: Ledger,
    suspicions: BTreeMap<Signal, BTreeMap<Subject, Suspicion>>,
    is_warm: bool,
    /// Consecutive seconds in which the totals of the window were clearly worse.
    worse_seconds: u32,
    /// The server failures since the last look for an outage.
    sample: Comparison,
    pub(crate) is_outage: bool,
}

impl Analysis {
    /// Takes the latest report of each gateway. Must be called once a second. Ignores reports about other steps.
    pub fn observe(
        &mut self,
        rollout: &Rollout,
        options: &RolloutOptions,
        reports: impl IntoIterator<Item = (ProcessId, StepReport)>,
    ) {
        self.follow(rollout);
        let is_first = self.ledger.is_empty();
        self.ledger.record(reports.into_iter().filter(|(_, report)| is_current(report, rollout)).collect());

        let warm_up_seconds = rollout.settings.warm_up_seconds;
        let is_warm = rollout.step > 0 && self.ledger.seconds >= warm_up_seconds;
        if std::mem::replace(&mut self.is_warm, is_warm) != is_warm {
            let slow = self.suspicions.range_mut(Signal::Slow(0)..=Signal::Slow(u8::MAX));
            slow.flat_map(|(_, all)| all.values_mut()).for_each(Suspicion::reduce_to_doubt);
        }
        let has_latency = is_warm || (rollout.step > 0 && warm_up_seconds <= WARM_UP_WAIT_MAX_SECONDS);

        let mut latest = self.ledger.total(|account| &account.latest).canary;
        self.ledger
            .paths
            .values()
            .chain(self.ledger.checks.values())
            .for_each(|it| latest.add(&it.latest.canary));
        for signal in Signal::all(options) {
            let has_news =
                signal.rate(&latest, Arm::Canary).bad > 0.0 || self.suspicions.contains_key(&signal);
            if has_news && (has_latency || !matches!(signal, Signal::Slow(_))) {
                self.test(signal);
            }
        }
        self.detect_outage();
        self.worse_seconds = if self.is_worse_overall(options) { self.worse_seconds + 1 } else { 0 };
        if is_first && self.ledger.is_catching_up {
            self.ledger.take_over();
        }
    }

    /// Describes how the canary is worse, if it must be rolled back.
    pub fn failure(&self) -> Option<Reason> {
        self.strongest(|signal, suspicion| {
            suspicion.standing == Standing::Worse && (self.is_warm || !matches!(signal, Signal::Slow(_)))
        })
        .or_else(|| {
            let subject = Subject::Clients(Population::Independent);
            (self.worse_seconds >= WORSE_OVERALL_SECONDS)
                .then(|| self.describe(&subject, Signal::Ended(Outcomes::ERRORS)))
        })
    }

    /// Describes how the canary looks worse, if the first sign of it is at least this old.
    pub(crate) fn doubt(&self, seconds: u32) -> Option<Reason> {
        self.strongest(|_, suspicion| {
            suspicion.standing >= Standing::Doubtful && suspicion.seconds >= seconds
        })
    }

    pub(crate) fn describe(&self, subject: &Subject, signal: Signal) -> Reason {
        verdict::describe(&self.ledger, subject, signal, &self.canary_label, &self.stable_label)
    }

    /// Returns the summary of the step that is stored with a decision.
    pub(crate) fn evidence(&self) -> Evidence {
        let tally = |counts: &Counts| Tally {
            requests: counts.get(Counter::Requests),
            failed: Outcomes::FAILED.count(counts) as u64,
            refused: counts.get(Counter::Ended(Outcome::ClientError)),
        };
        let total = self.ledger.total(|account| &account.reported);
        let mut evidence =
            Evidence { canary: tally(&total.canary), stable: tally(&total.stable), ..Evidence::default() };

        for (signal, _, suspicion) in self.all_suspicions() {
            let is_mostly_4xx = |it: Outcomes| {
                it.contains(Outcome::ClientError) && evidence.canary.refused > evidence.canary.failed
            };
            let score = match signal {
                Signal::Slow(_) if !self.is_warm => continue,
                Signal::Slow(_) => &mut evidence.slow,
                Signal::Ended(it) if it == Outcomes::of(&[Outcome::ClientError]) || is_mostly_4xx(it) => {
                    &mut evidence.refused
                }
                Signal::Ended(_) | Signal::Hanging(_) => &mut evidence.failed,
            };
            *score = (*score).max((100.0 * suspicion.score()) as u32);
        }
        evidence
    }

    fn follow(&mut self, rollout: &Rollout) {
        if self.position.is_none_or(|(id, _)| id != rollout.id) {
            *self = Self {
                canary_label: rollout.to.label().to_string(),
                stable_label: rollout.from.label().to_string(),
                ..Self::default()
            };
        }

        let position = Some((rollout.id, rollout.share));
        if self.ledger.step != rollout.step {
            self.ledger.begin_step(rollout.step);
        } else if self.position != position {
            self.ledger.restart_window();
        }
        self.position = position;
    }

    fn test(&mut self, signal: Signal) {
        let ledger = &self.ledger;
        let mut before = self.suspicions.remove(&signal).unwrap_or_default();
        let mut after = BTreeMap::new();
        let mut test = |subject: Subject, rates: &Comparison| {
            let first = (rates.latest_canary.bad > 0.0).then(Suspicion::default);
            let Some(mut suspicion) = before.remove(&subject).or(first) else { return };
            suspicion.add(signal, rates, ledger.is_catching_up);
            if !suspicion.is_over(signal) {
                after.insert(subject, suspicion);
            }
        };

        let populations = Populations::new(ledger, signal);
        for (population, rates) in populations.iter() {
            // A cohort that turns out to belong to another population takes its evidence along.
            if population == Population::Independent || rates.canary.bad > 0.0 {
                test(Subject::Clients(population), rates);
            }
        }
        for (name, account) in &ledger.paths {
            if let Some(rates) = path::compare(account, signal, &populations) {
                test(Subject::Path(name.clone()), &rates);
            }
        }
        for (name, account) in &ledger.checks {
            test(Subject::Check(name.clone()), &Comparison::new(account, signal));
        }

        if !after.is_empty() {
            self.suspicions.insert(signal, after);
        }
    }

    /// Finds errors that come in repeated bursts, between which the sequential tests forget them.
    fn is_worse_overall(&self, options: &RolloutOptions) -> bool {
        let signal = Signal::Ended(Outcomes::ERRORS.except_allowed(options));
        let Populations { independent, typical, .. } = Populations::new(&self.ledger, signal);
        [independent, typical].iter().any(|rates| {
            let references = rates.matched.into_iter().chain([rates.reference()]);
            let stable = references.map(|rate| rate.upper(WORSE_OVERALL_Z)).fold(0.0, f64::max);
            rates.canary.lower(WORSE_OVERALL_Z) > stable + TOLERATED_DIFFERENCE
        })
    }

    /// Discards the step's evidence while both versions fail: it would dilute a difference after the recovery.
    fn detect_outage(&mut self) {
        self.sample.add(&Populations::new(&self.ledger, Signal::SERVER_FAILURES).ordinary());
        let Comparison { latest_canary: canary, latest_stable: stable, latest_shared, .. } = self.sample;
        if canary.total < OUTAGE_SAMPLE {
            self.is_outage &= canary.bad + stable.bad >= (canary.total + stable.total) / 2.0;
            return;
        }

        let stable =
            stable + Rate { bad: latest_shared, total: latest_shared + self.sample.latest_confirmed };
        self.is_outage = canary.fraction().min(stable.fraction()) >= OUTAGE_FRACTION;
        self.sample = Comparison::default();
        if self.is_outage {
            self.ledger.discard_outage();
            self.suspicions.values_mut().for_each(|all| all.retain(|_, suspicion| suspicion.has_witnesses()));
        }
    }

    fn all_suspicions(&self) -> impl Iterator<Item = (Signal, &Subject, &Suspicion)> {
        self.suspicions
            .iter()
            .flat_map(|(signal, all)| all.iter().map(|(subject, it)| (*signal, subject, it)))
    }

    /// Describes the most telling suspicion: an outcome before latency, and the highest latency bound that explains much.
    fn strongest(&self, is_relevant: impl Fn(Signal, &Suspicion) -> bool) -> Option<Reason> {
        let relevant = self.all_suspicions().filter(|(signal, _, suspicion)| is_relevant(*signal, suspicion));
        let (signal, subject, _) = relevant.max_by_key(|(signal, subject, _)| {
            (
                matches!(signal, Signal::Ended(_)),
                matches!(subject, Subject::Clients(_)),
                signal.latency_bound(),
            )
        })?;
        Some(self.describe(subject, signal))
    }
}

pub(crate) fn is_current(report: &StepReport, rollout: &Rollout) -> bool {
    (report.rollout, report.step) == (rollout.id, rollout.step)
}
