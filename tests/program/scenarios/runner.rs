//! Runs scenarios, and checks what `kengerctl`, the clients and the webhook see.

use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use axum::{Json, Router};
use futures_util::FutureExt;
use futures_util::future::join_all;
use kenger_harness::http_client;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::clients::Clients;
use super::service::{Behavior, Service};
use crate::support::{Cluster, TOKEN, eventually, free_address, kenger};

/// Timeout for all scenarios, long enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(240);
/// Traffic before the start, from which the plan is made.
const LEAD_TIME: Duration = Duration::from_secs(10);
/// A blocked rollout is watched for this time, in which a good version would finish.
const BLOCKED_TIME: Duration = Duration::from_secs(30);
const PLANNED_TIME_MAX: Duration = Duration::from_secs(20 * 60);
const EXIT_ROLLED_BACK: i32 = 76;

pub(super) struct Scenario {
    /// Also the namespace.
    pub(super) name: &'static str,
    pub(super) v1: Behavior,
    pub(super) v2: Behavior,
    /// The status of v2's health path.
    pub(super) v2_health: u16,
    pub(super) clients: Clients,
    pub(super) incident: Option<Incident>,
    /// Flags of `rollout start` for the steps and their durations.
    pub(super) steps: &'static str,
    pub(super) flags: &'static str,
    /// The shares in the printed plan. Empty if it is not checked.
    pub(super) plan: &'static [&'static str],
    pub(super) end: End,
    pub(super) gets_may_fail: bool,
}

#[derive(Clone, Copy)]
pub(super) enum Incident {
    /// In the first step.
    CanaryDies,
    /// Once the rollout is blocked. The database is down until then.
    DatabaseRecovers,
}

pub(super) enum End {
    Done,
    /// With a part of the reason.
    Blocked(&'static str),
    /// With parts of the reason.
    RolledBack(&'static [&'static str]),
}

/// Runs all scenarios to their end, even if some fail.
pub(super) async fn run_all(scenarios: &[Scenario]) {
    let (webhook, events) = start_webhook().await;
    let mut cluster = Cluster::start(1).await;
    cluster.kill(1);
    cluster.start_member_with(1, |command| {
        command.env("KENGER_WEBHOOK_URL", format!("http://{webhook}"));
    });
    cluster.wait_until_all_ready().await;

    let deadline = Instant::now() + TIMEOUT;
    let run =
        |scenario| Run { scenario, cluster: &cluster, listen: free_address(), events: &events, deadline };
    let runs: Vec<_> = scenarios.iter().map(run).collect();
    let _gateway = start_gateway(&cluster, &runs);

    let results = join_all(runs.iter().map(|run| AssertUnwindSafe(run.play()).catch_unwind())).await;
    let failed: Vec<_> =
        scenarios.iter().zip(results).filter_map(|(it, result)| result.err().and(Some(it.name))).collect();
    assert!(failed.is_empty(), "failed scenarios: {failed:?}");
}

async fn start_webhook() -> (SocketAddr, watch::Receiver<Vec<Value>>) {
    let (sender, events) = watch::channel(Vec::new());
    let record = async move |Json(event): Json<Value>| sender.send_modify(|events| events.push(event));
    let address = free_address();
    let listener = TcpListener::bind(address).await.unwrap();
    tokio::spawn(axum::serve(listener, Router::new().fallback(record)).into_future());
    (address, events)
}

fn start_gateway(cluster: &Cluster, runs: &[Run<'_>]) -> Child {
    Command::from(kenger())
        .args(["gateway", "--registry", &cluster.api_address(1), "--workers", "1", "--cache-file", "off"])
        .args(["--admin", &free_address().to_string()])
        .args(runs.iter().map(|run| format!("--listen={}={}", run.listen, run.scenario.name)))
        .env("KENGER_GATEWAY_TOKEN", TOKEN)
        .kill_on_drop(true)
        .spawn()
        .unwrap()
}

struct Run<'a> {
    scenario: &'a Scenario,
    cluster: &'a Cluster,
    /// The gateway's address for the namespace.
    listen: SocketAddr,
    /// The webhook events of all scenarios.
    events: &'a watch::Receiver<Vec<Value>>,
    deadline: Instant,
}

