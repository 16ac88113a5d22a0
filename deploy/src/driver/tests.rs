//! Runs the driver against a real member and a fake back end, which fails or is interrupted at each step.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kenger_api::token::{Role, Token, TokenHash};
use kenger_api::{Api, ApiConfig};
use kenger_cluster::config::{Compaction, Founding, LeaseTimes, StaticMember, Timing};
use kenger_cluster::{Env, Member, MemberConfig, PeerSecret, StoreKind};
use kenger_sdk::Client;
use kenger_types::api::{NamespaceAdd, NodeDeregister, NodeRegister, RolloutRequest};
use kenger_types::{Host, MemberId, Node, ServiceVersion};
use serde_json::{from_value, json};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::registry::Registry;
use super::{Activity, Backend, Candidate, Deployment, Options, Pause, Tool, verdict};
use crate::{CommandError, Result, eventually};

const OLD: &str = "v1";
const NEW: &str = "v2";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Mode {
    Canary,
    Switch,
    StopFirst,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    /// The step finds that the version is broken.
    Version,
    /// It fails before it has an effect.
    Machine,
    /// The command is killed after it.
    Kill,
}

/// What outlasts a command. A version runs while it has a node.
struct Machine {
    registry: Registry,
    mode: Mode,
    is_complete: Cell<bool>,
    /// Stopping the new version could destroy data.
    pauses: bool,
}

struct Fake<'a> {
    machine: &'a Machine,
    version: ServiceVersion,
    is_new: bool,
    faults: &'a [(&'a str, Fault)],
    steps: &'a RefCell<Vec<&'static str>>,
    killed: CancellationToken,
}

impl Machine {
    async fn new(client: &Client, name: String, mode: Mode) -> Self {
        let registry = Registry::with_client(client.clone(), name.parse().unwrap());
        client.add_namespace(&NamespaceAdd::new(registry.namespace.clone())).await.unwrap();
        let machine = Self { registry, mode, is_complete: Cell::new(false), pauses: false };
        machine.set_running(OLD, true).await;
        machine.registry.switch_to(&OLD.parse().unwrap()).await.unwrap();
        machine
    }

    async fn set_running(&self, version: &str, is_running: bool) {
        let Registry { client, namespace } = &self.registry;
        let host: Host = if version == OLD { "127.0.0.1" } else { "127.0.0.2" }.parse().unwrap();
        let port = "9".parse().unwrap();
        if is_running {
            let metadata = from_value(json!({"version": version})).unwrap();
            let ttl_seconds = Some(600.try_into().unwrap());
            let node =
                NodeRegister { metadata, ttl_seconds, ..NodeRegister::new(namespace.clone(), host, port) };
            client.register(&node).await.unwrap();
        } else if self.running().await.contains(version) {
            client.deregister(&NodeDeregister::new(namespace.clone(), host, port)).await.unwrap();
        }
    }

    async fn running(&self) -> BTreeSet<String> {
        let nodes = self.registry.nodes().await.unwrap();
        nodes.iter().map(|node| node.metadata.version().unwrap().to_owned()).collect()
    }

    /// Returns true if only this version runs, and it has all requests.
    async fn has_settled_on(&self, version: &str) -> bool {
        let only = BTreeSet::from([version.to_owned()]);
        self.running().await == only
            && self.registry.serving().await.unwrap() == only
            && self.registry.active_rollout().await.unwrap().is_none()
    }

    /// Runs a command. Returns its steps, and its result unless it was killed.
    async fn deploy(&self, faults: &[(&str, Fault)]) -> (Vec<&'static str>, Option<Result<()>>) {
        let version: ServiceVersion = NEW.parse().unwrap();
        if self.mode == Mode::Canary && self.registry.stable_version().await.unwrap() != Some(version.clone())
        {
            // Without a gateway, only a manual rollout can start. A repeated command finds its own.
            let mut request = RolloutRequest::new(self.registry.namespace.clone(), version.clone());
            request.manual = Some(true);
            request.again = true;
            let _ = self.registry.client.start_rollout(&request).await;
        }

        let steps = RefCell::default();
        let killed = CancellationToken::new();
        let is_new = !self.running().await.contains(NEW);
        let fake = Fake { machine: self, version, is_new, faults, steps: &steps, killed: killed.clone() };
        let is_immediate = self.mode != Mode::Canary;
        let options =
            Options { is_immediate, is_rollback: false, skips_jobs: false, again: true, replace: false };
        let command = async {
            let mut deployment = Deployment::new(&self.registry, fake, options).await?;
            deployment.begin(false, &CancellationToken::new()).await?;
            let stage = deployment.establish().await?;
            deployment.conclude(stage).await
        };
        let result = killed.run_until_cancelled(Box::pin(command)).await;
        (steps.take(), result)
    }
}

