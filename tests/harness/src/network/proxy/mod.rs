//! Injects link faults without root: a TCP proxy in front of each member.
//!
//! The member list gives the proxy's port as the member's peer address, so the members need no special
//! settings. The proxy finds out which member opened a connection from the socket's process
//! ([`socket_owner`]), and applies the faults of the link between the two.
//!
//! A proxy forwards a byte stream. It can delay, hold back and throttle each direction, and break the
//! connection; it cannot lose single packets.

mod forward;
mod link;
mod services;
mod socket_owner;

use std::collections::{BTreeMap, HashMap};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::interface::Network;
use super::links::{
    ActiveFaults, LinkFault, LinkFaultsId, LinkId, PROBE_BYTES, PROBE_LIMIT, ProbeResult, all_links,
};
use crate::cluster::Cluster;
use crate::member::{MemberHost, MemberId, free_ip};
use crate::settings::Settings;
use forward::forward;
use link::{Link, LinkState};
pub use services::ServiceLinks;
use socket_owner::SocketOwners;

/// Open connections of all proxies together. A member opens one for each purpose and peer.
const CONNECTIONS_MAX: usize = 512;

/// The proxies in front of all members. They end when this is dropped.
#[derive(Debug)]
pub struct Proxies {
    shared: Arc<Shared>,
    faults: ActiveFaults,
    stop: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Shared {
    hosts: BTreeMap<MemberId, MemberHost>,
    links: BTreeMap<LinkId, Arc<Link>>,
    /// Running probes, by the address from which they connect.
    probes: Mutex<HashMap<SocketAddr, Probe>>,
    socket_owners: SocketOwners,
}

#[derive(Debug, Clone)]
struct Probe {
    /// The member in whose name the probe connects.
    from: MemberId,
    receiver: SocketAddr,
}

impl Proxies {
    /// Starts proxies for members that will be started later. `seed` decides random delays and losses.
    ///
    /// # Errors
    /// A port is in use.
    pub fn new(members: u64, seed: u64) -> Result<Self, String> {
        let mut rng = fastrand::Rng::with_seed(seed);
        let hosts: BTreeMap<_, _> =
            (1..=members).map(|id| (id, MemberHost::behind_proxy(free_ip()))).collect();
        let ids: Vec<_> = hosts.keys().copied().collect();
        let links = all_links(&ids).into_iter().map(|id| (id, Arc::new(Link::new(rng.fork())))).collect();
        let mut listeners = Vec::new();
        for (id, host) in &hosts {
            let listener = std::net::TcpListener::bind(host.advertised_peer())
                .and_then(|listener| listener.set_nonblocking(true).map(|()| listener))
                .map_err(|error| format!("a proxy cannot listen at {}: {error}", host.advertised_peer()))?;
            listeners.push((*id, listener));
        }
        let shared = Arc::new(Shared {
            hosts,
            links,
            probes: Mutex::default(),
            socket_owners: SocketOwners::default(),
        });
        let stop = CancellationToken::new();
        // On a thread of their own the proxies stay fast while the run is busy.
        let thread = std::thread::Builder::new().name("proxies".to_owned()).spawn({
            let (shared, stop) = (Arc::clone(&shared), stop.clone());
            move || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                runtime.block_on(async {
                    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
                    for (member, listener) in listeners {
                        let listener = TcpListener::from_std(listener).unwrap();
                        tokio::spawn(accept(Arc::clone(&shared), member, listener, Arc::clone(&permits)));
                    }
                    stop.cancelled().await;
                });
            }
        });
        Ok(Self { shared, faults: ActiveFaults::default(), stop, thread: Some(thread.unwrap()) })
    }

    fn change_faults<T>(&mut self, change: impl FnOnce(&mut ActiveFaults) -> T) -> T {
        let changed = change(&mut self.faults);
        let (cuts, impairments) = (self.faults.cuts(), self.faults.impairments());
        for (id, link) in &self.shared.links {
            let impairment = impairments.get(id).copied().unwrap_or_default();
            link.set(LinkState { cut: cuts.get(id).copied(), impairment });
        }
        changed
    }

    /// Returns how many bytes a link has carried since the start.
    pub fn carried_bytes(&self, from: MemberId, to: MemberId) -> u64 {
        self.shared.links[&(from, to)].carried_bytes()
    }

