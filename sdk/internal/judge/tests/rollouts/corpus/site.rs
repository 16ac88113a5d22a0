//! Simulates the users, bots, checks and nodes of a scenario.

use std::collections::BTreeMap;
use std::time::Duration;

use fastrand::Rng;
use kenger_judge::{Arm, Attempt, Client, History, PageResponse, PageTest, Pattern};
use kenger_types::outcome::Outcome;
use kenger_types::reason;
use kenger_types::rollout_plan::CHECKS_PER_SECOND;

use super::file::{Cache, Endpoint, Exception, Scenario};
use crate::workload::log_normal;
use crate::world::{FIRST_STABLE_NODE, Response, TIMEOUT, Traffic, World};

const DEFAULT_MS: f64 = 25.0;
const CACHE_HIT_MS: f64 = 4.0;
const HISTORY_SECONDS: u32 = 300;
/// The requests per second of earlier visitors, if the site has none during the rollout.
const EARLIER_RATE: f64 = 0.2;
const REPLAY_TIMEOUT: f64 = 10.0;
const RESTART_SECONDS: u32 = 4;

pub(super) struct Site<'a> {
    scenario: &'a Scenario,
    endpoints: &'a [(String, [Endpoint; 2])],
    /// The rank of each user.
    users: Vec<u16>,
    /// For each bot, the seconds that its burst still lasts, and its rank.
    bursts: Vec<(u32, u16)>,
    /// When a cached entry expires, by version, node, endpoint and key.
    expiries: BTreeMap<(usize, u64, usize, u32), f64>,
    /// The canary's requests to each endpoint.
    served: Vec<f64>,
    /// The requests of each version in this second.
    load: [u32; 2],
    /// The endpoints that checks request, beginning with `/`.
    pages: Vec<(usize, PageTest)>,
    check_rounds: usize,
}

impl<'a> World<Site<'a>> {
    pub(super) fn of(scenario: &'a Scenario, endpoints: &'a [(String, [Endpoint; 2])], seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        let root = endpoints.iter().position(|(name, _)| name == "GET /");
        let checked =
            (0..endpoints.len()).filter(|index| endpoints[*index].1.iter().any(|version| version.checked));
        let pages = root.into_iter().chain(checked).map(|index| {
            let path = endpoints[index].0.strip_prefix("GET ").unwrap();
            (index, PageTest::new(Pattern::new(b"GET", path.as_bytes()).as_str().to_owned()))
        });
        let site = Site {
            pages: pages.collect(),
            scenario,
            endpoints,
            users: (0..scenario.site.users).map(|_| random.u16(..10_000)).collect(),
            bursts: vec![(0, 0); scenario.bots.len()],
            expiries: BTreeMap::new(),
            served: vec![0.0; endpoints.len()],
            load: [0; 2],
            check_rounds: 0,
        };

        let mut world = Self::start(site, scenario.site.requests_per_second, format!("seed {seed}"), random);
        world.stable_nodes = scenario.nodes.v1.unwrap_or(2);
        world.canary_nodes = scenario.nodes.v2.unwrap_or(2);
        if scenario.site.auto_rollout {
            world.make_automatic();
            world.record_history();
        }
        world
    }

    fn record_history(&mut self) {
        let mut history = History::default();
        let rate = self.requests_per_second.max(EARLIER_RATE);
        let steady = (0..(f64::from(HISTORY_SECONDS) * rate) as u32).map(|_| 0);
        let rushes = Vec::from_iter((0..HISTORY_SECONDS).flat_map(|second| 0..self.rush(second)));
        for load in steady.chain(rushes) {
            self.workload.load = [load; 2];
            let Some(index) = self.choose_endpoint(Arm::Stable) else { return };
            let rank = self.random.choice(&self.workload.users).copied();
            let client = rank.map_or(Client::Independent, Client::Sticky);
            let (response, fault) = self.respond(index, Arm::Stable, client, -1.0);

            let (name, versions) = &self.workload.endpoints[index];
            let (method, path) = name.rsplit_once(' ').unwrap();
            let mut attempt = history.begin(method.as_bytes(), path.as_bytes(), Duration::ZERO);
            self.annotate(&mut attempt, &versions[Arm::Stable as usize], fault);
            attempt.record_silence(Duration::from_secs_f64(response.latency.max(response.pause)));
            if let Some(status) = response.status {
                attempt.record_head(status);
            }
            attempt.finish(response.outcome, "");
        }
        self.gateways[0].set_history(&history);
    }

    /// Returns the number of additional requests in a second.
    fn rush(&self, second: u32) -> u32 {
        let rush = self.workload.scenario.site.rush.as_ref();
        rush.filter(|rush| second.is_multiple_of(rush.every)).map_or(0, |rush| rush.requests)
    }

