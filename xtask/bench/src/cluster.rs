//! Starts three members of a replicated store on loopback or in network namespaces, for Kenger and etcd.

use std::io;
use std::marker::PhantomData;
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

use kenger_harness::Namespaces;
use nix::sys::signal::Signal;
use serde_json::Value;

use super::clock::{retry, wait_until};
use super::http::{Answer, Server};
use super::lab::{Lab, Process, free_addresses};

/// Time limit of a status request. These are repeated.
pub(super) const POLL_LIMIT: Duration = Duration::from_secs(2);
/// Time limit of one write before it is repeated. Much longer than a write takes with a leader, and shorter than etcd
/// holds a request while it has none.
pub(super) const WRITE_LIMIT: Duration = Duration::from_millis(250);
pub(super) const CALL_LIMIT: Duration = Duration::from_secs(5);
const START_LIMIT: Duration = Duration::from_secs(60);
/// In a network namespace, all ports are free.
const API_PORT: u16 = 5000;
const PEER_PORT: u16 = 5001;

/// The addresses of a member.
#[derive(Debug, Clone, Copy)]
pub(super) struct Addresses {
    pub(super) api: SocketAddr,
    pub(super) peer: SocketAddr,
}

/// The differences between the products. Members are numbered from 0.
pub(super) trait Product {
    /// The prefix of the members' names.
    const NAME: &'static str;
    /// The token for requests.
    const TOKEN: Option<&'static str>;

    /// Returns the command that starts a member, whose files go into the directory `name` of the benchmark.
    fn command(lab: &Lab, members: &[Addresses], place: usize, name: &str) -> Command;

    /// Returns the number of the leader.
    fn leader(servers: &[Server]) -> Option<usize>;

    /// Returns whether the member has a leader and has caught up.
    fn is_ready(server: &Server) -> bool;

    /// Makes the write with this number. Returns whether it was acknowledged.
    fn write(server: &Server, n: u64) -> bool;
}

/// A product whose writes can be watched.
pub(super) trait Watched: Product {
    /// Part of each line of a subscription that reports a write.
    const CHANGE_MARK: &'static str;

    /// Subscribes to the future effects of [`Product::write`].
    fn watch(server: &Server) -> io::Result<TcpStream>;

    /// Sends a write with a value of this size.
    fn write_large(server: &Server, bytes: usize) -> io::Result<Answer>;
}

/// Three members, with default timers.
pub(super) struct Cluster<'a, P> {
    lab: &'a Lab,
    addresses: [Addresses; 3],
    processes: Vec<Process>,
    product: PhantomData<P>,
}

impl<'a, P: Product> Cluster<'a, P> {
    /// Starts all members and waits until they are ready.
    pub(super) fn start(lab: &'a Lab) -> Result<Self, String> {
        let [a, b, c, d, e, f] = free_addresses()?;
        let addresses = [(a, b), (c, d), (e, f)].map(|(api, peer)| Addresses { api, peer });
        Self::start_at(lab, addresses, None)
    }

    /// As [`Cluster::start`], with each member in a network namespace. Such members cannot be restarted.
    pub(super) fn start_in(lab: &'a Lab, network: &Namespaces) -> Result<Self, String> {
        let ips = [1, 2, 3].map(|id| network.ip(id));
        let addresses = ips.map(|ip| Addresses { api: (ip, API_PORT).into(), peer: (ip, PEER_PORT).into() });
        Self::start_at(lab, addresses, Some(network))
    }

    fn start_at(
        lab: &'a Lab,
        addresses: [Addresses; 3],
        network: Option<&Namespaces>,
    ) -> Result<Self, String> {
        let mut cluster = Self { lab, addresses, processes: Vec::new(), product: PhantomData };
        for place in 0..addresses.len() {
            let process = cluster.spawn(place, network)?;
            cluster.processes.push(process);
        }
        (0..addresses.len()).try_for_each(|place| cluster.wait_ready(place, START_LIMIT))?;
        Ok(cluster)
    }

    fn spawn(&self, place: usize, network: Option<&Namespaces>) -> Result<Process, String> {
        let name = format!("{}-{}", P::NAME, place + 1);
        let mut command = P::command(self.lab, &self.addresses, place, &name);
        if let Some(network) = network {
            network.apply_to(place as u64 + 1, &mut command);
        }
        self.lab.start(&name, &mut command)
    }

    pub(super) fn lab(&self) -> &'a Lab {
        self.lab
    }

    /// Returns the API of each member.
    pub(super) fn servers(&self) -> Vec<Server> {
        self.addresses
            .iter()
            .map(|member| Server { address: member.api, token: P::TOKEN.map(str::to_owned) })
            .collect()
    }

    /// Returns the URLs of all members.
    pub(super) fn endpoints(&self) -> Vec<String> {
        self.addresses.iter().map(|member| format!("http://{}", member.api)).collect()
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.processes.iter().map(Process::pid).collect()
    }

    /// Returns the number of the leader.
    pub(super) fn leader(&self) -> Option<usize> {
        P::leader(&self.servers())
    }

    pub(super) fn wait_for_leader(&self) -> Result<usize, String> {
        retry(START_LIMIT, || self.leader().ok_or_else(|| "the cluster has no leader".to_owned()))
    }

    /// Returns the leader's API and process id.
    pub(super) fn leader_process(&self) -> Result<(Server, u32), String> {
        let leader = self.wait_for_leader()?;
        Ok((self.servers().swap_remove(leader), self.pids()[leader]))
    }

    pub(super) fn leader_endpoint(&self) -> Result<String, String> {
        let leader = self.leader().ok_or("the cluster has no leader")?;
        Ok(self.endpoints().swap_remove(leader))
    }

    pub(super) fn post(&self, path: &str, body: &Value) -> Result<(), String> {
        self.servers()[0].call("POST", path, body).map(drop)
    }

    /// Kills a member with SIGKILL.
    pub(super) fn kill(&mut self, place: usize) {
        self.processes[place].kill();
    }

    /// Freezes a member with SIGSTOP.
    pub(super) fn freeze(&mut self, place: usize) {
        self.processes[place].signal(Signal::SIGSTOP);
    }

    /// Stops a member with SIGTERM.
    pub(super) fn stop(&mut self, place: usize) -> Result<(), String> {
        self.processes[place].stop()
    }

    pub(super) fn stop_all(&mut self) -> Result<(), String> {
        self.processes.iter_mut().try_for_each(Process::stop)
    }

    /// Starts a member again, with its data.
    pub(super) fn restart(&mut self, place: usize) -> Result<(), String> {
        self.processes[place] = self.spawn(place, None)?;
        Ok(())
    }

    /// Waits until the member is ready.
    pub(super) fn wait_ready(&self, place: usize, limit: Duration) -> Result<(), String> {
        let server = &self.servers()[place];
        wait_until(&format!("member {} is ready", place + 1), limit, || P::is_ready(server))
    }
}