    /// Connects to the proxy of `to` in the name of `from`, and sends test packets to a receiver behind it.
    async fn send_probe(&self, from: MemberId, to: MemberId, packets: u32) -> ProbeResult {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let source = socket.local_addr().unwrap();
        let receiver = listener.local_addr().unwrap();
        self.shared.probes.lock().unwrap().insert(source, Probe { from, receiver });
        let proxy = self.shared.hosts[&to].advertised_peer();
        let started = Instant::now();
        let sending = async {
            let mut stream = socket.connect(proxy.into()).await?;
            stream.set_nodelay(true)?;
            for _ in 0..packets {
                stream.write_all(&[7; PROBE_BYTES]).await?;
            }
            // Keep the connection open until all packets have arrived.
            std::future::pending::<std::io::Result<()>>().await
        };
        let (mut bytes, mut slowest) = (0, Duration::ZERO);
        let receiving = async {
            let Ok((mut stream, _)) = listener.accept().await else { return };
            let mut buffer = vec![0; 16 * PROBE_BYTES];
            while bytes < packets as usize * PROBE_BYTES
                && let Ok(length @ 1..) = stream.read(&mut buffer).await
            {
                bytes += length;
                slowest = started.elapsed();
            }
        };
        let both = async {
            tokio::select! { _ = sending => {}, () = receiving => {} }
        };
        // Packets that arrive after the limit count as lost.
        let _ = timeout(PROBE_LIMIT, both).await;
        self.shared.probes.lock().unwrap().remove(&source);
        ProbeResult { sent: packets, arrived: u32::try_from(bytes / PROBE_BYTES).unwrap(), slowest }
    }
}

impl Network for Proxies {
    fn start(&self, settings: Settings) -> LocalBoxFuture<'_, Cluster> {
        assert_eq!(settings.members, self.shared.hosts.len() as u64);
        Box::pin(Cluster::start_on(self.shared.hosts.values().cloned().collect(), settings))
    }

    fn can_delay(&self) -> bool {
        true
    }

    fn can_reset(&self) -> bool {
        true
    }

    fn can_filter(&self) -> bool {
        false
    }

    fn inject(&mut self, faults: BTreeMap<LinkId, LinkFault>) -> LinkFaultsId {
        self.change_faults(|active| active.add(faults))
    }

    fn remove(&mut self, faults: LinkFaultsId) {
        self.change_faults(|active| active.remove(faults));
    }

    fn probe(&self, from: MemberId, to: MemberId, packets: u32) -> LocalBoxFuture<'_, ProbeResult> {
        Box::pin(self.send_probe(from, to, packets))
    }
}

impl Drop for Proxies {
    fn drop(&mut self) {
        self.stop.cancel();
        if let Some(thread) = self.thread.take() {
            // If the thread panicked, the panic has been printed.
            let _ = thread.join();
        }
    }
}

async fn accept(shared: Arc<Shared>, member: MemberId, listener: TcpListener, permits: Arc<Semaphore>) {
    loop {
        let Ok((stream, source)) = listener.accept().await else {
            // The process has run out of file descriptors; some may be closed soon.
            sleep(Duration::from_millis(20)).await;
            continue;
        };
        let Ok(permit) = Arc::clone(&permits).try_acquire_owned() else {
            let _ = stream.set_zero_linger();
            continue;
        };
        let shared = Arc::clone(&shared);
        tokio::spawn(async move {
            if let Some((from, target)) = shared.route(member, source, &stream).await {
                let up = Arc::clone(&shared.links[&(from, member)]);
                let down = Arc::clone(&shared.links[&(member, from)]);
                forward(stream, target, up, down).await;
            } else {
                let _ = stream.set_zero_linger();
            }
            drop(permit);
        });
    }
}

impl Shared {
    /// Returns the member that opened a connection, and the address to forward it to. `None` if it was not a
    /// member.
    async fn route(
        &self,
        member: MemberId,
        source: SocketAddr,
        stream: &TcpStream,
    ) -> Option<(MemberId, SocketAddr)> {
        let probe = self.probes.lock().unwrap().get(&source).cloned();
        if let Some(probe) = probe {
            return Some((probe.from, probe.receiver));
        }
        let pids = || {
            let pids = self.hosts.iter().flat_map(|(id, host)| [(*id, &host.pid), (*id, &host.clone_pid)]);
            pids.map(|(id, pid)| (id, pid.load(Ordering::Relaxed))).collect()
        };
        let from = self.socket_owners.find(source, stream.local_addr().ok()?, pids).await;
        let from = from.filter(|from| *from != member)?;
        Some((from, self.hosts[&member].peer().into()))
    }
}
