//! Models of clients, services and defects.

use fastrand::Rng;
use kenger_judge::{Arm, Client};
use kenger_types::outcome::Outcome;
use kenger_types::rollout_plan::CHECKS_PER_SECOND;

use crate::world::{self, Response, TIMEOUT, Traffic};

pub(crate) type World = world::World<Workload>;

/// The additional fraction of all requests that a partial defect affects.
const DEFECT_FRACTION: f64 = 0.1;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Clients {
    Random,
    /// This many sticky users, whose request rates differ up to fourfold.
    Sticky(usize),
    /// 20 users, sticky or not, and one who makes 10% to 50% of the requests and always gets 404 or 500.
    Abusive,
    /// They give up at about the 95th percentile of the stable version's latency.
    Impatient,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Service {
    /// A median of 20 ms.
    Fast,
    /// A median of 6 s.
    Slow,
    /// Fast, but a fifth of the requests are long polls of up to 30 s.
    Bimodal,
    /// Bodies of up to 40 s with pauses. Clients leave a tenth of them early.
    Streaming,
    /// Fast, with 2% of 500.
    Flaky,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Defect {
    None,
    /// All requests get this status.
    Always(u16),
    /// `POST /checkout`, 2% of the requests, gets 500.
    Checkout,
    /// Three times the latency.
    Slower,
    // The others affect 10 percentage points of all requests.
    Status(u16),
    Hang,
    BrokenBody,
    StalledBody,
    /// 500, but only in the last step.
    UnderLoad,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Request {
    pub(crate) method: &'static str,
    pub(crate) path: &'static str,
    pub(crate) rank: Option<u16>,
    /// Any version responds with this status.
    pub(crate) forced_status: Option<u16>,
}

pub(crate) struct Workload {
    pub(crate) defect: Defect,
    /// Both versions respond with 500 on these paths.
    pub(crate) outage: fn(&str) -> bool,
    /// Both versions respond with this status to `/`, unless the canary has a defect.
    pub(crate) root_status: u16,
    /// Sticky users differ up to 16-fold in latency, and from 0% to 30% in 404s.
    pub(crate) has_diverse_users: bool,
    /// The ranks of sticky users; busy users appear several times.
    pub(crate) users: Vec<u16>,
    /// With its fraction of the requests.
    pub(crate) abuser: Option<(Request, f64)>,
    /// Each request is accompanied by one that has no outcome.
    pub(crate) dismisses_requests: bool,
    service: Service,
    patience: f64,
    /// The chance that a partial defect affects a request that would succeed.
    defect_chance: f64,
}

impl Workload {
    pub(crate) fn new(clients: Clients, service: Service, defect: Defect, random: &mut Rng) -> Self {
        let count = match clients {
            Clients::Sticky(count) => count,
            Clients::Abusive if random.f64() < 0.75 => 20,
            _ => 0,
        };
        let users = (0..count).flat_map(|_| vec![random.u16(..10_000); random.usize(1..=4)]).collect();
        let abuser = (clients == Clients::Abusive).then(|| {
            let kinds = [("GET", "/items/1", 404), ("GET", "/items/1", 500), ("POST", "/cart", 500)];
            let (method, path, status) = random.choice(kinds).unwrap();
            let rank = (count > 0).then(|| random.u16(..10_000));
            (Request { method, path, rank, forced_status: Some(status) }, 0.1 + 0.4 * random.f64())
        });
        let patience = match service {
            _ if clients != Clients::Impatient => f64::INFINITY,
            Service::Slow => 13.7,
            Service::Bimodal => 22.5,
            Service::Fast | Service::Streaming | Service::Flaky => 0.046,
        };

        let mut workload = Self {
            defect,
            outage: |_| false,
            root_status: 200,
            has_diverse_users: false,
            users,
            abuser,
            dismisses_requests: false,
            service,
            patience,
            defect_chance: 0.0,
        };
        let succeeds = |_: &u32| {
            workload.respond(&workload.request(random), Arm::Stable, false, random).outcome
                == Outcome::Success
        };
        workload.defect_chance = DEFECT_FRACTION * 5_000.0 / (0..5_000).filter(succeeds).count() as f64;
        workload
    }

    pub(crate) fn request(&self, random: &mut Rng) -> Request {
        if let Some((request, _)) = self.abuser.filter(|(_, fraction)| random.f64() < *fraction) {
            return request;
        }
        let (method, path) = match random.u8(..100) {
            ..30 => ("GET", "/"),
            30..80 => ("GET", "/items/42"),
            80..98 => ("POST", "/cart"),
            _ => ("POST", "/checkout"),
        };
        Request { method, path, rank: random.choice(&self.users).copied(), forced_status: None }
    }

    pub(crate) fn respond(
        &self,
        request: &Request,
        arm: Arm,
        is_last_step: bool,
        random: &mut Rng,
    ) -> Response {
        let defect = if arm == Arm::Canary { self.defect } else { Defect::None };
        let latency = match self.service {
            Service::Slow => 6.0 * log_normal(random),
            Service::Bimodal if random.f64() < 0.2 => 30.0 * random.f64(),
            _ => 0.02 * log_normal(random),
        };
        let factor = if defect == Defect::Slower { 3.0 } else { 1.0 };
        let habit = request.rank.filter(|_| self.has_diverse_users).map_or(0, usize::from);
        let latency = latency * factor * [1.0, 0.25, 0.5, 2.0, 4.0][habit % 5];
        let misses = [0.0, 0.0, 0.0, 0.01, 0.05, 0.1, 0.3][habit % 7];

        let complete = |status| Response {
            status: Some(status),
            latency,
            body: 0.0,
            pause: 0.0,
            outcome: Outcome::of_status(status),
        };
        let timeout = Response {
            status: None,
            latency: self.patience.min(TIMEOUT),
            outcome: if self.patience < TIMEOUT { Outcome::Abandoned } else { Outcome::NoResponse },
            ..complete(200)
        };
        let normal = match (request.forced_status, defect) {
            _ if latency > timeout.latency => timeout,
            (Some(status), _) | (None, Defect::Always(status)) => complete(status),
            (None, Defect::Checkout) if request.path == "/checkout" => complete(500),
            _ if (self.outage)(request.path) || (self.service == Service::Flaky && random.f64() < 0.02) => {
                complete(500)
            }
            _ if misses > 0.0 && random.f64() < misses => complete(404),
            _ if self.service == Service::Streaming => {
                let outcome = if random.f64() < 0.1 { Outcome::Interrupted } else { Outcome::Success };
                Response {
                    body: 40.0 * random.f64(),
                    pause: factor * log_normal(random),
                    outcome,
                    ..complete(200)
                }
            }
            _ if request.path == "/" => complete(self.root_status),
            _ => complete(200),
        };

        match defect {
            _ if normal.outcome != Outcome::Success || random.f64() >= self.defect_chance => normal,
            Defect::Status(status) => complete(status),
            Defect::UnderLoad if is_last_step => complete(500),
            Defect::Hang => timeout,
            Defect::BrokenBody => Response { outcome: Outcome::BrokenBody, ..normal },
            Defect::StalledBody => {
                let outcome =
                    if self.patience < TIMEOUT { Outcome::Interrupted } else { Outcome::StalledBody };
                Response { body: timeout.latency, pause: timeout.latency, outcome, ..normal }
            }
            _ => normal,
        }
    }
}

impl World {
    /// Starts a rollout with default settings, and with a synthetic check if there is no traffic.
    pub(crate) fn new(rate: u32, clients: Clients, service: Service, defect: Defect, seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        let workload = Workload::new(clients, service, defect, &mut random);
        let label = format!("seed {seed}, {rate}/s, {clients:?}, {service:?}, {defect:?}");

        let mut world = Self::start(workload, rate.into(), label, random);
        world.options.checks.extend((rate == 0).then(|| "/".parse().unwrap()));
        world
    }

    /// Returns the time at which the request ends.
    fn send(&mut self, request: &Request, arm: Arm, client: Client, began: f64) -> f64 {
        let attempt = self.begin(arm, client, request.method, request.path);
        let response = self.workload.respond(request, arm, self.rollout.is_last_step(), &mut self.random);
        let retries = self.retries(arm, client, request.method, &response);
        let retry = retries.then(|| self.workload.respond(request, Arm::Stable, false, &mut self.random));
        self.schedule(attempt, began, response, retry)
    }
}

impl Traffic for Workload {
    fn send(world: &mut World) {
        let mut time = f64::from(world.now);
        while let Some(arrival) = world.next_arrival(time) {
            time = arrival;
            let request = world.workload.request(&mut world.random);
            let (arm, client) = world.route(request.rank);
            world.send(&request, arm, client, time);
            if world.workload.dismisses_requests {
                world.begin(arm, Client::Independent, "GET", "/poll").dismiss();
            }
        }

        // One round of checks at a time, as from a single gateway.
        let request = Request { method: "GET", path: "/", rank: None, forced_status: None };
        while !world.options.checks.is_empty() && world.next_check < f64::from(world.now + 1) {
            let began = world.next_check;
            let ends = [Arm::Canary, Arm::Stable].map(|arm| world.send(&request, arm, Client::Check, began));
            world.next_check = ends.into_iter().fold(began + 1.0 / f64::from(CHECKS_PER_SECOND), f64::max);
        }
    }

    fn is_sticky(&self) -> bool {
        !self.users.is_empty()
    }
}

/// Has a median of 1 and σ = 0.5, from a sum of three uniform numbers.
pub(crate) fn log_normal(random: &mut Rng) -> f64 {
    (random.f64() + random.f64() + random.f64() - 1.5).exp()
}
