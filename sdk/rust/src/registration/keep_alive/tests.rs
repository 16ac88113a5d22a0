//! Runs the background task in simulated time, against a fake registry whose answers are scripted.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use kenger_testkit::with;
use kenger_types::{ApiError, ErrorCode, NodeId, NodeStatus, Revision, Timestamp};

use super::super::Registration;
use super::*;
use crate::EndpointError;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Called {
    Register,
    Heartbeat,
    Drain,
    Deregister,
}

/// The outcome of a call to the fake registry.
#[derive(Clone)]
enum Outcome {
    Fine,
    Fails(Error),
    /// Succeeds after this time.
    Slow(Duration),
}

#[derive(Clone, Default)]
struct FakeRegistry(Arc<Mutex<FakeRegistryState>>);

#[derive(Default)]
struct FakeRegistryState {
    started: Option<Instant>,
    /// All calls, with their times in milliseconds since the first one.
    calls: Vec<(u128, Called)>,
    /// The outcomes of the next calls. Later calls succeed.
    script: VecDeque<Outcome>,
    ttl_seconds: u32,
    /// A gateway always has a request in flight to the node.
    is_in_use: bool,
    /// The `if_revision` of each registration.
    conditions: Vec<Option<Revision>>,
}

impl FakeRegistry {
    fn new(ttl_seconds: u32, script: impl IntoIterator<Item = Outcome>) -> Self {
        let fake = Self::default();
        fake.with(|state| {
            state.ttl_seconds = ttl_seconds;
            state.script.extend(script);
        });
        fake
    }

    fn with<T>(&self, run: impl FnOnce(&mut FakeRegistryState) -> T) -> T {
        run(&mut self.0.lock().unwrap())
    }

    async fn call(&self, called: Called) -> Result<u32, Error> {
        let (outcome, ttl_seconds) = self.with(|state| {
            let started = *state.started.get_or_insert_with(Instant::now);
            state.calls.push((started.elapsed().as_millis(), called));
            (state.script.pop_front().unwrap_or(Outcome::Fine), state.ttl_seconds)
        });
        match outcome {
            Outcome::Fine => Ok(ttl_seconds),
            Outcome::Fails(error) => Err(error),
            Outcome::Slow(time) => {
                tokio::time::sleep(time).await;
                Ok(ttl_seconds)
            }
        }
    }

    fn calls(&self) -> Vec<(u128, Called)> {
        self.with(|state| state.calls.clone())
    }

    fn kinds(&self) -> Vec<Called> {
        self.calls().into_iter().map(|(_, called)| called).collect()
    }
}

impl Registry for FakeRegistry {
    async fn register(&self, node: &NodeRegister, _: Duration) -> Result<Node, Error> {
        self.with(|state| state.conditions.push(node.if_revision));
        self.call(Called::Register).await?;
        let (ns, host) = (node.ns.clone(), node.host.clone());
        Ok(with!(
            Node::new(NodeId(1), ns, host, node.port, Timestamp::from_unix_ms(0), Revision(1)),
            ttl_seconds = node.ttl_seconds
        ))
    }

    async fn heartbeat(&self, _: &NodeAddress, _: Duration) -> Result<HeartbeatAck, Error> {
        let ttl_seconds = self.call(Called::Heartbeat).await?;
        Ok(HeartbeatAck::new(NodeStatus::Online, ttl_seconds))
    }

    async fn drain(&self, drain: &NodeDrain) -> Result<DrainProgress, Error> {
        self.call(Called::Drain).await?;
        let drained = !self.with(|state| state.is_in_use);
        if !drained {
            tokio::time::sleep(drain.wait.unwrap().get()).await;
        }
        let (ns, host) = (drain.ns.clone(), drain.host.clone());
        let node = Node::new(NodeId(1), ns, host, drain.port, Timestamp::from_unix_ms(0), Revision(1));
        Ok(with!(DrainProgress::new(node, Vec::new()), drained = drained))
    }

