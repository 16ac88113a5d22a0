//! Sums the reports of a rollout's direct callers into one report, like that of a gateway. Reads no clock.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use kenger_types::calls::{CallGroup, CallReport, Method};
use kenger_types::outcome::{Counter, Counts, LATENCY_BOUNDS, Outcome};
use kenger_types::reason::{self, Reason, code};
use kenger_types::rollout::Rollout;
use kenger_types::step_report::{CohortCounts, PathCounts, StepReport};
use kenger_types::{NodeId, ProcessId, Revision};
use serde::{Deserialize, Serialize};

use super::add_detail;
use super::cohort::INDEPENDENT;
use super::meter::HANGING;
use super::observation::{OnlineNode, StepReports};
use crate::{Arm, DEAD_SECONDS, add_example};

/// Stands for all callers among the processes of gateways.
pub(crate) const CALLERS: ProcessId = ProcessId(u128::MAX);
/// The reports of further processes are dropped.
const PROCESSES_MAX: usize = 20_000;
/// A process with a call in flight reports every few seconds, except during an election. After this time, it has probably ended.
const SILENT_SECONDS: u32 = 8;
/// A process is remembered for this long after its last report, so that a retry counts once.
const REMEMBERED_SECONDS: u32 = 30;
/// Maximum number of processes and of their groups of calls in a [copy](CallLedger::for_followers), which then has up to 70 kB of them.
const COPIED_ITEMS_MAX: usize = 512;

/// A caller avoids a node for ten seconds after a failed connection. So the canary still has a dead node until none has failed for
/// this long.
const UNREACHABLE_MEMORY_SECONDS: u32 = 15;
/// Ends the name under which the calls with one method are compared.
const NAME_SUFFIX: &str = " (direct calls)";

/// Returns whether this is the name of direct calls, rather than a path pattern.
pub(crate) fn is_direct(name: &str) -> bool {
    name.ends_with(NAME_SUFFIX)
}

/// The direct calls of one rollout. The leader sends it to the other members, so that the evidence outlasts a failover.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CallLedger {
    rollout: Revision,
    step: u8,
    /// The number of looks in that step.
    seconds: u32,
    ended: Sums,
    processes: BTreeMap<ProcessId, Process>,
    startup: Startup,
    /// The rollout has been blocked because of direct callers ever since this ledger began.
    #[serde(default)]
    is_inherited: bool,
    /// The number of processes that this copy lacks.
    #[serde(default)]
    omitted_processes: usize,
}

