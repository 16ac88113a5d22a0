//! A cluster of `kenger serve` processes.

use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use nix::sys::signal::Signal;
use tempfile::TempDir;

use super::binary::{command_of, ctl_command, kenger};
use super::client::{Api, TcpTransport, Tls};
use super::member::{MemberHost, MemberId, free_ip};
use super::process::{Process, limit_open_files};
use super::settings::Settings;
use super::wait::{eventually, eventually_some};

/// A member is ready within this time after its start, also on a busy machine.
const READY_LIMIT: Duration = Duration::from_secs(30);
/// A member ends within this time after SIGTERM.
const STOP_LIMIT: Duration = Duration::from_secs(15);
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
struct Member {
    host: MemberHost,
    program: PathBuf,
    process: Option<Process>,
    is_paused: bool,
    /// The members that `--join` names. Without any, it starts with the member list.
    joins_through: Vec<MemberId>,
    /// Replaces the peer secret of the settings.
    peer_secret: Option<String>,
    previous_peer_secret: Option<String>,
}

impl Member {
    fn new(host: MemberHost, program: PathBuf) -> Self {
        Self {
            host,
            program,
            process: None,
            is_paused: false,
            joins_through: Vec::new(),
            peer_secret: None,
            previous_peer_secret: None,
        }
    }
}

/// Members that run as processes of their own. They are killed when the cluster is dropped.
#[derive(Debug)]
pub struct Cluster {
    members: Vec<Member>,
    settings: Settings,
    /// Read once, so that a fault that changes the CA fails the test.
    tls: Option<Tls>,
    // Dropped last: the processes end before their directory is removed.
    directory: TempDir,
}

impl Cluster {
    /// Starts all members, each on a loopback address of its own, and waits until they are ready.
    ///
    /// # Panics
    /// A member ends, or is not ready in time.
    pub async fn start(settings: Settings) -> Self {
        let hosts = (0..settings.members).map(|_| MemberHost::new(free_ip(), None)).collect();
        Self::start_on(hosts, settings).await
    }

    pub(super) async fn start_on(hosts: Vec<MemberHost>, mut settings: Settings) -> Self {
        let directory = tempfile::Builder::new().prefix("kenger-test-").tempdir().unwrap();
        let program = settings.program.clone().unwrap_or_else(kenger);
        settings.client_tls &= program == kenger();

        let members = hosts.into_iter().map(|host| Member::new(host, program.clone())).collect();
        let mut cluster = Self { members, settings, tls: None, directory };
        for id in cluster.ids() {
            cluster.start_member(id);
        }
        cluster.wait_until_all_ready().await;
        cluster
    }

    /// Adds a member of this build with `--join`, and waits until it votes. Needs several founders.
    pub async fn join(&mut self) {
        self.members.push(Member::new(MemberHost::new(free_ip(), None), kenger()));
        let count = self.members.len();
        let id = count as MemberId;
        self.set_join(id, &[1]);
        self.start_member(id);
        self.wait_until_ready(id).await;

        let api = self.api(id);
        eventually(&format!("member {id} votes"), READY_LIMIT, async || {
            api.status()
                .await
                .is_some_and(|status| status.members.iter().filter(|it| it.voter).count() == count)
        })
        .await;
    }

    /// Switches new clients to TLS after an upgrade, and waits until all running members serve it.
    pub async fn enable_tls(&mut self) {
        self.settings.client_tls = true;
        self.wait_until_all_ready().await;
    }

    pub fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    /// Returns the admin token, with the cluster's pin if clients use TLS.
    pub fn pinned_token(&self) -> String {
        let secret = &self.settings.token;
        self.tls().map_or_else(|| secret.clone(), |tls| tls.pin.token(secret))
    }

    /// Returns the command `kenger ctl LINE` for this cluster.
    pub fn ctl_command(&self, line: &str) -> Command {
        let endpoints: Vec<_> = self.ids().into_iter().map(|id| self.api_address(id)).collect();
        ctl_command(&endpoints, &self.pinned_token(), line)
    }

    pub fn ids(&self) -> Vec<MemberId> {
        (1..=self.members.len() as u64).collect()
    }

