//! Runs the rollback tests for each signal, in each population of clients, path pattern and check.

use std::collections::{BTreeMap, BTreeSet};

use kenger_types::outcome::{Counter, Counts, Outcome};
use kenger_types::rollout::{Evidence, Rollout, Tally};
use kenger_types::rollout_options::RolloutOptions;
use kenger_types::step_report::{PageState, StepReport};
use kenger_types::{ProcessId, Reason, Revision, Share};

use super::breadth::few_paths;
use super::comparison::Comparison;
use super::gap::{self, Gap, GapKind};
use super::path;
use super::population::{Population, Populations};
use super::relevance::relevant;
use super::rollback::{Standing, Suspicion};
use super::trend::Trend;
use super::verdict::{self, Subject};
use crate::Arm;
use crate::measure::ledger::{Ledger, OUTAGE_FRACTION};
use crate::measure::observation::is_current;
use crate::measure::rate::Rate;
use crate::measure::signal::{Outcomes, Signal, TOLERATED_DIFFERENCE, WARM_UP_MAX_SECONDS};

/// An outage is recognized in samples of at least this many requests to the canary.
const OUTAGE_SAMPLE: f64 = 30.0;
/// A canary is rolled back if its totals stay worse for this time, by this many standard deviations of each version.
const WORSE_OVERALL_SECONDS: u32 = 120;
const WORSE_OVERALL_Z: f64 = 2.5;
const OVERALL: [Outcomes; 2] = [Outcomes::UNINTENDED, Outcomes::of(&[Outcome::ClientError])];

/// The evidence against the canary of one service.
#[derive(Debug, Default)]
pub struct Analysis {
    rollout: Option<Revision>,
    canary_label: String,
    stable_label: String,
    pub(crate) ledger: Ledger,
    suspicions: BTreeMap<Signal, BTreeMap<Subject, Suspicion>>,
    pub(crate) gaps: Vec<Gap>,
    warm_up_seconds: u32,
    is_warm: bool,
    /// Of the subjects that look slow.
    trends: BTreeMap<Subject, Trend>,
    /// For each of [`OVERALL`], the consecutive seconds in which the totals of the window were clearly worse.
    worse_seconds: [u32; OVERALL.len()],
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
        let is_first = !self.ledger.has_gateways();
        self.ledger.record(reports.into_iter().filter(|(_, report)| is_current(report, rollout)).collect());
        if self.ledger.accept(&options.accepted) {
            self.suspicions.retain(|signal, _| signal.is_server_failure());
        }

        let warm_up_seconds = rollout.settings.warm_up_seconds;
        let is_warm = rollout.step > 0 && self.ledger.seconds >= warm_up_seconds;
        if std::mem::replace(&mut self.is_warm, is_warm) != is_warm {
            let slow = self.suspicions.iter_mut().filter(|(signal, _)| signal.is_slowness());
            slow.flat_map(|(_, all)| all.values_mut()).for_each(Suspicion::reduce_to_doubt);
        }
        let has_latency = is_warm || (rollout.step > 0 && warm_up_seconds <= WARM_UP_MAX_SECONDS);

        let mut latest = self.ledger.total(|account| &account.latest).canary;
        self.ledger
            .paths
            .values()
            .chain(self.ledger.checks.values())
            .for_each(|it| latest.add(&it.latest.canary));
        for signal in Signal::all(options) {
            let has_news =
                signal.rate(&latest, Arm::Canary).bad > 0.0 || self.suspicions.contains_key(&signal);
            if has_news && (has_latency || !signal.is_slowness()) {
                self.test(signal);
            }
        }
        self.detect_outage();
        self.follow_trends(warm_up_seconds);
        self.worse_seconds = std::array::from_fn(|index| {
            let signal = Signal::Ended(OVERALL[index].except_allowed(options));
            if self.is_worse_overall(signal) { self.worse_seconds[index] + 1 } else { 0 }
        });
        if is_first && self.ledger.is_catching_up {
            self.ledger.take_over(!options.diverted.is_empty());
        }