impl Run<'_> {
    async fn play(&self) {
        let Scenario { name, clients, steps, flags, .. } = self.scenario;
        let outage = CancellationToken::new();
        let v1 = Service::start(self.scenario.v1, 200, outage.clone()).await;
        let v2 = Service::start(self.scenario.v2, self.scenario.v2_health, outage.clone()).await;

        self.ctl(&format!("node register {name} {} -m version=v1 --ttl 600", v1.address)).await;
        if clients.user.is_some() {
            self.ctl(&format!("split set {name} v1 --sticky header:user")).await;
        }
        let url = format!("http://{}/api/status", self.listen);
        eventually(name, async || {
            http_client().build().unwrap().get(&url).send().await.is_ok_and(|it| it.status() == 200)
        })
        .await;

        let failed_gets = Arc::new(AtomicU32::new(0));
        let _traffic =
            AbortOnDropHandle::new(tokio::spawn(clients.run(self.listen, Arc::clone(&failed_gets))));
        if !self.scenario.plan.is_empty() {
            sleep(LEAD_TIME).await;
        }
        self.check_plan(&self.ctl(&format!("rollout start {name} --to v2 {steps} {flags}")).await);
        self.ctl(&format!("node register {name} {} -m version=v2 --ttl 600", v2.address)).await;

        match self.scenario.incident {
            Some(Incident::CanaryDies) => {
                eventually(name, async || self.status().await.contains("step 1 of")).await;
                v2.stop.cancel();
            }
            Some(Incident::DatabaseRecovers) => {
                self.expect_event("blocked").await;
                outage.cancel();
            }
            None => {}
        }

        self.check_end().await;
        let failed_gets = failed_gets.load(Ordering::Relaxed);
        assert!(failed_gets == 0 || self.scenario.gets_may_fail, "{name}: {failed_gets} GET requests failed");
    }

    fn check_plan(&self, printed: &str) {
        if self.scenario.plan.is_empty() {
            return;
        }

        let rows = printed.lines().filter(|line| line.starts_with(' '));
        let shares: Vec<_> = rows.filter_map(|row| row.split_whitespace().nth(1)).collect();
        assert_eq!(shares, self.scenario.plan, "{printed}");

        let (_, total) = printed.split_once("is done about ").expect(printed);
        let (total, _) = total.split_once(" after").expect(printed);
        assert!(humantime::parse_duration(total).unwrap() <= PLANNED_TIME_MAX, "{printed}");
        println!("{printed}");
    }

    async fn check_end(&self) {
        let (kind, exit_code, parts) = match self.scenario.end {
            End::Done => ("done", 0, &[][..]),
            End::RolledBack(parts) => ("rolled_back", EXIT_ROLLED_BACK, parts),
            End::Blocked(reason) => {
                self.expect_event("blocked").await;
                sleep(BLOCKED_TIME).await;
                let status = self.status().await;
                assert!(status.contains("blocked") && status.contains(reason), "{status}");
                return;
            }
        };

        let reason = self.expect_event(kind).await;
        let (code, out, err) = self.cluster.ctl(&format!("rollout wait {}", self.scenario.name)).await;
        assert_eq!(code, exit_code, "{out}{err}");
        assert!(out.contains(&reason) && parts.iter().all(|part| reason.contains(part)), "{parts:?}: {out}");
    }

    /// Waits for a webhook event, and returns its reason. Fails if the rollout ends otherwise.
    async fn expect_event(&self, kind: &str) -> String {
        let name = self.scenario.name;
        let is_decisive = |event: &&Value| {
            event["services"][0]["ns"] == name
                && [kind, "done", "rolled_back"].iter().any(|it| event["event"] == *it)
        };
        let mut events = self.events.clone();
        let mut event = Value::Null;
        let arrived = events.wait_for(|events| {
            event = events.iter().find(is_decisive).cloned().unwrap_or_default();
            !event.is_null()
        });
        let is_in_time = timeout_at(self.deadline, arrived).await.is_ok();

        let status = self.status().await;
        assert!(is_in_time && event["event"] == kind, "expected {kind}: {status}");
        println!("{:>4.0?} {name}: {kind} {}", (self.deadline - TIMEOUT).elapsed(), event["reason"]);
        event["reason"].as_str().unwrap().to_owned()
    }

    async fn status(&self) -> String {
        self.cluster.ctl(&format!("rollout status {}", self.scenario.name)).await.1
    }

    async fn ctl(&self, line: &str) -> String {
        let (code, out, err) = self.cluster.ctl(line).await;
        assert_eq!(code, 0, "{line}: {out}{err}");
        out
    }
}
