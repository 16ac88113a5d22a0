//! Two gateways and a leader in simulated time. Routing, retries and the state machine are modelled; counting and deciding are
//! the product's.

use std::fmt;
use std::time::Duration;

use fastrand::Rng;
use kenger_judge::{
    Arm, Attempt, Client, Decision, Meter, Observation, StepReports, VersionNodes, Watch, decide,
};
use kenger_types::outcome::Outcome;
use kenger_types::rollout::{Evidence, Rollout, RolloutSettings, RolloutState};
use kenger_types::rollout_options::RolloutOptions;
use kenger_types::rollout_plan::{self, CHECKS_PER_SECOND};
use kenger_types::step_report::VersionHealth;
use kenger_types::{NodeId, ProcessId, Revision, Share, Timestamp};

use crate::workload::{Clients, Defect, Request, Response, Service, Workload};

pub(crate) struct World {
    pub(crate) workload: Workload,
    pub(crate) requests_per_second: f64,
    /// Each request is accompanied by one that has no outcome.
    pub(crate) dismisses_requests: bool,
    pub(crate) rollout: Rollout,
    pub(crate) options: RolloutOptions,
    /// The policy has automatic rollouts.
    pub(crate) is_auto: bool,
    pub(crate) canary_nodes: u64,
    pub(crate) stable_nodes: u64,
    /// Changes the reports on their way to the leader.
    pub(crate) edit_reports: fn(&mut StepReports),
    /// Replacing it changes the leader.
    pub(crate) watch: Watch,
    pub(crate) verdict: String,
    pub(crate) now: u32,
    /// When the first step began.
    pub(crate) exposed_at: u32,
    step_began: u32,
    /// The arguments of [`World::new`].
    label: String,
    random: Rng,
    gateways: Vec<Meter>,
    in_flight: Vec<InFlight>,
    next_check: f64,
}

struct InFlight {
    attempt: Attempt,
    began: f64,
    ends: f64,
    response: Response,
}

impl World {
    /// Starts a rollout with default settings, and with a synthetic check if there is no traffic.
    pub(crate) fn new(rate: u32, clients: Clients, service: Service, defect: Defect, seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        let rollout = Rollout {
            id: Revision(5),
            with: Vec::new(),
            from: "v1".parse().unwrap(),
            to: "v2".parse().unwrap(),
            steps: rollout_plan::steps(rate.into()),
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
        let mut options = RolloutOptions::default();
        options.checks.extend((rate == 0).then(|| "/".parse().unwrap()));

        Self {
            workload: Workload::new(clients, service, defect, &mut random),
            requests_per_second: rate.into(),
            dismisses_requests: false,
            gateways: (0..2).map(|_| Meter::new(rollout.id, 0, 1)).collect(),
            rollout,
            options,
            is_auto: false,
            canary_nodes: 10,
            stable_nodes: 10,
            edit_reports: |_| (),
            watch: Watch::default(),
            verdict: String::new(),
            now: 0,
            exposed_at: 0,
            step_began: 0,
            label: format!("seed {seed}, {rate}/s, {clients:?}, {service:?}"),
            random,
            in_flight: Vec::new(),
            next_check: 0.0,
        }
    }

    /// Runs for this many seconds, or until the rollout has ended.
    pub(crate) fn run(&mut self, seconds: u32) -> RolloutState {
        let end = self.now + seconds;
        while self.now < end && self.rollout.state.is_active() {
            self.send_requests();
            self.send_checks();
            self.now += 1;
            self.receive_responses();
            if let Some(decision) = self.look() {
                self.apply(decision);
            }
        }
        self.rollout.state
    }

    fn send_requests(&mut self) {
        let mut time = f64::from(self.now);
        loop {
            time -= self.random.f64().ln() / self.requests_per_second;
            if time >= f64::from(self.now + 1) {
                return;
            }
            let request = self.workload.request(&mut self.random);
            let rank = request.rank.unwrap_or_else(|| self.random.u16(..10_000));
            let is_canary = rank < self.rollout.share.get() && self.canary_nodes > 0;
            let arm = if is_canary { Arm::Canary } else { Arm::Stable };
            self.send(&request, arm, request.rank.map_or(Client::Independent, Client::Sticky), time);
            if self.dismisses_requests {
                self.gateways[0].begin(0, arm, Client::Independent, b"GET", b"/poll").dismiss();
            }
        }
    }

    /// One round at a time, as from a single gateway.
    fn send_checks(&mut self) {
        let request = Request { method: "GET", path: "/", rank: None, forced_status: None };
        while !self.options.checks.is_empty() && self.next_check < f64::from(self.now + 1) {
            let began = self.next_check;
            let ends = [Arm::Canary, Arm::Stable].map(|arm| self.send(&request, arm, Client::Check, began));
            self.next_check = ends.into_iter().fold(began + 1.0 / f64::from(CHECKS_PER_SECOND), f64::max);
        }
    }

    /// Returns the time at which the request ends.
    fn send(&mut self, request: &Request, arm: Arm, client: Client, began: f64) -> f64 {
        let gateway = &self.gateways[self.random.usize(..self.gateways.len())];
        let mut attempt = gateway.begin(0, arm, client, request.method.as_bytes(), request.path.as_bytes());
        let response = self.workload.respond(request, arm, self.rollout.is_last_step(), &mut self.random);
        let mut ends = began + response.latency + response.body;

        let may_retry = arm == Arm::Canary && request.method == "GET" && client != Client::Check;
        if may_retry && response.outcome == Outcome::ServerError && !self.options.no_retry {
            let retry = self.workload.respond(request, Arm::Stable, false, &mut self.random);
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
        let mut reports = StepReports { reporting: 2, ..StepReports::default() };
        for (process, meter) in (1..).zip(&self.gateways) {
            let mut report = meter.report(self.now - self.step_began);
            report.canary_health = VersionHealth::new(self.canary_nodes as u32, None);
            report.stable_health = VersionHealth::new(self.stable_nodes as u32, None);
            reports.steps.push((ProcessId(process), report));
        }
        (self.edit_reports)(&mut reports);

        let name = &"web".parse().unwrap();
        let nodes = |first: u64, count: u64| VersionNodes {
            online: (first..first + count).map(NodeId).collect(),
            weight: count * 100,
        };
        let assessment = self.watch.look(Observation {
            name,
            rollout: &self.rollout,
            options: &self.options,
            is_sticky: !self.workload.users.is_empty(),
            is_auto: self.is_auto,
            reports,
            canary: nodes(0, self.canary_nodes),
            stable: nodes(100, self.stable_nodes),
        });
        self.verdict = assessment.verdict.to_string();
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

impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { label, now, verdict, rollout: Rollout { state, step, .. }, .. } = self;
        write!(f, "{label}, {:?}: {state} in step {step} after {now}s: {verdict}", self.workload.defect)
    }
}
