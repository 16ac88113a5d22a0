//! Two gateways and a leader in simulated time. Routing, retries and the state machine are modelled; counting and deciding are
//! the product's.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use kenger_judge::{
    Arm, Attempt, CallLedger, Client, Decision, Meter, Observation, OnlineNode, StepReports, Watch, decide,
};
use kenger_types::outcome::Outcome;
use kenger_types::rollout::{Evidence, Rollout, RolloutSettings, RolloutState};
use kenger_types::rollout_options::RolloutOptions;
use kenger_types::rollout_plan;
use kenger_types::step_report::VersionHealth;
use kenger_types::{HealthPath, NodeId, ProcessId, Revision, Share, Timestamp};

/// The gateway's default response timeout. All times are in seconds.
pub(crate) const TIMEOUT: f64 = 60.0;
pub(crate) const FIRST_STABLE_NODE: u64 = 100;

/// The clients and the service.
pub(crate) trait Traffic: Sized {
    /// Begins the requests of the next second.
    fn send(world: &mut World<Self>);

    /// Returns whether the split has a sticky key.
    fn is_sticky(&self) -> bool;
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Response {
    pub(crate) status: Option<u16>,
    /// The time until the head, or until the end without one.
    pub(crate) latency: f64,
    /// The duration of the body, and its longest pause.
    pub(crate) body: f64,
    pub(crate) pause: f64,
    pub(crate) outcome: Outcome,
}

pub(crate) struct World<T> {
    pub(crate) workload: T,
    pub(crate) requests_per_second: f64,
    pub(crate) rollout: Rollout,
    pub(crate) options: RolloutOptions,
    /// The policy has automatic rollouts.
    pub(crate) is_auto: bool,
    pub(crate) canary_nodes: u64,
    pub(crate) stable_nodes: u64,
    /// The start timeout of both versions.
    pub(crate) start_seconds: u32,
    /// The numbers of the nodes that fail their health checks. Those of the stable version begin at [`FIRST_STABLE_NODE`].
    pub(crate) unhealthy: Vec<u64>,
    /// Changes the reports on their way to the leader.
    pub(crate) edit_reports: fn(&mut StepReports),
    /// Replacing it changes the leader.
    pub(crate) watch: Watch,
    pub(crate) verdict: String,
    pub(crate) changed_paths: Vec<String>,
    pub(crate) seconds_left: Option<u32>,
    pub(crate) now: u32,
    /// When the first step began.
    pub(crate) exposed_at: u32,
    step_began: u32,
    label: String,
    pub(crate) random: Rng,
    pub(crate) gateways: Vec<Meter>,
    /// Present if direct callers can report.
    pub(crate) calls: Option<CallLedger>,
    in_flight: Vec<InFlight>,
    pub(crate) next_check: f64,
}

struct InFlight {
    attempt: Attempt,
    began: f64,
    ends: f64,
    response: Response,
}

impl<T: Traffic> World<T> {
    /// Starts a rollout with default settings.
    pub(crate) fn start(workload: T, requests_per_second: f64, label: String, random: Rng) -> Self {
        let rollout = Rollout {
            id: Revision(5),
            with: Vec::new(),
            from: "v1".parse().unwrap(),
            to: "v2".parse().unwrap(),
            steps: rollout_plan::steps(requests_per_second),
            settings: RolloutSettings::default(),
            by: "ci".to_owned(),
            state: RolloutState::Waiting,
            step: 0,
            share: Share::NONE,
            reason: String::new(),
            evidence: Evidence::default(),
            started_at: Timestamp::from_unix_ms(1),
            changed_at: Timestamp::from_unix_ms(1),
        };

        Self {
            workload,
            requests_per_second,
            gateways: (0..2).map(|_| Meter::new(rollout.id, 0, 1)).collect(),
            rollout,
            options: RolloutOptions::default(),
            is_auto: false,
            canary_nodes: 10,
            stable_nodes: 10,
            start_seconds: 0,
            unhealthy: Vec::new(),
            edit_reports: |_| (),
            watch: Watch::default(),
            verdict: String::new(),
            changed_paths: Vec::new(),
            seconds_left: None,
            now: 0,
            exposed_at: 0,
            step_began: 0,
            label,
            random,
            calls: None,
            in_flight: Vec::new(),
            next_check: 0.0,
        }
    }

    /// Takes the checks and the pace of an automatic rollout.
    pub(crate) fn make_automatic(&mut self) {
        let Rollout { steps, settings, .. } = &mut self.rollout;
        *steps = rollout_plan::automatic_steps(self.requests_per_second, Share::ALL);
        (settings.step_seconds, settings.bake_seconds) =
            rollout_plan::automatic_times(self.requests_per_second);
        self.options.checks = vec!["/".parse().unwrap()];
        self.is_auto = true;
    }

    /// Runs for this many seconds, or until the rollout has ended.
    pub(crate) fn run(&mut self, seconds: u32) -> RolloutState {
        let end = self.now + seconds;
        while self.now < end && self.rollout.state.is_active() {
            T::send(self);
            self.now += 1;
            self.receive_responses();
            if let Some(decision) = self.look() {
                self.apply(decision);
            }
        }
        self.rollout.state
    }

    /// Returns the time of the next random request, if that is within the current second.
    pub(crate) fn next_arrival(&mut self, after: f64) -> Option<f64> {
        Some(after - self.random.f64().ln() / self.requests_per_second)
            .filter(|time| *time < f64::from(self.now + 1))
    }