/// Many programs register before they listen, and no health check keeps callers away meanwhile. So while the canary has a new node,
/// a refused connection does not count if the caller has turned to another node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Startup {
    newest_node: Option<NodeId>,
    seconds_left: u32,
    /// Such calls since the last look, which may not have known their node.
    rerouted: Vec<CallGroup>,
    /// Some have not counted.
    has_excused: bool,
    /// The looks since the first and the last of a series of those that count.
    #[serde(default)]
    unreachable: Option<(u32, u32)>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Process {
    seq: u64,
    /// The number of looks since its last report.
    silence: u32,
    in_flight: Vec<CallGroup>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Sums {
    /// By the step in which the calls began, and by [`Arm`].
    steps: BTreeMap<u8, [Counts; 2]>,
    methods: BTreeMap<Method, PathCounts>,
}

impl CallLedger {
    pub fn new(rollout: &Rollout) -> Self {
        Self {
            rollout: rollout.id,
            step: rollout.step,
            seconds: 0,
            ended: Sums::default(),
            processes: BTreeMap::new(),
            startup: Startup::default(),
            is_inherited: true,
            omitted_processes: 0,
        }
    }

    /// Returns a copy of bounded size. A process that it lacks tells a new leader its calls in flight within seconds, unless it is
    /// killed first. So those come first that may have been killed: with a hanging call, and silent for the longest time.
    #[must_use]
    pub fn for_followers(&self) -> Self {
        let hanging = CallGroup::latency_of(HANGING);
        let mut processes = Vec::from_iter(&self.processes);
        processes.sort_by_cached_key(|(_, process)| {
            Reverse(process.in_flight.iter().any(|group| group.latency >= hanging).then_some(process.silence))
        });

        let mut items = 0;
        let fitting = processes.into_iter().take_while(|(_, process)| {
            items += 1 + process.in_flight.len();
            items <= COPIED_ITEMS_MAX
        });
        let processes: BTreeMap<_, _> = fitting.map(|(id, process)| (*id, process.clone())).collect();
        Self {
            omitted_processes: self.processes.len() - processes.len(),
            processes,
            ended: self.ended.clone(),
            startup: self.startup.clone(),
            ..*self
        }
    }

    /// Returns whether direct callers have blocked the rollout before this ledger began, as after a restart of all members. Must be
    /// called once a second, with the reason of the block, if there is one.
    pub fn inherits(&mut self, block: Option<&Reason>) -> bool {
        let codes = [
            code::by_direct_calls,
            code::direct_calls_lost,
            code::unreported_calls,
            code::calls_without_status,
        ];
        self.is_inherited &= block.is_some_and(|block| codes.iter().any(|code| block.has(code)));
        self.is_inherited
    }

    pub fn is_about(&self, rollout: &Rollout) -> bool {
        self.rollout == rollout.id
    }

    pub fn is_empty(&self) -> bool {
        !self.has_outcomes() && self.processes.is_empty()
    }

    pub fn has_outcomes(&self) -> bool {
        !self.ended.steps.is_empty()
    }

    /// Includes those that have just ended.
    pub fn reporting_processes(&self) -> usize {
        self.processes.len() + self.omitted_processes
    }

    /// Ignores a report that is repeated, overtaken, or about another rollout.
    pub fn record(&mut self, rollout: &Rollout, report: &CallReport) {
        let is_new = match self.processes.get(&report.process) {
            Some(known) => report.seq > known.seq,
            None => self.processes.len() < PROCESSES_MAX,
        };
        if !is_new || report.rollout != self.rollout {
            return;
        }

        let mut in_flight = Vec::new();
        for group in report.calls.iter().filter(|group| group.step <= rollout.step) {
            match group.outcome {
                // A stopped node of the stable version must not excuse the failures of the canary.
                Some(_) if group.rerouted && group.version == Arm::Stable => {}
                Some(_) if group.rerouted => self.startup.rerouted.push(*group),
                Some(_) => self.ended.add(group),
                None => in_flight.push(*group),
            }
        }

        self.processes.insert(report.process, Process { seq: report.seq, silence: 0, in_flight });
    }

    /// Adds all calls so far to the reports of gateways. Must be called once a second.
    pub fn look(&mut self, rollout: &Rollout, canary: &[OnlineNode], reports: &mut StepReports) {
        let is_same_step = std::mem::replace(&mut self.step, rollout.step) == rollout.step;
        self.seconds = if is_same_step { self.seconds.saturating_add(1) } else { 1 };
        self.omitted_processes = 0;
        self.age_processes();
        self.startup.look(rollout, canary).iter().for_each(|group| self.ended.add(group));

        let mut sums = self.ended.clone();
        self.processes.values().flat_map(|process| &process.in_flight).for_each(|group| sums.add(group));

        let mut report = StepReport::new(self.rollout, self.step, self.seconds);
        report.cohorts.extend(sums.cohort(self.step));
        report.paths = sums.methods.into_values().collect();
        reports.calls = Some(report);
        reports.is_canary_starting = self.startup.has_excused;
        reports.canary_unreachable_seconds = self.startup.unreachable.map(|(first, last)| first - last);
    }

    /// A server kills a worker whose call hangs, so such a call remains as abandoned. A younger one has probably just ended unreported.
    fn age_processes(&mut self) {
        let hanging = CallGroup::latency_of(HANGING);
        self.processes.retain(|_, process| {
            process.silence += 1;
            if process.silence > SILENT_SECONDS {
                for group in process.in_flight.drain(..).filter(|group| group.latency >= hanging) {
                    let outcome =
                        if group.status.is_some() { Outcome::Interrupted } else { Outcome::Abandoned };
                    self.ended.add(&CallGroup { outcome: Some(outcome), ..group });
                }
            }

            process.silence <= REMEMBERED_SECONDS
        });
    }
}

impl Startup {
    /// Returns the rerouted calls that count.
    fn look(&mut self, rollout: &Rollout, canary: &[OnlineNode]) -> Vec<CallGroup> {
        let newest_node = canary.iter().map(|node| node.id).max();
        self.seconds_left = self.seconds_left.saturating_sub(1);
        if newest_node > self.newest_node {
            self.newest_node = newest_node;
            self.seconds_left = rollout.settings.warm_up_seconds.max(DEAD_SECONDS);
        }

        let rerouted = std::mem::take(&mut self.rerouted);
        let is_starting = self.seconds_left > 0;
        self.has_excused = is_starting && (self.has_excused || !rerouted.is_empty());
        let counted = if is_starting { Vec::new() } else { rerouted };

        let aged = self.unreachable.map(|(first, last)| (first.saturating_add(1), last + 1));
        self.unreachable = match counted.is_empty() {
            true => aged.filter(|(_, last)| *last <= UNREACHABLE_MEMORY_SECONDS),
            false => Some((aged.map_or(0, |(first, _)| first), 0)),
        };
        counted
    }
}

impl Sums {
    fn add(&mut self, group: &CallGroup) {
        let counts = counts(group);
        self.steps.entry(group.step).or_default()[group.version as usize].add(&counts);

        let path = self.methods.entry(group.method).or_insert_with(|| {
            let mut path = PathCounts::default();
            path.pattern = format!("{}{NAME_SUFFIX}", group.method.as_str());
            path
        });
        let (sum, statuses) = match group.version {
            Arm::Canary => (&mut path.canary, &mut path.canary_statuses),
            Arm::Stable => (&mut path.stable, &mut path.stable_statuses),
        };
        sum.add(&counts);
        group.status.into_iter().for_each(|status| add_example(statuses, status));

        if let Some(outcome) =
            group.outcome.filter(|it| *it != Outcome::Success && group.version == Arm::Canary)
        {
            let detail = add_detail(&mut path.details, outcome, group.status, INDEPENDENT as u8);
            if outcome == Outcome::ServerError && group.status.is_some_and(|status| status < 500) {
                detail.fault = Some(reason::marked_failed());
            }
        }
    }

    /// Each call gets its version at random, so all are in one cohort.
    fn cohort(&self, step: u8) -> Option<CohortCounts> {
        let mut cohort = CohortCounts::default();
        cohort.cohort = INDEPENDENT as u8;
        [cohort.canary, cohort.stable] = self.steps.get(&step).cloned().unwrap_or_default();
        for (_, [canary, stable]) in self.steps.range(..step) {
            cohort.baseline.add(stable);
            cohort.baseline_of += canary.get(Counter::Requests) + stable.get(Counter::Requests);
        }
        (!self.steps.is_empty()).then_some(cohort)
    }
}

/// Counts as the meter of a gateway would.
fn counts(group: &CallGroup) -> Counts {
    use Outcome::{Abandoned, ClientError, NoResponse, ServerError};

    let mut counts = Counts::ZERO;
    let mut count = |counter| counts.increase(counter, group.count.into());
    count(Counter::Requests);
    if let Some(outcome) = group.outcome {
        count(Counter::Ended(outcome));
    }
    // A long response counts from its head on. Otherwise, a version whose share has just grown would show mostly its quick errors.
    let is_accepted = match group.outcome {
        None => group.status.is_some_and(|status| status < 400),
        Some(outcome) => !matches!(outcome, ClientError | ServerError | NoResponse | Abandoned),
    };
    if is_accepted {
        count(Counter::Accepted);
    }
    if (group.outcome, group.status) == (Some(Outcome::Success), None) {
        count(Counter::Unconfirmed);
    }
    if !matches!(group.outcome, Some(ClientError | ServerError)) {
        (0..group.latency.min(LATENCY_BOUNDS)).map(Counter::SlowerThan).for_each(count);
    }
    counts
}
