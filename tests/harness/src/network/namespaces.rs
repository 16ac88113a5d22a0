//! Runs each member in a network namespace of its own, and drops packets there. Needs root.
//!
//! A bridge connects the namespaces. Each member's nftables drop packets by their sender, so one direction of
//! a link can be cut alone. The test itself runs in the bridge's namespace, so its clients reach every member
//! all the time. A rate limit is a queue at the sender.
//!
//! No namespace has a name: the kernel removes them when the processes in them have ended.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use nix::sched::{CloneFlags, setns, unshare};
use tempfile::TempDir;
use tokio::net::TcpSocket;
use tokio::time::timeout;

use super::interface::Network;
use super::links::{
    ActiveFaults, LinkFault, LinkFaultsId, LinkId, PROBE_BYTES, PROBE_LIMIT, ProbeResult,
    SMALL_PACKET_BYTES_MAX, Traffic,
};
use super::probe::PacketCounter;
use crate::cluster::Cluster;
use crate::member::{MemberHost, MemberId};
use crate::process::Process;
use crate::settings::Settings;
use crate::skip;

const PROBE_PORT: u16 = 5009;
/// The burst that a rate limit allows.
const RATE_BURST_BYTES: u64 = 4 << 10;
/// A link with a rate limit drops packets that would wait longer than this.
const RATE_QUEUE_MS: u64 = 100;

/// Runs `test` on a thread of its own, which enters a new network namespace. Skips it where that is
/// impossible.
///
/// # Panics
/// The test panics, or a namespace cannot be created although the machine supports it.
pub fn within_namespaces(name: &str, members: u64, test: impl AsyncFnOnce(Namespaces) + Send + 'static) {
    if let Some(reason) = Namespaces::unsupported_reason() {
        return skip(name, &reason);
    }
    let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
        let namespaces = Namespaces::enter(members);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(test(namespaces));
    });
    if let Err(panic) = thread.unwrap().join() {
        std::panic::resume_unwind(panic);
    }
}

#[derive(Debug)]
pub struct Namespaces {
    members: Vec<MemberNamespace>,
    faults: ActiveFaults,
    packets: PacketCounter,
    directory: TempDir,
}

#[derive(Debug)]
struct MemberNamespace {
    namespace: Arc<OwnedFd>,
    /// A process in the namespace. `ip` and `nsenter` find the namespace by its id.
    holder: Process,
    probe_socket: UdpSocket,
}

impl Namespaces {
    /// Returns the reason why this machine cannot create network namespaces, if it cannot.
    pub fn unsupported_reason() -> Option<String> {
        if !nix::unistd::geteuid().is_root() {
            return Some("only root can create network namespaces".to_owned());
        }
        for program in [&["ip", "-V"][..], &["tc", "-V"], &["nft", "-v"], &["nsenter", "--version"]] {
            let mut command = Command::new(program[0]);
            let started = command.args(&program[1..]).stdout(Stdio::null()).stderr(Stdio::null()).status();
            if started.is_err() {
                return Some(format!("the program {} is not installed", program[0]));
            }
        }
        // Root in a container may lack the permission. The attempt is made on a thread that ends at once.
        let allowed = std::thread::spawn(|| unshare(CloneFlags::CLONE_NEWNET)).join().unwrap();
        allowed.err().map(|error| format!("network namespaces are not allowed here: {error}"))
    }

    /// Moves the calling thread into a new network namespace, in which it stays, and creates one for each
    /// member.
    ///
    /// # Panics
    /// A namespace cannot be created.
    pub fn enter(members: u64) -> Self {
        unshare(CloneFlags::CLONE_NEWNET).expect("permission to create a network namespace");
        let directory = tempfile::tempdir().unwrap();
        ip("link set lo up");
        ip("link add bridge type bridge");
        ip("link set bridge up");
        ip(&format!("address add {}/24 dev bridge", address(254)));
        let members = (1..=members).map(|id| MemberNamespace::new(id, &directory)).collect();
        Self { members, faults: ActiveFaults::default(), packets: PacketCounter::default(), directory }
    }

    /// Returns the IP address in a member's namespace.
    pub fn ip(&self, id: MemberId) -> Ipv4Addr {
        address(id)
    }

    /// Makes `command` run in a member's namespace.
    pub fn apply_to(&self, id: MemberId, command: &mut Command) {
        let namespace = Arc::clone(&self.member(id).namespace);
        // SAFETY: between fork and exec there is one system call, no allocation and no lock.
        unsafe { command.pre_exec(move || Ok(setns(&namespace, CloneFlags::CLONE_NEWNET)?)) };
    }

