//! Releases one version of a service after another: good ones, and ones that fail. The old version keeps running, so a
//! version that fails must lose its traffic, and no other must.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use kenger_types::api::{NamespaceRollouts, RolloutRequest, RolloutSelect, path};
use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::{NamespaceName, ServiceVersion};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::interface::{Workload, join_all, pause, pause_for};
use super::traffic::{
    GatewayProcess, HEARTBEAT_INTERVAL_MS, STOP_AFTER_DEREGISTRATION, deregister, keep_registered, key,
    send_requests,
};
use crate::actors::Clients;
use crate::harness::{FailureLog, Reply, Response, Service, within};
use crate::history::Floor;

const NAMESPACE: &str = "releases";
const GATEWAY: u32 = 2;
/// Together they send the 300 requests that the last step needs within some seconds.
const GATEWAY_CLIENTS: usize = 4;
const REQUEST_INTERVAL_MS: std::ops::Range<u64> = 2..12;
const STEPS: &str = "20,100";
/// The first of these steps has too few requests when its time is over, so the judge must wait for more.
const THIN_STEPS: &str = "2,100";
const STEP_SECONDS: u32 = 1;
const BAKE_SECONDS: u32 = 6;
/// Response times say nothing on a machine under faults.
const WARM_UP_SECONDS: u32 = 3_600;
const POLL_MS: std::ops::Range<u64> = 200..400;
/// A person aborts a rollout that takes longer.
const PATIENCE: Duration = Duration::from_secs(30);
const SOON_MS: std::ops::Range<u64> = 1_000..2_000;
const LATER_MS: std::ops::Range<u64> = 3_000..9_000;
const HICCUP: Duration = Duration::from_millis(500);
/// Requests of 1000 that fail if all do.
const ALL: u32 = 1_000;
/// Requests of 1000 that fail while a database of both versions has trouble.
const OUTAGE: u32 = 100;

#[derive(Debug, Default)]
pub(super) struct Rollouts;

/// The fate of a new version.
#[derive(Debug, Clone, Copy)]
enum Fate {
    Works,
    Fails,
    FailsLater,
    /// It fails for half a second in the first step, where failures weigh most. That must not end the rollout.
    Hiccup,
    HiccupLater,
    /// Some requests to both versions fail, which says nothing against the new one.
    Outage,
    /// It fails while no node of the old version is there, so its requests have no other place to go.
    OldIsGone,
}

const FATES: [Fate; 7] = [
    Fate::Works,
    Fate::Fails,
    Fate::FailsLater,
    Fate::Hiccup,
    Fate::HiccupLater,
    Fate::Outage,
    Fate::OldIsGone,
];

impl Workload for Rollouts {
    fn floor(&self, seconds: u64) -> Floor {
        Floor { acknowledged: seconds / 2, proxied: 20 * seconds, ..Floor::default() }
    }

    fn run(self: Box<Self>, clients: Clients) -> LocalBoxFuture<'static, Result<(), String>> {
        Box::pin(async move {
            let mut team = Team {
                clients,
                failures: FailureLog::default(),
                last_request: CancellationToken::new(),
                services: JoinSet::new(),
            };
            let first = team.deploy(0).await?;
            let mut gateway = GatewayProcess::start(&team.clients, GATEWAY, NAMESPACE).await?;
            let mut requests = JoinSet::new();
            for _ in 0..GATEWAY_CLIENTS {
                let (url, rng) = (gateway.url.clone(), team.clients.fork_rng());
                requests.spawn(send_requests(
                    GATEWAY,
                    url,
                    REQUEST_INTERVAL_MS,
                    team.failures.clone(),
                    rng,
                    team.clients.clone(),
                ));
            }
            team.release(first).await?;
            gateway.check(&team.clients)?;
            join_all(requests).await?;
            team.last_request.cancel();
            join_all(team.services).await?;
            gateway.stop(&team.clients).await
        })
    }
}

/// A version of the service, with one node.
struct Version {
    number: u32,
    service: Arc<Service>,
    leave: CancellationToken,
}

/// The people who write and release the service.
struct Team {
    clients: Clients,
    failures: FailureLog,
    /// Services stop after the last request, so that none fails for that reason.
    last_request: CancellationToken,
    services: JoinSet<Result<(), String>>,
}

impl Team {
    /// Starts the service in this version.
    async fn deploy(&mut self, number: u32) -> Result<Version, String> {
        let service = Arc::new(Service::start_with_log(self.failures.clone()).await?);
        let leave = CancellationToken::new();
        let version = Version { number, service: Arc::clone(&service), leave: leave.clone() };
        let mut client = self.clients.service().with_version(name(number).as_str());
        let (clients, last_request) = (self.clients.clone(), self.last_request.clone());
        self.services.spawn(async move {
            let key = key(NAMESPACE, &service);
            keep_registered(&mut client, &key, &clients, &leave, false).await;
            deregister(&mut client, &key, &clients).await;
            last_request.run_until_cancelled(sleep(STOP_AFTER_DEREGISTRATION)).await;
            drop(service);
            Ok(())
        });
        Ok(version)
    }