impl Fake<'_> {
    async fn step(&self, name: &'static str, effect: impl Future<Output = ()>) -> Result<Option<String>> {
        self.steps.borrow_mut().push(name);
        let fault = self.faults.iter().find(|(step, _)| *step == name).map(|(_, fault)| *fault);
        if fault == Some(Fault::Machine) {
            return Err(CommandError::Other(name.to_owned()));
        }

        effect.await;
        if fault == Some(Fault::Kill) {
            self.killed.cancel();
            std::future::pending::<()>().await;
        }
        Ok(fault.map(|_| name.to_owned()))
    }

    /// Does what the leader would with a gateway.
    async fn promote(&self) {
        let registry = &self.machine.registry;
        if let Some(active) = registry.active_rollout().await.unwrap() {
            verdict::promote(registry, active.id, Duration::ZERO).await.unwrap();
        }
    }

    fn is_sound(&self, step: &str) -> bool {
        self.faults.iter().all(|(faulty, _)| *faulty != step)
    }
}

impl Backend for Fake<'_> {
    type Failure = String;

    const TOOL: Tool = Tool::Release;
    const WATCH_INTERVAL: Duration = Duration::from_millis(10);

    fn names_machine(_: &Node) -> bool {
        false
    }

    fn candidate(&self) -> Candidate {
        Candidate {
            version: self.version.clone(),
            is_new: self.is_new,
            was_complete: self.machine.is_complete.get(),
            uses_registry: true,
            expects_route: false,
            rollback_command: String::new(),
            way_forward: Some("go forward".to_owned()),
        }
    }

    fn detached(&self) -> CommandError {
        CommandError::Declined
    }

    async fn install(&mut self) -> Result<()> {
        self.step("install", async {}).await.map(drop)
    }

    async fn make_room(&mut self) -> Result<()> {
        if self.machine.mode != Mode::StopFirst {
            return Ok(());
        }
        self.step("make_room", self.machine.set_running(OLD, false)).await.map(drop)
    }

    async fn run_jobs(&mut self, _: &CancellationToken) -> Result<Option<String>> {
        self.step("run_jobs", async {}).await
    }

    async fn start(&mut self) -> Result<Option<String>> {
        self.step("start", self.machine.set_running(NEW, true)).await
    }

    async fn await_ready(&mut self, _: &BTreeSet<Host>) -> Result<Option<String>> {
        if self.machine.mode != Mode::Canary && self.is_sound("await_ready") {
            self.promote().await;
        }
        self.step("await_ready", async {}).await
    }

    async fn find_crash(&self) -> Result<Option<String>> {
        if self.is_sound("find_crash") {
            self.promote().await;
        }
        self.step("find_crash", async {}).await
    }

    async fn leave_paused(&self) -> Result<()> {
        unreachable!("there is no other machine")
    }

    async fn confirm(&mut self) -> Result<()> {
        self.step("confirm", async {}).await.map(drop)
    }

    async fn clean_up(&mut self, _: &BTreeSet<Host>) -> Result<()> {
        self.step("clean_up", self.machine.set_running(OLD, false)).await?;
        self.machine.is_complete.set(true);
        Ok(())
    }

    async fn failure(&self, problem: &str) -> String {
        problem.to_owned()
    }

    async fn explain(&self, failure: &String) -> CommandError {
        CommandError::RolloutFailed(failure.clone())
    }

    async fn pause(&mut self) -> Result<Option<Pause>> {
        self.step("pause", async {}).await?;
        Ok(self.machine.pauses.then_some(Pause {
            activity: Activity::Running,
            old: None,
            is_old_stopped: false,
            is_site: true,
            stop_command: None,
        }))
    }

    async fn begin_withdrawal(&mut self) -> Result<()> {
        self.step("begin_withdrawal", self.machine.set_running(NEW, false)).await.map(drop)
    }

    fn is_leftover(&self, _: &Node) -> bool {
        true
    }

    async fn finish_withdrawal(&mut self) -> Result<()> {
        self.step("finish_withdrawal", self.machine.set_running(OLD, true)).await.map(drop)
    }
}

/// The member runs until the test's runtime ends.
async fn start_member(directory: &TempDir) -> Client {
    let peer = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let api = listener.local_addr().unwrap().to_string();
    let config = MemberConfig {
        id: MemberId(1),
        members: vec![StaticMember {
            id: MemberId(1),
            peer: peer.local_addr().unwrap().to_string(),
            api: api.clone(),
        }],
        joins: false,
        founding: Founding::Immediately,
        bound_api: None,
        data_dir: directory.path().to_owned(),
        store: StoreKind::Sled,
        peer_secret: PeerSecret::new(&[b'5'; 64]),
        previous_peer_secret: None,
        timing: Timing::default(),
        compaction: Compaction::default(),
        lease: LeaseTimes::default(),
        feed_ring_revisions: 1_000,
    };
    let token = Token {
        name: "admin".to_owned(),
        role: Role::Admin,
        namespaces: BTreeSet::new(),
        allows_config: false,
        allows_keys: false,
        hash: TokenHash::of(b"admin"),
    };

    let member = Member::start(config, Env::system(), Box::new(peer)).await.unwrap();
    let settings = ApiConfig { tokens: vec![Arc::new(token)], ..ApiConfig::default() };
    tokio::spawn(kenger_api::serve(listener, Api::new(member, settings, CancellationToken::new())));
    let client =
        Client::builder().endpoints([api]).token("admin").timeout(Duration::from_secs(60)).build().unwrap();
    eventually(Duration::from_secs(60), async || Ok(client.readyz(client.preferred()).await?)).await.unwrap();
    client
}