    fn change_faults<T>(&mut self, change: impl FnOnce(&mut ActiveFaults) -> T) -> T {
        let before = self.all_rules();
        let rates_before: BTreeMap<_, _> = before.keys().map(|from| (*from, self.rates(*from))).collect();
        let changed = change(&mut self.faults);

        for (from, rates) in rates_before {
            if rates != self.rates(from) {
                self.load_queues(from, !rates.is_empty());
            }
        }
        for (to, rules) in self.all_rules() {
            if before.get(&to) != Some(&rules) {
                self.load_rules(to, &rules);
            }
        }
        changed
    }

    /// Replaces the nftables rules in a member's namespace.
    fn load_rules(&self, to: MemberId, rules: &str) {
        let ruleset = format!("flush ruleset\ntable ip faults {{\n{rules}}}\n");
        let file = self.directory.path().join(format!("member-{to}.nft"));
        std::fs::write(&file, ruleset).unwrap();
        let pid = self.member(to).holder.pid();
        run(&format!("nsenter --target {pid} --net nft --file {}", file.display()));
    }

    /// Returns the limits of the links from a member, in bytes per second, by receiver.
    fn rates(&self, from: MemberId) -> BTreeMap<MemberId, u64> {
        let links = self.faults.impairments().into_iter().filter(|((sender, _), _)| *sender == from);
        links.filter_map(|((_, to), impairment)| Some((to, impairment.bytes_per_second?))).collect()
    }

    /// Gives each limited link from a member a queue. HTB only sorts packets by their priority, and TBF limits the rate.
    fn load_queues(&self, from: MemberId, has_queues: bool) {
        let rates = self.rates(from);
        let mut batch = String::new();
        if has_queues {
            batch += "qdisc delete dev eth0 root\n";
        }
        if !rates.is_empty() {
            batch += "qdisc add dev eth0 root handle 1: htb\n";
        }
        for (to, rate) in rates {
            let limit = format!("rate {rate}bps burst {RATE_BURST_BYTES} latency {RATE_QUEUE_MS}ms");
            batch += &format!("class add dev eth0 parent 1: classid 1:{to} htb rate 1gbit quantum 1514\n");
            batch += &format!("qdisc add dev eth0 parent 1:{to} tbf {limit}\n");
        }

        let file = self.directory.path().join(format!("member-{from}.tc"));
        std::fs::write(&file, batch).unwrap();
        let pid = self.member(from).holder.pid();
        run(&format!("nsenter --target {pid} --net tc -batch {}", file.display()));
    }

    fn all_rules(&self) -> BTreeMap<MemberId, String> {
        let chain =
            |hook, rules| format!("chain {hook} {{\ntype filter hook {hook} priority 0;\n{rules}}}\n");
        let chains = |id| chain("input", self.input_rules(id)) + &chain("output", self.output_rules(id));
        (1..=self.members.len() as u64).map(|id| (id, chains(id))).collect()
    }

    /// Returns the nftables rules that assign a member's packets to the queues of their links.
    fn output_rules(&self, from: MemberId) -> String {
        let rule = |to| format!("ip daddr {} meta priority set 1:{to}\n", address(to));
        self.rates(from).into_keys().map(rule).collect()
    }

    /// Returns the nftables rules for packets that arrive at a member.
    fn input_rules(&self, to: MemberId) -> String {
        let mut rules = String::new();
        for (from, _) in self.faults.cuts().into_keys().filter(|(_, receiver)| *receiver == to) {
            rules += &format!("ip saddr {} drop\n", address(from));
        }
        for ((from, receiver), impairment) in self.faults.impairments() {
            if receiver != to {
                continue;
            }
            let from = address(from);
            if impairment.loss_per_mille > 0 {
                let loss = impairment.loss_per_mille;
                rules += &format!("ip saddr {from} numgen random mod 1000 < {loss} drop\n");
            }
        }
        for ((from, _), traffic) in self.faults.dropped_traffic().filter(|(link, _)| link.1 == to) {
            let packets = match traffic {
                Traffic::NewConnections => "tcp flags & (syn | ack) == syn".to_owned(),
                Traffic::LargePackets => format!("meta length > {SMALL_PACKET_BYTES_MAX}"),
            };
            rules += &format!("ip saddr {} {packets} drop\n", address(from));
        }
        rules
    }

    async fn send_packets(&self, (from, to): LinkId, packets: u32, payload_bytes: usize) -> ProbeResult {
        let target = (&self.member(to).probe_socket, SocketAddr::from((address(to), PROBE_PORT)));
        self.packets.probe(&self.member(from).probe_socket, target, packets, payload_bytes).await
    }