        self.warm_up_seconds = warm_up_seconds;
        self.find_gaps(options, rollout.is_last_step());
    }

    /// Describes how the canary is worse, if it must be rolled back.
    pub fn failure(&self) -> Option<Reason> {
        let worse =
            self.worse().filter(|(signal, subject)| few_paths(&self.ledger, subject, *signal).is_none());
        let dead = self.gaps.iter().filter(|gap| gap.is_dead(&self.ledger, self.warm_up_seconds));
        self.strongest(worse.chain(dead.map(|gap| (gap.signal, &gap.subject))))
            .or_else(|| self.failing_page())
    }

    /// One page that fails is enough. Pages may be removed on purpose, but not most of them.
    fn failing_page(&self) -> Option<Reason> {
        let ledger = &self.ledger;
        let tested = ledger.pages.len() - ledger.pages_with(PageState::Untested).count();
        let (name, outcome) = match ledger.pages_with(PageState::Failed).next() {
            Some(name) => (name, Outcome::ServerError),
            None if 2 * ledger.pages_with(PageState::Rejected).count() <= tested => return None,
            None => (ledger.pages_with(PageState::Rejected).next()?, Outcome::ClientError),
        };
        self.strongest([(Signal::of(outcome), &Subject::Page(name.to_owned()))].into_iter())
    }

    fn find_gaps(&mut self, options: &RolloutOptions, is_last_step: bool) {
        let mut gaps = gap::gaps(&self.ledger, options, is_last_step);
        // On these paths, the canary is worse in a way that may be intended.
        for (signal, subject) in self.worse() {
            let kind_of_subject =
                if matches!(subject, Subject::Check(_)) { Subject::Check } else { Subject::Path };
            let names = few_paths(&self.ledger, subject, signal).into_iter().flatten();
            gaps.extend(names.map(|name| Gap::new(GapKind::Changed, kind_of_subject(name), signal, true)));
        }

        // During a hold, the canary has no requests, so the tests soon forget that some of them had changed.
        for gap in self.gaps.iter().filter(|gap| gap.kind == GapKind::Changed && gap.is_certain) {
            let is_diverted = matches!(&gap.subject, Subject::Path(name) if options.diverted.contains(name));
            let is_partial = gap
                .subject
                .account(&self.ledger)
                .is_some_and(|it| it.reported.canary.get(Counter::Ended(Outcome::Success)) > 0);
            if is_diverted && is_partial && gaps.iter().all(|new| new.subject != gap.subject) {
                gaps.push(gap.clone());
            }
        }

        gaps.iter_mut().for_each(|gap| gap.follow(&self.gaps, &self.ledger));
        self.gaps = gaps;
    }

    /// Describes how the canary looks worse, if the first sign of it is at least this old.
    pub(crate) fn doubt(&self, seconds: u32) -> Option<Reason> {
        let doubts = self
            .all_suspicions()
            .filter(|(.., it)| it.standing >= Standing::Doubtful && it.seconds >= seconds);
        self.strongest(doubts.map(|(signal, subject, _)| (signal, subject)))
    }

    /// Returns whether all doubts are about latency, which time may resolve.
    pub(crate) fn may_be_warming_up(&self) -> bool {
        self.all_suspicions().all(|(signal, _, it)| signal.is_slowness() || it.standing < Standing::Doubtful)
    }

    /// Returns whether the canary is getting faster, and stagnates nowhere.
    pub(crate) fn is_improving(&self) -> bool {
        self.trends.values().any(|trend| trend.improves) && !self.trends.values().any(|trend| trend.stagnates)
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
            let score = match signal {
                Signal::Slow(_) | Signal::MuchSlower(_) if !self.is_warm => continue,
                Signal::Slow(_) | Signal::MuchSlower(_) => &mut evidence.slow,
                _ if signal == Signal::of(Outcome::ClientError) => &mut evidence.refused,
                Signal::Ended(_) | Signal::Hanging(_) => &mut evidence.failed,
            };
            *score = (*score).max((100.0 * suspicion.score()) as u32);
        }
        evidence
    }

    fn follow(&mut self, rollout: &Rollout) {
        if self.rollout != Some(rollout.id) {
            *self = Self {
                rollout: Some(rollout.id),
                canary_label: rollout.to.label().to_string(),
                stable_label: rollout.from.label().to_string(),
                ..Self::default()
            };
        }

        // The stage at 100% continues the window, because the stable version's requests in it remain the reference.
        if self.ledger.step != rollout.step {
            self.ledger.begin_step(rollout.step);
        } else if self.ledger.share != rollout.share && rollout.share < Share::ALL {
            self.ledger.restart_window();
        }
        self.ledger.share = rollout.share;
    }

    fn test(&mut self, signal: Signal) {
        let ledger = &self.ledger;
        let mut before = self.suspicions.remove(&signal).unwrap_or_default();
        let mut after = BTreeMap::new();
        let mut test = |subject: Subject, rates: &Comparison| {
            let first = (rates.latest_canary.bad > 0.0).then(Suspicion::default);
            let Some(mut suspicion) = before.remove(&subject).or(first) else { return };
            let is_alone = ledger.share == Share::ALL && !matches!(subject, Subject::Check(_));
            suspicion.add(signal, &Comparison { is_alone, ..*rates }, ledger.is_catching_up);
            if !suspicion.is_over() {
                after.insert(subject, suspicion);
            }
        };

        let populations = Populations::new(ledger, signal);
        for (population, rates) in populations.iter() {
            // A cohort that turns out to belong to another population takes its evidence along.
            let has_evidence = population == Population::Independent || rates.canary.bad > 0.0;
            if has_evidence && !matches!(signal, Signal::MuchSlower(_)) {
                test(Subject::Clients(population), rates);
            }
        }
        let counts = |account| relevant(ledger, account, signal) == Some(signal);
        for (name, account) in &ledger.paths {
            if let Some(rates) = path::compare(account, signal, &populations).filter(|_| counts(account)) {
                test(Subject::Path(name.clone()), &rates);
            }
        }
        for (name, account) in ledger.checks.iter().filter(|(_, account)| counts(account)) {
            test(Subject::Check(name.clone()), &Comparison::new(account, signal));
        }

        if !after.is_empty() {
            self.suspicions.insert(signal, after);
        }
    }

    fn follow_trends(&mut self, warm_up_seconds: u32) {
        let slow = self
            .all_suspicions()
            .filter(|(signal, _, it)| signal.is_slowness() && it.standing >= Standing::Doubtful);
        let subjects: BTreeSet<_> = slow.map(|(_, subject, _)| subject.clone()).collect();
        self.trends.retain(|subject, _| subjects.contains(subject));

        for subject in subjects {
            let (latest, stable) = match subject.account(&self.ledger) {
                Some(account) => (account.latest.canary.clone(), account.reported.stable.clone()),
                None => (
                    self.ledger.total(|account| &account.latest).canary,
                    verdict::all_paths(&self.ledger).stable,
                ),
            };
            self.trends.entry(subject).or_default().add(&latest, &stable, warm_up_seconds);
        }
    }

    /// Finds errors that come in repeated bursts, between which the sequential tests forget them.
    fn is_worse_overall(&self, signal: Signal) -> bool {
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

    /// Returns what the tests have shown to be worse.
    fn worse(&self) -> impl Iterator<Item = (Signal, &Subject)> {
        let stays_slow =
            |subject| self.is_warm && self.trends.get(subject).is_some_and(|trend| trend.stagnates);
        let sequential = self.all_suspicions().filter(move |(signal, subject, suspicion)| {
            suspicion.standing == Standing::Worse
                && (!signal.is_slowness() || (suspicion.is_rising && stays_slow(*subject)))
        });

        let overall = OVERALL
            .into_iter()
            .zip(self.worse_seconds)
            .filter(|(_, seconds)| *seconds >= WORSE_OVERALL_SECONDS);
        let overall = overall
            .map(|(outcomes, _)| (Signal::Ended(outcomes), &Subject::Clients(Population::Independent)));
        overall.chain(sequential.map(|(signal, subject, _)| (signal, subject)))
    }

    /// Describes the most telling difference: an outcome before latency, and the highest latency bound that explains much.
    fn strongest<'a>(&self, differences: impl Iterator<Item = (Signal, &'a Subject)>) -> Option<Reason> {
        let (signal, subject) = differences.max_by_key(|(signal, subject)| {
            (
                matches!(signal, Signal::Ended(_)),
                matches!(subject, Subject::Clients(_)),
                signal.latency_bound(),
            )
        })?;
        Some(verdict::with_allowance(self.describe(subject, signal), signal))
    }
}
