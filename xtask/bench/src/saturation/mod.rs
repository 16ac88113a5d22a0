//! Keeps proxies busy and measures their processor time per request.
//!
//! One thread is the client and the nodes at once, on one core. The proxies run on another core and get requests by turns, in short
//! slices, so that other work on the machine affects all of them equally. A load generator with more processes would need more than
//! one core, and a proxy that waits for its load looks as good as a faster one.

mod client;
mod http1;
mod http2;
mod socket;

use std::fs;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::sched::{CpuSet, sched_setaffinity};
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use nix::sys::socket::{setsockopt, sockopt};
use nix::unistd::Pid;

use super::clock::now;
use super::load::{median, quantile};
use super::table::Row;
use client::Client;
pub(super) use client::{Case, Protocol, Security, Traffic, host};
pub(super) use socket::TLS_PARAMETERS;

const PROXY_CORE: usize = 0;
/// The core of clients and nodes.
const LOAD_CORE: usize = 1;
const SLICE: Duration = Duration::from_millis(100);
/// A proxy that answers no request for this long has failed.
const STALL_LIMIT: Duration = Duration::from_secs(10);
const BUFFER_BYTES: usize = 256 << 10;
const EVENTS_MAX: usize = 256;
/// Idle connections are opened in batches of this size, so that the proxy needs few connections to nodes.
const IDLE_BATCH: usize = 50;

/// A proxy in front of the [`Load`]'s nodes.
pub(super) struct Proxy {
    pub(super) name: &'static str,
    pub(super) pid: u32,
    pub(super) address: SocketAddr,
}

/// The measurements of one proxy in one case.
#[derive(Debug, Default)]
pub(super) struct Cost {
    /// Processor time per request of each slice, in microseconds.
    cpu_us: Vec<f64>,
    /// The share of its core that the proxy used in each slice.
    busy: Vec<f64>,
    latency_us: Vec<f64>,
    /// Includes the responses of the warm-up.
    pub(super) responses: usize,
}

impl Cost {
    fn cpu_us(&self) -> f64 {
        median(self.cpu_us.iter().copied())
    }

    fn busy(&self) -> f64 {
        median(self.busy.iter().copied())
    }

    fn latency_us(&self, of: f64) -> f64 {
        quantile(self.latency_us.iter().copied(), of)
    }

    /// Returns, for each round, this proxy's requests per CPU-second relative to the other one's.
    fn ratios(&self, other: &Self) -> impl Iterator<Item = f64> {
        self.cpu_us.iter().zip(&other.cpu_us).map(|(ours, theirs)| theirs / ours)
    }
}

/// Returns a row for each proxy except the first, which is compared with it. Without others, the first has a row.
pub(super) fn compare(what: &str, proxies: &[Proxy], costs: &[Cost]) -> Vec<Row> {
    let [ours, theirs @ ..] = costs else { return Vec::new() };
    let cost = |cost: &Cost| format!("{:.1} µs CPU per request", cost.cpu_us());
    if theirs.is_empty() {
        return vec![Row::new(what, cost(ours)).conditions(format!("{:.0}% busy", ours.busy() * 100.0))];
    }

    let latency = |cost: &Cost| format!("{:.0} µs / {:.0} µs", cost.latency_us(0.5), cost.latency_us(0.99));
    let row = |(theirs, proxy): (&Cost, &Proxy)| {
        let conditions = format!(
            "ratio: requests per CPU-second, quartiles {:.2} and {:.2}; latency (median / p99) {}, {} {}; \
             one worker on core {PROXY_CORE}, {:.0}% and {:.0}% busy; {} × {} ms by turns",
            quantile(ours.ratios(theirs), 0.25),
            quantile(ours.ratios(theirs), 0.75),
            latency(ours),
            proxy.name,
            latency(theirs),
            ours.busy() * 100.0,
            theirs.busy() * 100.0,
            ours.cpu_us.len(),
            SLICE.as_millis(),
        );
        Row::new(what, cost(ours))
            .compared_with(format!("{} {}", proxy.name, cost(theirs)), median(ours.ratios(theirs)))
            .conditions(conditions)
    };
    theirs.iter().zip(&proxies[1..]).map(row).collect()
}