    /// Connects to a closed port. A refusal shows that the first packet has arrived.
    async fn can_connect(&self, (from, to): LinkId) -> bool {
        let namespace = Arc::clone(&self.member(from).namespace);
        let socket = std::thread::spawn(move || {
            setns(namespace, CloneFlags::CLONE_NEWNET).unwrap();
            TcpSocket::new_v4().unwrap()
        });

        let connecting = socket.join().unwrap().connect((address(to), PROBE_PORT).into());
        matches!(timeout(PROBE_LIMIT, connecting).await, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
    }

    fn member(&self, id: MemberId) -> &MemberNamespace {
        &self.members[usize::try_from(id).unwrap() - 1]
    }
}

impl Network for Namespaces {
    fn start(&self, settings: Settings) -> LocalBoxFuture<'_, Cluster> {
        assert_eq!(settings.members, self.members.len() as u64);
        let hosts = (1..)
            .zip(&self.members)
            .map(|(id, member)| MemberHost::new(address(id), Some(Arc::clone(&member.namespace))));
        Box::pin(Cluster::start_on(hosts.collect(), settings))
    }

    fn can_delay(&self) -> bool {
        false
    }

    fn can_reset(&self) -> bool {
        false
    }

    fn can_filter(&self) -> bool {
        true
    }

    fn inject(&mut self, faults: BTreeMap<LinkId, LinkFault>) -> LinkFaultsId {
        self.change_faults(|active| active.add(faults))
    }

    fn remove(&mut self, faults: LinkFaultsId) {
        self.change_faults(|active| active.remove(faults));
    }

    fn probe(&self, from: MemberId, to: MemberId, packets: u32) -> LocalBoxFuture<'_, ProbeResult> {
        Box::pin(self.send_packets((from, to), packets, PROBE_BYTES))
    }

    fn passes(&self, link: LinkId, traffic: Traffic) -> LocalBoxFuture<'_, bool> {
        Box::pin(async move {
            match traffic {
                Traffic::NewConnections => self.can_connect(link).await,
                // The headers make this payload too large.
                Traffic::LargePackets => {
                    self.send_packets(link, 1, SMALL_PACKET_BYTES_MAX).await.any_arrived()
                }
            }
        })
    }
}

impl MemberNamespace {
    fn new(id: MemberId, directory: &TempDir) -> Self {
        // Created on another thread, so that the calling thread stays in its namespace.
        let namespace = std::thread::spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PROBE_PORT)).unwrap();
            socket.set_nonblocking(true).unwrap();
            (OwnedFd::from(File::open("/proc/thread-self/ns/net").unwrap()), socket)
        });
        let (namespace, probe_socket) = namespace.join().unwrap();
        let log = directory.path().join(format!("holder-{id}.log"));
        let name = format!("holder of the namespace of member {id}");
        let holder = Process::start(&name, Command::new("sleep").arg("infinity"), &log, Some(&namespace));
        let pid = holder.pid();
        assert_is_in(pid, &namespace);
        ip(&format!("link add port{id} type veth peer name eth0 netns {pid}"));
        ip(&format!("link set port{id} master bridge up"));
        let ip_inside = |arguments: &str| run(&format!("nsenter --target {pid} --net ip {arguments}"));
        ip_inside("link set lo up");
        ip_inside("link set eth0 up");
        ip_inside(&format!("address add {}/24 dev eth0", address(id)));
        Self { namespace: Arc::new(namespace), holder, probe_socket }
    }
}

/// Checks that a process has entered its namespace, which it does before `Process::start` returns.
fn assert_is_in(pid: u32, namespace: &OwnedFd) {
    let actual = nix::sys::stat::stat(format!("/proc/{pid}/ns/net").as_str()).unwrap();
    let expected = nix::sys::stat::fstat(namespace).unwrap();
    assert_eq!(actual.st_ino, expected.st_ino, "process {pid} is not in its network namespace");
}

/// Returns an address of 192.0.2.0/24, which is reserved for examples, so no real host has it.
fn address(host: u64) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, u8::try_from(host).unwrap())
}

fn ip(arguments: &str) {
    run(&format!("ip {arguments}"));
}

/// Runs a command in the network namespace of the calling thread.
fn run(command: &str) {
    let mut words = command.split(' ');
    let output = Command::new(words.next().unwrap()).args(words).stdin(Stdio::null()).output();
    let output = output.unwrap_or_else(|error| panic!("{command}: {error}"));
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command}: {error}");
}