/// Runs a test once for each mode, each with a source of fresh machines.
async fn in_each_mode(test: impl AsyncFn(&dyn Fn() -> Fresh)) {
    let directory = TempDir::new().unwrap();
    let client = start_member(&directory).await;
    let count = Cell::new(0);
    let run = async |mode| {
        test(&|| Fresh {
            client: client.clone(),
            name: format!("n{}", count.replace(count.get() + 1)),
            mode,
        })
        .await;
    };
    join_all([Mode::Canary, Mode::Switch, Mode::StopFirst].map(run)).await;
}

struct Fresh {
    client: Client,
    name: String,
    mode: Mode,
}

impl Fresh {
    async fn machine(self) -> Machine {
        Machine::new(&self.client, self.name, self.mode).await
    }
}

#[tokio::test]
async fn a_broken_version_is_withdrawn_at_whichever_step_it_fails() {
    in_each_mode(async |fresh| {
        for step in ["run_jobs", "start", "await_ready", "find_crash"] {
            let machine = fresh().machine().await;
            let (steps, result) = machine.deploy(&[(step, Fault::Version)]).await;
            if steps.contains(&step) {
                assert!(matches!(result, Some(Err(CommandError::RolloutFailed(_)))), "{steps:?}");
                assert!(machine.has_settled_on(OLD).await, "{steps:?}");
            } else {
                assert!(step == "find_crash" && machine.mode != Mode::Canary, "{steps:?}");
            }
        }
    })
    .await;
}

#[tokio::test]
#[ignore = "runs about 130 deployments"]
async fn a_repeated_command_succeeds_after_an_error_or_a_kill_at_any_step() {
    in_each_mode(async |fresh| {
        // Those of a good version, and those of a withdrawal.
        for cause in [None, Some(("await_ready", Fault::Version))] {
            let (all, _) = fresh().machine().await.deploy(cause.as_slice()).await;
            let steps = all.iter().skip_while(|step| cause.is_some() && **step != "pause");
            for fault in steps.flat_map(|step| [(*step, Fault::Machine), (*step, Fault::Kill)]) {
                let machine = fresh().machine().await;
                let case = format!("{:?} {cause:?} {fault:?}", machine.mode);
                let (_, result) = machine.deploy(&[cause.as_slice(), &[fault]].concat()).await;
                assert!(!matches!(result, Some(Ok(()))), "{case}");
                if fault.1 == Fault::Machine && fault.0 != "finish_withdrawal" {
                    assert!(!machine.running().await.is_empty(), "{case}");
                }

                let (steps, result) = machine.deploy(&[]).await;
                assert!(matches!(result, Some(Ok(()))), "{case}: {steps:?} {result:?}");
                assert!(machine.has_settled_on(NEW).await, "{case}: {steps:?}");
            }
        }
    })
    .await;
}

#[tokio::test]
async fn a_failure_that_needs_the_operator_is_undecided() {
    in_each_mode(async |fresh| {
        let late = ("await_ready", Fault::Version);
        let machine = Machine { pauses: true, ..fresh().machine().await };
        let (steps, result) = machine.deploy(&[late]).await;
        assert!(matches!(result, Some(Err(CommandError::Unconfirmed(text))) if text.starts_with("await_ready\nThe site is")));
        assert!(!steps.contains(&"begin_withdrawal"));

        // It waits on, and starts nothing twice.
        let (steps, _) = machine.deploy(&[]).await;
        assert!(machine.has_settled_on(NEW).await && !steps.contains(&"run_jobs"), "{steps:?}");

        let (_, result) =
            fresh().machine().await.deploy(&[late, ("finish_withdrawal", Fault::Machine)]).await;
        assert!(matches!(result, Some(Err(CommandError::Unconfirmed(text))) if text.ends_with("go forward")));

        // Without knowing whether that is safe, it stops nothing.
        let (steps, result) = fresh().machine().await.deploy(&[late, ("pause", Fault::Machine)]).await;
        assert!(!steps.contains(&"begin_withdrawal"));
        assert!(matches!(result, Some(Err(CommandError::Unconfirmed(text))) if text.contains("Nothing was withdrawn")));
    })
    .await;
}

#[tokio::test]
async fn only_the_rollout_of_a_version_that_runs_nowhere_is_aborted_as_an_orphan() {
    in_each_mode(async |fresh| {
        for (step, version, is_aborted) in
            [("run_jobs", NEW, true), ("run_jobs", "other", false), ("start", NEW, false)]
        {
            let machine = fresh().machine().await;
            machine.deploy(&[(step, Fault::Kill)]).await;
            machine.registry.abort_if_orphaned(&version.parse().unwrap()).await.unwrap();
            assert_eq!(
                machine.registry.active_rollout().await.unwrap().is_none(),
                is_aborted,
                "{step} {version}"
            );
        }
    })
    .await;
}