/// Returns a command that runs on the core of the proxies.
pub(super) fn pinned(program: &Path) -> Command {
    let mut command = Command::new("taskset");
    command.args(["-c", &PROXY_CORE.to_string()]).arg(program);
    command
}

/// Requests of clients, and the nodes that answer them.
pub(super) struct Load {
    epoll: Epoll,
    listeners: Vec<TcpListener>,
    nodes: Vec<Option<Node>>,
    answer: Vec<u8>,
    answer_bytes: usize,
    buffer: Vec<u8>,
}

/// A connection from a proxy to a node.
struct Node {
    stream: TcpStream,
    /// The part of an answer that the proxy has not accepted yet.
    unsent: usize,
    /// Set if the proxy has opened the connection with HTTP/2.
    grpc: Option<http2::GrpcNode>,
}

/// The origin of an event, as epoll's number.
#[derive(Debug, Clone, Copy)]
enum Source {
    Listener(usize),
    Node(usize),
    Client(usize),
}

impl Source {
    fn to_number(self) -> u64 {
        let (kind, index) = match self {
            Source::Listener(index) => (0, index),
            Source::Node(index) => (1, index),
            Source::Client(index) => (2, index),
        };
        (index as u64) << 2 | kind
    }

    fn from_number(number: u64) -> Self {
        let index = (number >> 2) as usize;
        match number & 3 {
            0 => Source::Listener(index),
            1 => Source::Node(index),
            _ => Source::Client(index),
        }
    }
}

/// Handles new bytes on the client connection with this index. The slice is a buffer for reading.
type OnClient<'a> = dyn FnMut(&Epoll, usize, &mut [u8]) -> io::Result<()> + 'a;

impl Load {
    /// Starts nodes at these addresses. They answer only while a case is measured.
    pub(super) fn new(nodes: &[SocketAddr]) -> io::Result<Self> {
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
        let listeners: Vec<TcpListener> = nodes.iter().map(TcpListener::bind).collect::<io::Result<_>>()?;
        for (index, listener) in listeners.iter().enumerate() {
            listener.set_nonblocking(true)?;
            epoll.add(listener, EpollEvent::new(EpollFlags::EPOLLIN, Source::Listener(index).to_number()))?;
        }
        let buffer = vec![0; BUFFER_BYTES];
        Ok(Self { epoll, listeners, nodes: Vec::new(), answer: http1::response(0), answer_bytes: 0, buffer })
    }

    fn set_answer(&mut self, bytes: usize) {
        self.answer = http1::response(bytes);
        self.answer_bytes = bytes;
    }