    fn send_users(&mut self) {
        self.workload.load = [0; 2];
        let mut time = f64::from(self.now);
        let mut rush = 0..self.rush(self.now);
        while let Some(arrival) = rush.next().map(|_| time).or_else(|| self.next_arrival(time)) {
            time = arrival;
            let rank = self.random.choice(&self.workload.users).copied();
            let (arm, client) = self.route(rank);
            let index = self.choose_endpoint(arm).unwrap();
            self.request(index, arm, client, time);
        }
    }

    fn choose_endpoint(&mut self, arm: Arm) -> Option<usize> {
        let mut weights = self.workload.endpoints.iter().map(|(_, versions)| versions[arm as usize].weight);
        let mut rest = self.random.f64() * weights.clone().sum::<f64>();
        weights.position(|weight| {
            rest -= weight;
            rest < 0.0
        })
    }

    fn annotate(&mut self, attempt: &mut Attempt, endpoint: &Endpoint, fault: Option<&String>) {
        if let Some(fault) = fault {
            attempt.record_fault(reason::verbatim(fault));
        }
        if endpoint.sent_back_percent.is_some_and(|percent| self.random.u8(..100) < percent) {
            attempt.record_sent_back();
        }
    }

    fn send_bots(&mut self) {
        for (index, bot) in self.workload.scenario.bots.iter().enumerate() {
            let burst = &mut self.workload.bursts[index];
            if burst.0 == 0 && self.random.u32(..bot.every) == 0 {
                *burst = (bot.seconds, self.random.u16(..10_000));
            }
            let Some(rest) = burst.0.checked_sub(1) else { continue };
            burst.0 = rest;

            let rank = bot.cookies.then_some(burst.1);
            for _ in 0..bot.burst / bot.seconds {
                let (arm, client) = self.route(rank);
                let (method, attempt) = self.begin_named(&bot.request, arm, client);
                let response = complete(bot.status, 0.005);
                let retry = self.retries(arm, client, method, &response).then_some(response);
                self.schedule(attempt, self.now.into(), response, retry);
            }
        }
    }

    /// Requests `/` in every fourth round, and whenever no other page is due.
    fn send_checks(&mut self) {
        let endpoints = self.workload.endpoints;
        while self.next_check < f64::from(self.now + 1) {
            let began = self.next_check;
            let now = Duration::from_secs_f64(began);
            let Site { pages, check_rounds, .. } = &self.workload;
            let due = (1..pages.len()).find(|page| check_rounds % 4 > 0 && pages[*page].1.is_due(now));
            let page = due.unwrap_or(0);
            let index = pages[page].0;

            let responses = [Arm::Canary, Arm::Stable].map(|arm| {
                let (Response { outcome, status, latency, .. }, fault) =
                    self.respond(index, arm, Client::Check, began);
                let duration = Duration::from_secs_f64(latency.min(REPLAY_TIMEOUT));
                PageResponse { outcome, status, duration, fault: fault.map(reason::verbatim), change: None }
            });
            self.workload.pages[page].1.record(&responses, &self.rollout, &self.options, now);

            let slowest = responses[0].duration.max(responses[1].duration).as_secs_f64();
            self.next_check += (2.0 * slowest).max(1.0 / f64::from(CHECKS_PER_SECOND));
            self.workload.check_rounds += 1;
            if page == 0 {
                for counted in
                    endpoints.iter().position(|(name, _)| name == "assets of /").into_iter().chain([index])
                {
                    self.request(counted, Arm::Canary, Client::Check, began);
                    self.request(counted, Arm::Stable, Client::Check, began);
                }
            }
        }
        self.gateways[0]
            .set_pages(self.workload.pages.iter().map(|(_, test)| test.report(&self.options)).collect());
    }

    fn update_nodes(&mut self) {
        let nodes = &self.workload.scenario.nodes;
        self.unhealthy =
            (0..nodes.unhealthy).chain(FIRST_STABLE_NODE..FIRST_STABLE_NODE + nodes.v1_unhealthy).collect();
        // Only the canary's health checks happen to fail often enough.
        if nodes.stalls.iter().any(|[from, until]| (from + 10..until + 4).contains(&self.now)) {
            self.unhealthy.extend(0..self.canary_nodes);
        }
        if nodes.crashing > 0 && self.now % nodes.crash_every >= nodes.crash_every - RESTART_SECONDS {
            let node = u64::from(self.now / nodes.crash_every) % nodes.crashing;
            self.unhealthy.push(node);
            self.unhealthy.extend(nodes.v1_too.then_some(FIRST_STABLE_NODE + node));
        }
    }