    /// Returns the members whose processes run and are not paused.
    pub fn running(&self) -> Vec<MemberId> {
        let is_running = |id: &MemberId| self.member(*id).process.is_some() && !self.member(*id).is_paused;
        self.ids().into_iter().filter(is_running).collect()
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns a client of one member.
    pub fn api(&self, id: MemberId) -> Api {
        let transport = Arc::new(TcpTransport::new(self.tls()));
        Api::over(transport, id, &self.api_address(id), Some(&self.settings.token))
    }

    /// Returns a client of each member.
    pub fn apis(&self) -> Vec<Api> {
        self.ids().into_iter().map(|id| self.api(id)).collect()
    }

    /// Returns `host:port` of a member's API.
    pub fn api_address(&self, id: MemberId) -> String {
        self.member(id).host.api().to_string()
    }

    /// Returns `host:port` at which a member listens for its peers.
    pub fn peer_address(&self, id: MemberId) -> String {
        self.member(id).host.peer().to_string()
    }

    /// Returns `host:port` to which the peers of a member connect.
    pub fn advertised_peer_address(&self, id: MemberId) -> String {
        self.member(id).host.advertised_peer().to_string()
    }

    pub fn data_dir(&self, id: MemberId) -> PathBuf {
        match &self.settings.disks {
            Some(disks) => disks.data_dir(id),
            None => self.directory.path().join(format!("member-{id}")),
        }
    }

    /// Returns a directory for other files of the test. It is removed with the cluster.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the process id of a member; `None` if it does not run.
    pub fn pid(&self, id: MemberId) -> Option<u32> {
        self.member(id).process.as_ref().map(Process::pid)
    }

    /// Returns [`Process::state`] of a member; `None` if it does not run.
    pub fn process_state(&self, id: MemberId) -> Option<char> {
        self.member(id).process.as_ref()?.state()
    }

    /// Returns the exit status and the end of the log of a member that has ended without being asked to. From
    /// then on it counts as not running.
    pub fn take_exited(&mut self, id: MemberId) -> Option<(ExitStatus, String)> {
        let status = self.member_mut(id).process.as_mut()?.exit_status()?;
        Some((status, self.take_process(id).log_tail()))
    }

    /// Selects the `kenger` with which a member is started from now on.
    pub fn set_program(&mut self, id: MemberId, program: &Path) {
        program.clone_into(&mut self.member_mut(id).program);
    }

    /// Makes a member start with `--join` and the addresses of these members from now on, or without if there are none.
    pub fn set_join(&mut self, id: MemberId, through: &[MemberId]) {
        self.member_mut(id).joins_through = through.to_vec();
    }

    pub fn peer_secret(&self, id: MemberId) -> &str {
        self.member(id).peer_secret.as_ref().unwrap_or(&self.settings.peer_secret)
    }

    /// Selects the secrets with which a member is started from now on.
    pub fn set_peer_secrets(&mut self, id: MemberId, secret: &str, previous: Option<&str>) {
        let member = self.member_mut(id);
        member.peer_secret = Some(secret.to_owned());
        member.previous_peer_secret = previous.map(str::to_owned);
    }

    /// Restarts a member with another `kenger`, and waits until all members are ready.
    pub async fn restart_with(&mut self, id: MemberId, program: &Path) {
        self.stop(id).await;
        self.set_program(id, program);
        self.start_member(id);
        self.wait_until_all_ready().await;
    }

    /// Starts a member that does not run.
    pub fn start_member(&mut self, id: MemberId) {
        self.start_member_with(id, |_| {});
    }

    /// As [`Cluster::start_member`], with changes of the command.
    pub fn start_member_with(&mut self, id: MemberId, change: impl FnOnce(&mut Command)) {
        let name = format!("member {id}");
        assert!(self.pid(id).is_none(), "{name} is running already");
        let mut command = self.member_command(id, "serve");
        change(&mut command);
        let host = &self.member(id).host;
        let log_dir = self.settings.log_dir.as_deref().unwrap_or(self.directory.path());
        let log = log_dir.join(format!("member-{id}.log"));
        let process = Process::start(&name, &mut command, &log, host.network.as_deref());
        host.pid.store(process.pid(), Ordering::Relaxed);
        let member = self.member_mut(id);
        member.process = Some(process);
        member.is_paused = false;
    }

    /// Starts a second process with the id of a member that runs, on other ports and with another data
    /// directory.
    pub fn start_clone(&self, id: MemberId, data_dir: &Path) -> Process {
        let host = &self.member(id).host;
        let (api, peer) = host.clone_addresses();
        let mut command = self.command_at(id, "serve", data_dir, api, peer);
        let (name, log) = (format!("clone of member {id}"), data_dir.with_extension("log"));
        let process = Process::start(&name, &mut command, &log, host.network.as_deref());
        host.clone_pid.store(process.pid(), Ordering::Relaxed);
        process
    }

    /// Returns the command `kenger TASK` with the settings of a member. `TASK` is `serve`, `restore` or `recover`.
    pub fn member_command(&self, id: MemberId, task: &str) -> Command {
        let host = &self.member(id).host;
        self.command_at(id, task, &self.data_dir(id), host.api(), host.peer())
    }

    fn command_at(
        &self,
        id: MemberId,
        task: &str,
        data_dir: &Path,
        api: SocketAddrV4,
        peer: SocketAddrV4,
    ) -> Command {
        let mut command = command_of(&self.member(id).program);
        command
            .arg(task)
            .args(["--listen-api", &api.to_string(), "--listen-peer", &peer.to_string()])
            .arg("--data-dir")
            .arg(data_dir);
        let join: Vec<_> =
            self.member(id).joins_through.iter().map(|other| self.api_address(*other)).collect();
        if join.is_empty() {
            command.args(["--member-id", &id.to_string(), "--members", &self.member_list()]);
        } else {
            command.args(["--join", &join.join(",")]);
        }
        for (flag, value) in self.settings.flags() {
            command.args([flag, &value]);
        }
        command.env("KENGER_TOKEN", &self.settings.token);
        // With a secret, a single member would wait for calls of an existing cluster before it founds one.
        if self.members.len() > 1 {
            command.env("KENGER_PEER_SECRET", self.peer_secret(id));
        }
        if let Some(previous) = &self.member(id).previous_peer_secret {
            command.env("KENGER_PREVIOUS_PEER_SECRET", previous);
        }
        command.envs(self.settings.clocks.iter().flat_map(|clocks| clocks.of(id).environment()));
        if let Some(delay) = &self.settings.fsync_delay {
            delay.apply_to(id, &mut command);
        }
        if let Some(max) = self.settings.open_files_max {
            limit_open_files(&mut command, max);
        }
        command
    }

    /// Returns the value of `--members`: `ID=PEER@API,…`
    fn member_list(&self) -> String {
        let entry = |(id, member): (u64, &Member)| {
            format!("{id}={}@{}", member.host.advertised_peer(), member.host.api())
        };
        (1..=self.settings.members).zip(&self.members).map(entry).collect::<Vec<_>>().join(",")
    }

    /// Kills a member that runs (SIGKILL).
    pub fn kill(&mut self, id: MemberId) {
        self.take_process(id).kill();
    }

    /// Stops a member that runs (SIGTERM), and waits until it has ended.
    ///
    /// # Panics
    /// It does not end in time, or reports an error.
    pub async fn stop(&mut self, id: MemberId) {
        let mut process = self.take_process(id);
        process.signal(Signal::SIGTERM);
        let status = process.wait(STOP_LIMIT).await;
        assert!(status.success(), "member {id} ended with {status} after SIGTERM");
    }

    /// Waits until a member ends without being asked to. Returns its exit status and the end of its log.
    ///
    /// # Panics
    /// It still runs after `limit`.
    pub async fn wait_for_exit(&mut self, id: MemberId, limit: Duration) -> (ExitStatus, String) {
        let mut process = self.take_process(id);
        let status = process.wait(limit).await;
        (status, process.log_tail())
    }

    /// Stops the execution of a member's process (SIGSTOP).
    pub fn pause(&mut self, id: MemberId) {
        self.signal(id, Signal::SIGSTOP);
        self.member_mut(id).is_paused = true;
    }

    /// Continues a paused process (SIGCONT).
    pub fn resume(&mut self, id: MemberId) {
        self.signal(id, Signal::SIGCONT);
        self.member_mut(id).is_paused = false;
    }

    /// Waits until every running member is ready. Returns the leader.
    pub async fn wait_until_all_ready(&mut self) -> MemberId {
        for id in self.running() {
            self.wait_until_ready(id).await;
        }
        self.wait_for_leader().await
    }

    /// Waits until a member has a leader and has caught up.
    ///
    /// # Panics
    /// It ends, or is not ready in time.
    pub async fn wait_until_ready(&mut self, id: MemberId) {
        eventually(&format!("member {id} is ready"), READY_LIMIT, async || {
            let process = self.member_mut(id).process.as_mut().expect("the member was started");
            if let Some(status) = process.exit_status() {
                panic!("member {id} ended: {status}");
            }

            if self.settings.client_tls && self.tls.is_none() {
                let Some(tls) = Tls::read(&self.data_dir(id)) else { return false };
                self.tls = Some(tls);
            }
            self.api(id).with_timeout(STATUS_TIMEOUT).is_ready().await
        })
        .await;
    }

    /// Waits until all running members name the same leader, and that leader runs.
    pub async fn wait_for_leader(&self) -> MemberId {
        eventually_some("all members name the same leader", READY_LIMIT, async || self.leader().await).await
    }

    /// Returns the leader, if all running members name the same one and it runs.
    pub async fn leader(&self) -> Option<MemberId> {
        let mut leaders = Vec::new();
        for id in self.running() {
            let status = self.api(id).with_timeout(STATUS_TIMEOUT).status().await?;
            leaders.push(status.leader_id?.0);
        }
        let leader = *leaders.first()?;
        (leaders.iter().all(|other| *other == leader) && self.running().contains(&leader)).then_some(leader)
    }

    fn signal(&mut self, id: MemberId, signal: Signal) {
        let process = self.member_mut(id).process.as_mut();
        process.unwrap_or_else(|| panic!("member {id} is not running")).signal(signal);
    }

    fn take_process(&mut self, id: MemberId) -> Process {
        let member = self.member_mut(id);
        member.is_paused = false;
        member.host.pid.store(0, Ordering::Relaxed);
        member.process.take().unwrap_or_else(|| panic!("member {id} is not running"))
    }

    fn member(&self, id: MemberId) -> &Member {
        &self.members[usize::try_from(id).unwrap() - 1]
    }

    fn member_mut(&mut self, id: MemberId) -> &mut Member {
        &mut self.members[usize::try_from(id).unwrap() - 1]
    }
}