    /// Releases new versions until the end of the run.
    async fn release(&mut self, mut old: Version) -> Result<(), String> {
        let mut rng = self.clients.fork_rng();
        let mut fates = Vec::new();
        for number in 1.. {
            if fates.is_empty() {
                fates = FATES.to_vec();
                rng.shuffle(&mut fates);
            }
            let steps = if matches!(fates.last(), Some(Fate::Works)) { THIN_STEPS } else { STEPS };
            start_rollout(number, steps, &self.clients, &mut rng).await;
            if self.clients.stop.is_cancelled() {
                break;
            }
            let new = self.deploy(number).await?;
            if let Some(fate) = fates.pop() {
                self.meet(fate, &mut old, &new, &mut rng).await?;
            }
            let has_replaced = wait_for_end(number, &self.clients, &mut rng).await;
            [&old, &new].iter().for_each(|version| version.service.fail(0));
            let loser = if has_replaced { std::mem::replace(&mut old, new) } else { new };
            loser.leave.cancel();
        }
        Ok(())
    }

    async fn meet(
        &mut self,
        fate: Fate,
        old: &mut Version,
        new: &Version,
        rng: &mut fastrand::Rng,
    ) -> Result<(), String> {
        match fate {
            Fate::Works => {}
            Fate::Fails => new.service.fail(ALL),
            Fate::FailsLater => {
                pause(rng, LATER_MS, &self.clients).await;
                new.service.fail(ALL);
            }
            Fate::Hiccup => {
                let has_begun = async || last_rollout(&self.clients, rng).await.filter(|it| it.step > 0);
                self.clients.stop.run_until_cancelled(within(PATIENCE, has_begun)).await;
                hiccup(&new.service, &self.clients).await;
            }
            Fate::HiccupLater => {
                pause(rng, LATER_MS, &self.clients).await;
                hiccup(&new.service, &self.clients).await;
            }
            Fate::Outage => [old, new].iter().for_each(|version| version.service.fail(OUTAGE)),
            Fate::OldIsGone => {
                new.service.fail(ALL);
                pause(rng, SOON_MS, &self.clients).await;
                old.leave.cancel();
                pause(rng, LATER_MS, &self.clients).await;
                *old = self.deploy(old.number).await?;
            }
        }
        Ok(())
    }
}

async fn hiccup(service: &Service, clients: &Clients) {
    service.fail(ALL);
    pause_for(HICCUP, clients).await;
    service.fail(0);
}

fn name(number: u32) -> ServiceVersion {
    format!("v{number}").parse().expect("a valid version")
}

/// Starts a rollout. Repeats the request until the registry has it.
async fn start_rollout(number: u32, steps: &str, clients: &Clients, rng: &mut fastrand::Rng) {
    let mut body = RolloutRequest::new(namespace(), name(number));
    body.steps = Some(steps.parse().expect("valid steps"));
    body.step_seconds = Some(STEP_SECONDS);
    body.bake_seconds = Some(BAKE_SECONDS);
    body.warm_up_seconds = Some(WARM_UP_SECONDS);

    while !clients.stop.is_cancelled() {
        if last_rollout(clients, rng).await.is_some_and(|rollout| rollout.to == name(number)) {
            return;
        }
        let api = &clients.apis[rng.usize(..clients.apis.len())];
        let _: Response<serde_json::Value> = api.try_post(path::ROLLOUT_START, &body).await;
        pause(rng, POLL_MS, clients).await;
    }
}

/// Waits for the end of a rollout. Returns true if the version has replaced the old one.
async fn wait_for_end(number: u32, clients: &Clients, rng: &mut fastrand::Rng) -> bool {
    let began = Instant::now();
    while !clients.stop.is_cancelled() {
        pause(rng, HEARTBEAT_INTERVAL_MS, clients).await;
        let Some(rollout) = last_rollout(clients, rng).await else { continue };
        if rollout.to != name(number) || !rollout.state.is_active() {
            return rollout.to == name(number) && rollout.state == RolloutState::Done;
        }
        if began.elapsed() > PATIENCE {
            let body = RolloutSelect::new(namespace(), None);
            let api = &clients.apis[rng.usize(..clients.apis.len())];
            let _: Response<serde_json::Value> = api.try_post(path::ROLLOUT_ABORT, &body).await;
        }
    }
    false
}

fn namespace() -> NamespaceName {
    NAMESPACE.parse().expect("a valid name")
}

/// Returns the present rollout, or the last one.
async fn last_rollout(clients: &Clients, rng: &mut fastrand::Rng) -> Option<Rollout> {
    let api = &clients.apis[rng.usize(..clients.apis.len())];
    let query = format!("{}?ns={NAMESPACE}", path::ROLLOUT_LIST);
    let response: Response<Vec<NamespaceRollouts>> = api.try_get(&query).await;
    match response.reply {
        Reply::Acknowledged(all) => all.into_iter().next()?.rollouts.into_iter().next(),
        _ => None,
    }
}