    async fn deregister(&self, _: &NodeDeregister) -> Result<(), Error> {
        self.call(Called::Deregister).await.map(drop)
    }
}

fn node(ttl_seconds: Option<u32>) -> NodeRegister {
    let (ns, host, port) = ("demo".parse().unwrap(), "127.0.0.1".parse().unwrap(), 8080.try_into().unwrap());
    let ttl_seconds = ttl_seconds.map(|seconds| i64::from(seconds).try_into().unwrap());
    NodeRegister { ttl_seconds, ..NodeRegister::new(ns, host, port) }
}

fn refused(code: ErrorCode) -> Outcome {
    let endpoint = "127.0.0.1:1".parse().unwrap();
    Outcome::Fails(Error::Refused { endpoint, error: ApiError::new(code, "refused") })
}

fn unavailable() -> Outcome {
    let endpoint = "127.0.0.1:1".parse().unwrap();
    Outcome::Fails(Error::Unavailable {
        failures: vec![EndpointError { endpoint, code: None, reason: "down".to_owned() }],
    })
}

fn steady() -> KeepOptions {
    KeepOptions { jitter: 0.0, seed: Some(1), ..KeepOptions::default() }
}

async fn run_for(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

#[tokio::test(start_paused = true)]
async fn three_heartbeats_are_sent_within_a_time_to_live() {
    let fake = FakeRegistry::new(30, []);
    let _registration = Registration::start(fake.clone(), node(Some(30)), steady());
    run_for(35).await;
    assert_eq!(
        fake.calls(),
        [
            (0, Called::Register),
            (10_000, Called::Heartbeat),
            (20_000, Called::Heartbeat),
            (30_000, Called::Heartbeat)
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn a_node_without_its_own_time_to_live_soon_learns_the_default() {
    let fake = FakeRegistry::new(3, []);
    let registration = Registration::start(fake.clone(), node(None), steady());
    run_for(3).await;
    assert_eq!(
        fake.calls(),
        [
            (0, Called::Register),
            (500, Called::Heartbeat),
            (1_500, Called::Heartbeat),
            (2_500, Called::Heartbeat)
        ]
    );
    assert_eq!(registration.status().borrow().ttl, Some(Duration::from_secs(3)));
}

#[tokio::test(start_paused = true)]
async fn heartbeats_deviate_from_the_interval_by_ten_percent() {
    let mut runs = Vec::new();
    for seed in [7, 7, 8] {
        let fake = FakeRegistry::new(30, []);
        let options = KeepOptions { seed: Some(seed), ..KeepOptions::default() };
        let _registration = Registration::start(fake.clone(), node(Some(30)), options);
        run_for(300).await;
        let times: Vec<u128> = fake.calls().into_iter().map(|(at, _)| at).collect();
        for pair in times.windows(2) {
            assert!((9_000..=11_000).contains(&(pair[1] - pair[0])), "{pair:?}");
        }
        runs.push(times);
    }
    assert_eq!(runs[0], runs[1]);
    assert_ne!(runs[0], runs[2]);
}

#[tokio::test(start_paused = true)]
async fn the_interval_is_limited_to_half_of_the_time_to_live() {
    let fake = FakeRegistry::new(30, []);
    let options = KeepOptions { interval: Some(Duration::from_secs(60)), ..steady() };
    let _registration = Registration::start(fake.clone(), node(Some(30)), options);
    run_for(20).await;
    assert_eq!(fake.calls(), [(0, Called::Register), (15_000, Called::Heartbeat)]);
}

#[tokio::test(start_paused = true)]
async fn an_interval_of_zero_does_not_flood_the_registry() {
    let fake = FakeRegistry::new(30, []);
    let options = KeepOptions { interval: Some(Duration::ZERO), ..steady() };
    let _registration = Registration::start(fake.clone(), node(Some(30)), options);
    tokio::time::sleep(Duration::from_millis(250)).await;
    assert_eq!(fake.calls(), [(0, Called::Register), (100, Called::Heartbeat), (200, Called::Heartbeat)]);
}

#[tokio::test(start_paused = true)]
async fn a_failed_heartbeat_is_retried_before_the_next_one_is_due() {
    let untrusted = Outcome::Fails(Error::Untrusted { failures: Vec::new() });
    let fake = FakeRegistry::new(30, [Outcome::Fine, unavailable(), untrusted, unavailable()]);
    let registration = Registration::start(fake.clone(), node(Some(30)), steady());
    tokio::time::sleep(Duration::from_millis(10_050)).await;
    assert_eq!(registration.status().borrow().failures, 1);
    run_for(3).await;
    let calls = fake.calls();
    assert_eq!(calls.len(), 5, "{calls:?}");
    assert!(calls[4].0 < 12_000, "{calls:?}");
    let status = registration.status().borrow().clone();
    assert_eq!((status.failures, status.registrations, status.phase), (0, 1, RegistrationPhase::Registered));
    assert!(status.last_error.is_none());
}

#[tokio::test(start_paused = true)]
async fn retries_are_neither_too_frequent_nor_too_rare() {
    let fake = FakeRegistry::new(30, std::iter::repeat_n(unavailable(), 1_000));
    let _registration = Registration::start(fake.clone(), node(Some(30)), steady());
    run_for(600).await;
    let times: Vec<u128> = fake.calls().into_iter().map(|(at, _)| at).collect();
    for pair in times.windows(2) {
        assert!((100..=2_500).contains(&(pair[1] - pair[0])), "{pair:?}");
    }
    assert!(times.last().unwrap() > &597_000);
}

#[tokio::test(start_paused = true)]
async fn a_forgotten_node_is_registered_again_at_once() {
    let script = [Outcome::Fine, refused(ErrorCode::NodeNotFound), unavailable()];
    let fake = FakeRegistry::new(30, script);
    let mut wanted = node(Some(30));
    wanted.if_revision = Some(Revision(0));
    let registration = Registration::start(fake.clone(), wanted, steady());
    run_for(12).await;
    use Called::*;
    assert_eq!(fake.kinds(), [Register, Heartbeat, Register, Register]);
    assert_eq!(fake.calls()[2].0, 10_000);
    assert_eq!(registration.status().borrow().registrations, 2);
    assert_eq!(fake.with(|state| state.conditions.clone()), [Some(Revision(0)), None, None]);
}

#[tokio::test(start_paused = true)]
async fn a_refused_token_is_reported_and_retried_at_the_normal_interval() {
    let fake = FakeRegistry::new(30, std::iter::repeat_n(refused(ErrorCode::Unauthenticated), 2));
    let registration = Registration::start(fake.clone(), node(Some(30)), steady());
    let error = registration.registered().await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::Unauthenticated));
    run_for(25).await;
    assert_eq!(fake.calls(), [(0, Called::Register), (10_000, Called::Register), (20_000, Called::Register)]);
    registration.registered().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn registered_waits_for_a_registry_that_is_down() {
    let fake = FakeRegistry::new(30, [unavailable(), unavailable()]);
    let registration = Registration::start(fake.clone(), node(None), steady());
    assert_eq!(registration.status().borrow().phase, RegistrationPhase::Registering);
    registration.registered().await.unwrap();
    assert_eq!(fake.kinds(), [Called::Register; 3]);
}

#[tokio::test(start_paused = true)]
async fn stop_deregisters_without_waiting_for_the_next_heartbeat() {
    let fake = FakeRegistry::new(30, []);
    let registration = Registration::start(fake.clone(), node(Some(30)), steady());
    registration.registered().await.unwrap();
    let status = registration.status();
    registration.stop().await.unwrap();
    assert_eq!(fake.calls(), [(0, Called::Register), (0, Called::Drain), (0, Called::Deregister)]);
    assert_eq!(status.borrow().phase, RegistrationPhase::Stopped);
    run_for(60).await;
    assert_eq!(fake.calls().len(), 3, "nothing is sent after the deregistration");
}

#[tokio::test(start_paused = true)]
async fn stop_waits_for_a_pending_registration_before_it_deregisters() {
    let fake = FakeRegistry::new(30, [Outcome::Slow(Duration::from_secs(2))]);
    let registration = Registration::start(fake.clone(), node(Some(30)), steady());
    run_for(1).await;
    registration.stop().await.unwrap();
    assert_eq!(fake.calls(), [(0, Called::Register), (2_000, Called::Drain), (2_000, Called::Deregister)]);
}

#[tokio::test(start_paused = true)]
async fn stop_waits_five_seconds_for_a_node_in_use_and_sends_heartbeats_meanwhile() {
    let fake = FakeRegistry::new(6, []);
    fake.with(|state| state.is_in_use = true);
    let registration = Registration::start(fake.clone(), node(Some(6)), steady());
    registration.registered().await.unwrap();
    registration.stop().await.unwrap();
    use Called::*;
    assert_eq!(fake.kinds(), [Register, Drain, Heartbeat, Drain, Heartbeat, Drain, Heartbeat, Deregister]);
    assert_eq!(fake.calls().last().unwrap().0, 5_000);
}

#[tokio::test(start_paused = true)]
async fn a_drain_is_repeated_after_a_failure() {
    let fake = FakeRegistry::new(30, [Outcome::Fine, unavailable()]);
    let registration = Registration::start(fake.clone(), node(Some(30)), steady());
    registration.registered().await.unwrap();
    registration.stop().await.unwrap();
    use Called::*;
    assert_eq!(fake.kinds(), [Register, Drain, Heartbeat, Drain, Deregister]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_cannot_be_drained_has_time_for_its_requests_after_the_deregistration() {
    // The registry rejects the drain, for example because it has removed the token.
    for code in [ErrorCode::PathNotFound, ErrorCode::Unauthenticated] {
        let fake = FakeRegistry::new(30, [Outcome::Fine, refused(code), refused(code)]);
        let registration = Registration::start(fake.clone(), node(Some(30)), steady());
        registration.registered().await.unwrap();
        let before = Instant::now();
        assert_eq!(registration.stop().await.unwrap_err().code(), Some(code));
        assert_eq!(fake.kinds(), [Called::Register, Called::Drain, Called::Deregister]);
        assert_eq!(before.elapsed(), Duration::from_secs(5));
    }
}

#[tokio::test(start_paused = true)]
async fn stop_gives_up_after_its_timeout_if_the_registry_hangs() {
    let hangs = || Outcome::Slow(Duration::from_secs(3_600));
    let fake = FakeRegistry::new(30, [Outcome::Fine, hangs(), hangs()]);
    let registration = Registration::start(fake.clone(), node(Some(30)), steady());
    registration.registered().await.unwrap();
    let before = Instant::now();
    let error = registration.stop().await.unwrap_err();
    assert!(matches!(error, Error::StopTimedOut(_)), "{error}");
    assert_eq!(before.elapsed(), Duration::from_secs(7), "`docker stop` kills the service after ten");
}

#[tokio::test(start_paused = true)]
async fn deregistering_a_missing_node_succeeds() {
    let missing = || refused(ErrorCode::NodeNotFound);
    let fake = FakeRegistry::new(30, [Outcome::Fine, missing(), missing()]);
    let registration = Registration::start(fake.clone(), node(Some(30)), steady());
    registration.registered().await.unwrap();
    registration.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn dropping_a_registration_ends_the_heartbeats_without_deregistering() {
    let fake = FakeRegistry::new(30, []);
    drop({
        let registration = Registration::start(fake.clone(), node(Some(30)), steady());
        registration.registered().await.unwrap();
        registration
    });
    run_for(60).await;
    assert_eq!(fake.kinds(), [Called::Register]);
}