    /// Selects the version for a client with this rank, or for an independent request.
    pub(crate) fn route(&mut self, rank: Option<u16>) -> (Arm, Client) {
        let drawn = rank.unwrap_or_else(|| self.random.u16(..10_000));
        let is_canary = drawn < self.rollout.share.get() && self.canary_nodes > 0;
        if is_canary && !self.options.diverted.is_empty() && !self.gateways.is_empty() {
            return (Arm::Stable, Client::Withdrawn);
        }
        (if is_canary { Arm::Canary } else { Arm::Stable }, rank.map_or(Client::Independent, Client::Sticky))
    }

    pub(crate) fn begin(&mut self, arm: Arm, client: Client, method: &str, path: &str) -> Attempt {
        let gateway = &self.gateways[self.random.usize(..self.gateways.len())];
        gateway.begin(0, arm, client, method.as_bytes(), path.as_bytes())
    }

    /// Returns whether a gateway would retry the request on the stable version.
    pub(crate) fn retries(&self, arm: Arm, client: Client, method: &str, response: &Response) -> bool {
        let may_retry = arm == Arm::Canary && method == "GET" && client != Client::Check;
        may_retry && response.outcome == Outcome::ServerError && !self.options.no_retry
    }

    /// Lets the response arrive in due time. Returns the time at which the request ends.
    pub(crate) fn schedule(
        &mut self,
        mut attempt: Attempt,
        began: f64,
        response: Response,
        retry: Option<Response>,
    ) -> f64 {
        let mut ends = began + response.latency + response.body;
        if let Some(retry) = retry {
            attempt.record_retry(retry.outcome == Outcome::ServerError);
            ends += retry.latency;
        }
        self.in_flight.push(InFlight { attempt, began, ends, response });
        ends
    }

    fn receive_responses(&mut self) {
        let now = f64::from(self.now);
        let advance = |request: &mut InFlight| {
            let Response { status, latency, pause, .. } = request.response;
            let age = now.min(request.ends) - request.began;
            let silence = age.min(latency).max((age - latency).min(pause));
            request.attempt.record_silence(Duration::from_micros((silence * 1e6) as u64));
            if let Some(status) = status.filter(|_| now >= request.began + latency) {
                request.attempt.record_head(status);
            }
            now >= request.ends
        };
        for request in self.in_flight.extract_if(.., advance) {
            request.attempt.finish(request.response.outcome, "127.0.0.1:8080");
        }
    }

    fn look(&mut self) -> Option<Decision> {
        let mut reports = StepReports { reporting: self.gateways.len() as u32, ..StepReports::default() };
        reports.unhealthy = self.unhealthy.iter().map(|node| (NodeId(*node), 2)).collect();
        let canary = 0..self.canary_nodes;
        let stable = FIRST_STABLE_NODE..FIRST_STABLE_NODE + self.stable_nodes;
        let health = |nodes: &Range<u64>| {
            VersionHealth::new(
                nodes.clone().filter(|node| !self.unhealthy.contains(node)).count() as u32,
                None,
            )
        };
        for (process, meter) in (1..).zip(&self.gateways) {
            let mut report = meter.report(self.now - self.step_began);
            report.canary_health = health(&canary);
            report.stable_health = health(&stable);
            reports.steps.push((ProcessId(process), report));
        }
        let node = |number: u64| OnlineNode { id: NodeId(number), address: number.to_string(), weight: 100 };
        let canary = Vec::from_iter(canary.map(node));
        self.calls.iter_mut().for_each(|calls| calls.look(&self.rollout, &canary, &mut reports));
        (self.edit_reports)(&mut reports);

        let name = &"web".parse().unwrap();
        let assessment = self.watch.look(Observation {
            name,
            rollout: &self.rollout,
            options: &self.options,
            is_sticky: self.workload.is_sticky(),
            is_auto: self.is_auto,
            reports,
            canary,
            stable: stable.map(node).collect(),
            health_paths: [&HealthPath::default()].into(),
            canary_start_seconds: self.start_seconds,
            stable_start_seconds: self.start_seconds,
        });
        self.verdict = assessment.verdict.to_string();
        self.changed_paths = assessment.changed_paths;
        self.options.diverted = assessment.diverted;
        self.seconds_left = assessment.seconds_left;
        decide(&self.rollout, &[(name, assessment.finding)])
    }

    fn apply(&mut self, decision: Decision) {
        let rollout = &mut self.rollout;
        (rollout.state, rollout.reason) = match decision {
            Decision::Advance { .. } if rollout.is_last_step() => (RolloutState::Done, String::new()),
            Decision::Advance { rest } => {
                rollout.step += 1;
                rollout.share = if rollout.is_last_step() {
                    rest.rest()
                } else {
                    rollout.steps.share(rollout.step).unwrap()
                };
                self.gateways.iter_mut().for_each(|meter| *meter = meter.next_step(rollout.step));
                self.step_began = self.now;
                if rollout.step == 1 {
                    self.exposed_at = self.now;
                }
                (RolloutState::Running, String::new())
            }
            Decision::Widen => {
                rollout.share = Share::ALL;
                (RolloutState::Running, String::new())
            }
            Decision::Block(reason) => (RolloutState::Blocked, reason.to_string()),
            Decision::Unblock if rollout.step == 0 => (RolloutState::Waiting, String::new()),
            Decision::Unblock => (RolloutState::Running, String::new()),
            Decision::RollBack(reason) => (RolloutState::RolledBack, reason.to_string()),
        };
    }
}

impl<T> fmt::Display for World<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { label, now, verdict, rollout: Rollout { state, share, .. }, .. } = self;
        write!(f, "{label}: {state} at {share} after {now}s: {verdict}")
    }
}