    /// Also returns the method.
    fn begin_named<'b>(&mut self, name: &'b str, arm: Arm, client: Client) -> (&'b str, Attempt) {
        let (method, path) = name.rsplit_once(' ').unwrap();
        let path = match path.split_once("{word}") {
            Some((start, end)) => {
                let word: String = (0..6).map(|_| self.random.lowercase()).collect();
                &format!("{start}{word}{end}")
            }
            None => path,
        };
        (method, self.begin(arm, client, method, path))
    }

    fn request(&mut self, index: usize, arm: Arm, client: Client, began: f64) {
        let (name, versions) = &self.workload.endpoints[index];
        let (method, mut attempt) = self.begin_named(name, arm, client);
        if versions[arm as usize].diverted {
            attempt.dismiss();
            return;
        }

        let (response, fault) = self.respond(index, arm, client, began);
        self.annotate(&mut attempt, &versions[arm as usize], fault);
        let retries = self.retries(arm, client, method, &response);
        let retry = retries.then(|| self.respond(index, Arm::Stable, client, began).0);
        self.schedule(attempt, began, response, retry);
    }

    fn respond(
        &mut self,
        index: usize,
        arm: Arm,
        client: Client,
        time: f64,
    ) -> (Response, Option<&'a String>) {
        let Site { scenario, endpoints, .. } = self.workload;
        let endpoint = &endpoints[index].1[arm as usize];
        let load_percent = f64::from(self.rollout.share.get()) / 100.0;
        let capacity = scenario.nodes.capacity_percent.filter(|_| arm == Arm::Canary);
        self.workload.load[arm as usize] += 1;
        let is_overloaded =
            scenario.nodes.requests_max.is_some_and(|max| self.workload.load[arm as usize] > max);
        if is_overloaded || capacity.is_some_and(|capacity| self.random.f64() * load_percent > capacity) {
            return (complete(503, 0.002), None);
        }

        let exception = endpoint.but.as_ref().filter(|exception| self.applies(exception, client, time));
        let status = exception.and_then(|it| it.status).or(endpoint.status).unwrap_or(200);
        let fault = exception.and_then(|it| it.fault.as_ref()).or(endpoint.fault.as_ref());
        let mut ms = exception.and_then(|it| it.ms).or(endpoint.ms).unwrap_or(DEFAULT_MS);
        if endpoint.cache.as_ref().is_some_and(|cache| self.is_cached(cache, index, arm, time)) {
            ms = CACHE_HIT_MS;
        }
        if let Some(cold) = &endpoint.cold {
            ms *= cold.factor.powf((1.0 - self.workload.served[index] / cold.requests).max(0.0));
            self.workload.served[index] += 1.0;
        }

        let mut response = complete(status, ms / 1_000.0 * log_normal(&mut self.random));
        if let Some([_, until]) =
            scenario.nodes.stalls.iter().find(|[from, until]| (*from..*until).contains(&(time as u32)))
        {
            response.latency += f64::from(*until) - time;
        }
        let patience = scenario.site.patience.filter(|_| client != Client::Check).unwrap_or(TIMEOUT);
        if response.latency > patience {
            let outcome = if patience < TIMEOUT { Outcome::Abandoned } else { Outcome::NoResponse };
            response = Response { status: None, latency: patience, outcome, ..response };
        } else if let Some(stream) = &endpoint.stream {
            let body = stream.seconds * log_normal(&mut self.random);
            response = Response { body, pause: stream.pause, outcome: Outcome::Interrupted, ..response };
        }
        (response, fault)
    }

    fn applies(&mut self, exception: &Exception, client: Client, time: f64) -> bool {
        let is_among = |percent| matches!(client, Client::Sticky(rank) if rank * 6 % 101 < percent);
        exception.during.is_none_or(|[from, until]| (from..until).contains(&time))
            && exception.users_percent.is_none_or(is_among)
            && exception.percent.is_none_or(|percent| self.random.f64() * 100.0 < percent)
    }

    /// Looks up a key in the cache of one node, and adds it. Keys follow Zipf's law. The stable version's caches start warm.
    fn is_cached(&mut self, cache: &Cache, index: usize, arm: Arm, time: f64) -> bool {
        let key = f64::from(cache.keys + 1).powf(self.random.f64()) as u32;
        let node = self.random.u64(..[self.canary_nodes, self.stable_nodes][arm as usize]);
        let initial = if arm == Arm::Stable { self.random.f64() * cache.seconds } else { 0.0 };

        let expiry = self.workload.expiries.entry((arm as usize, node, index, key)).or_insert(initial);
        let is_hit = time < *expiry;
        if !is_hit {
            *expiry = time + cache.seconds;
        }
        is_hit
    }
}

impl Traffic for Site<'_> {
    fn send(world: &mut World<Self>) {
        world.update_nodes();
        world.send_users();
        world.send_bots();
        if world.is_auto {
            world.send_checks();
        }
    }

    /// Users are sticky by the gateway's cookie.
    fn is_sticky(&self) -> bool {
        false
    }
}

fn complete(status: u16, latency: f64) -> Response {
    Response { status: Some(status), latency, body: 0.0, pause: 0.0, outcome: Outcome::of_status(status) }
}