    /// Answers requests on another thread while `start` starts proxies, which check their nodes.
    pub(super) fn serve_during<T>(&mut self, start: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
        let is_done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let serving = scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    self.turn(&mut |_, _, _| Ok(()))?;
                }
                io::Result::Ok(())
            });
            let started = start();
            is_done.store(true, Ordering::Relaxed);
            let served = serving.join().map_err(|_| "the nodes have panicked".to_owned())?;
            served.map_err(|error| format!("the nodes have failed: {error}"))?;
            started
        })
    }

    /// Sends one request for each stream of a new connection, and verifies the responses.
    pub(super) fn probe(&mut self, proxy: SocketAddr, traffic: &Traffic) -> io::Result<()> {
        self.set_answer(traffic.case.answer_bytes);
        self.exchange(&mut [Client::connect(proxy, traffic, 0)?], Duration::ZERO).map(drop)
    }

    /// Opens all connections of the case, uses each once, and calls `observe` while they are idle.
    pub(super) fn with_idle<T>(
        &mut self,
        proxy: SocketAddr,
        traffic: &Traffic,
        observe: impl FnOnce() -> T,
    ) -> io::Result<T> {
        self.set_answer(traffic.case.answer_bytes);
        let mut clients = Vec::new();
        while clients.len() < traffic.case.connections {
            let opened = clients.len();
            for index in opened..traffic.case.connections.min(opened + IDLE_BATCH) {
                clients.push(Client::connect(proxy, traffic, index)?);
            }
            self.exchange(&mut clients[opened..], Duration::ZERO)?;
        }

        let observed = observe();
        clients.iter_mut().try_for_each(Client::check_idle)?;
        Ok(observed)
    }

    /// Measures the proxies by turns, `rounds` slices each.
    pub(super) fn measure(
        &mut self,
        proxies: &[Proxy],
        traffic: &Traffic,
        rounds: usize,
    ) -> Result<Vec<Cost>, String> {
        // A dedicated thread, so that only the load is bound to the core.
        let measured = std::thread::scope(|scope| {
            let measuring = scope.spawn(|| {
                let mut core = CpuSet::new();
                core.set(LOAD_CORE)?;
                sched_setaffinity(Pid::from_raw(0), &core)?;
                self.rounds(proxies, traffic, rounds)
            });
            measuring.join().map_err(|_| "the load has panicked".to_owned())
        })?;
        measured.map_err(|error| error.to_string())
    }

    fn rounds(&mut self, proxies: &[Proxy], traffic: &Traffic, rounds: usize) -> io::Result<Vec<Cost>> {
        self.set_answer(traffic.case.answer_bytes);
        let connect = |proxy: &Proxy| {
            (0..traffic.case.connections)
                .map(|index| Client::connect(proxy.address, traffic, index))
                .collect()
        };
        let mut clients: Vec<Vec<Client<'_>>> = proxies.iter().map(connect).collect::<io::Result<_>>()?;
        let mut costs: Vec<Cost> = proxies.iter().map(|_| Cost::default()).collect();
        let mut cpu_totals_ns = vec![0; proxies.len()];

        for round in 0..=rounds {
            for index in (0..proxies.len()).map(|turn| (turn + round) % proxies.len()) {
                let Proxy { name, pid, .. } = proxies[index];
                let named = |error: io::Error| io::Error::new(error.kind(), format!("{name}: {error}"));
                let began = now();
                let latencies_us = self.exchange(&mut clients[index], SLICE).map_err(named)?;
                let elapsed = began.elapsed();

                // Since the end of the proxy's previous slice, to include deferred work such as writing logs.
                let total_ns = cpu_ns(pid).map_err(named)?;
                let used_ns = total_ns.saturating_sub(cpu_totals_ns[index]) as f64;
                cpu_totals_ns[index] = total_ns;

                let cost = &mut costs[index];
                cost.responses += latencies_us.len();
                // The first round opens connections to nodes and fills caches.
                if round > 0 {
                    cost.cpu_us.push(used_ns / 1e3 / latencies_us.len() as f64);
                    cost.busy.push(used_ns / 1e9 / elapsed.as_secs_f64());
                    cost.latency_us.extend(latencies_us);
                }
            }
        }
        Ok(costs)
    }

    /// Keeps every stream of the clients busy for `time`, with at least one request. Returns the latencies in microseconds.
    fn exchange(&mut self, clients: &mut [Client<'_>], time: Duration) -> io::Result<Vec<f64>> {
        let began = now();
        let mut waiting = 0;
        for (index, client) in clients.iter_mut().enumerate() {
            watch(&self.epoll, client, index)?;
            waiting += client.fill()?;
        }

        let mut latencies_us = Vec::new();
        let mut completed = Vec::new();
        while waiting > 0 {
            self.turn(&mut |epoll, index, buffer| {
                let client = &mut clients[index];
                client.receive(buffer, &mut completed)?;
                if completed.is_empty() {
                    return Ok(());
                }

                let received_at = now();
                waiting -= completed.len();
                latencies_us
                    .extend(completed.drain(..).map(|sent_at| (received_at - sent_at).as_secs_f64() * 1e6));
                if client.reconnect_if_due()? {
                    watch(epoll, client, index)?;
                }
                if received_at - began < time {
                    waiting += client.fill()?;
                }
                Ok(())
            })?;
            if began.elapsed() > STALL_LIMIT {
                return Err(io::Error::new(
                    ErrorKind::TimedOut,
                    format!("{waiting} requests have no answer"),
                ));
            }
        }

        clients.iter().try_for_each(|client| self.epoll.delete(client))?;
        Ok(latencies_us)
    }

    /// Waits for events once. Answers requests to the nodes, and calls `client` for connections of clients with new bytes.
    fn turn(&mut self, client: &mut OnClient<'_>) -> io::Result<()> {
        let mut events = [EpollEvent::empty(); EVENTS_MAX];
        let count = match self.epoll.wait(&mut events, EpollTimeout::from(10_u8)) {
            Err(nix::Error::EINTR) => 0,
            waited => waited?,
        };
        for event in &events[..count] {
            match Source::from_number(event.data()) {
                Source::Listener(index) => self.accept(index)?,
                Source::Node(index) => self.answer(index),
                Source::Client(index) => client(&self.epoll, index, &mut self.buffer)?,
            }
        }
        Ok(())
    }

    fn accept(&mut self, listener: usize) -> io::Result<()> {
        loop {
            let stream = match self.listeners[listener].accept() {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                accepted => accepted?.0,
            };
            stream.set_nodelay(true)?;
            stream.set_nonblocking(true)?;
            // Room for a whole answer, so that sending it takes one system call.
            setsockopt(&stream.as_fd(), sockopt::SndBuf, &(1 << 20))?;
            let index = self.nodes.iter().position(Option::is_none).unwrap_or(self.nodes.len());
            let flags = EpollFlags::EPOLLIN | EpollFlags::EPOLLOUT | EpollFlags::EPOLLET;
            self.epoll.add(&stream, EpollEvent::new(flags, Source::Node(index).to_number()))?;
            let node = Some(Node { stream, unsent: 0, grpc: None });
            if index == self.nodes.len() { self.nodes.push(node) } else { self.nodes[index] = node }
        }
    }

    /// Reads from a proxy, and answers a complete request. All HTTP/1 requests are GETs.
    fn answer(&mut self, index: usize) {
        let Some(node) = &mut self.nodes[index] else { return };
        let is_open = match node.stream.read(&mut self.buffer) {
            Ok(0) => false,
            Ok(count) => {
                let received = &self.buffer[..count];
                if node.grpc.is_none() && received.starts_with(http2::PREFACE) {
                    node.grpc = Some(http2::GrpcNode::new());
                }
                match &mut node.grpc {
                    Some(grpc) => grpc.serve(received, self.answer_bytes, &mut node.stream).is_ok(),
                    None => {
                        if received.ends_with(http1::HEAD_END) {
                            node.unsent = self.answer.len();
                        }
                        true
                    }
                }
            }
            Err(error) => error.kind() == ErrorKind::WouldBlock,
        };
        let unsent = &self.answer[self.answer.len() - node.unsent..];
        let is_sent = unsent.is_empty()
            || match node.stream.write(unsent) {
                Ok(count) => {
                    node.unsent -= count;
                    true
                }
                Err(error) => error.kind() == ErrorKind::WouldBlock,
            };
        if !is_open || !is_sent {
            self.nodes[index] = None;
        }
    }
}

fn watch(epoll: &Epoll, client: &Client<'_>, index: usize) -> io::Result<()> {
    let flags = EpollFlags::EPOLLIN | EpollFlags::EPOLLET;
    Ok(epoll.add(client, EpollEvent::new(flags, Source::Client(index).to_number()))?)
}

/// Returns the processor time of all threads of a process, in nanoseconds.
pub(super) fn cpu_ns(pid: u32) -> io::Result<u64> {
    let mut sum = 0;
    for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
        let text = fs::read_to_string(thread?.path().join("schedstat"))?;
        sum += text.split(' ').next().and_then(|number| number.parse::<u64>().ok()).unwrap_or(0);
    }
    Ok(sum)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lab::free_addresses;

    #[test]
    fn clients_and_nodes_understand_each_other_without_a_proxy() {
        let [node] = free_addresses().unwrap();
        let mut load = Load::new(&[node]).unwrap();

        for protocol in [Protocol::Http1, Protocol::Grpc { streams: 8 }] {
            let traffic = Traffic::new(Case { protocol, ..Case::plain(2, 100) }, None).unwrap();
            load.probe(node, &traffic).unwrap();
            load.with_idle(node, &traffic, || ()).unwrap();
        }
    }
}
