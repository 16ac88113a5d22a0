//! Creates endpoints, and shares each among the nodes that have its address.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32};

use kenger_types::NamespaceId;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{Address, Endpoint, EndpointId, EndpointSignals, Location, STARTING};
use crate::counters::Padded;
use crate::dial::Transport;

type NamespacedAddress = (NamespaceId, Address);

/// The endpoints of all nodes that the served namespaces have.
#[derive(Debug)]
pub(crate) struct Endpoints {
    /// One endpoint for each IP address and transport, with its number of nodes: during a rename, a namespace is served under two names.
    by_address: HashMap<NamespacedAddress, Vec<(Arc<Endpoint>, usize)>>,
    next_id: u64,
    workers: usize,
    pub(in crate::routing) signals: Arc<EndpointSignals>,
}

impl Endpoints {
    pub(crate) fn new(workers: usize) -> Self {
        Self { by_address: HashMap::new(), next_id: 0, workers, signals: Arc::default() }
    }

    /// Returns the endpoint of a new node. All nodes with the same namespace, address and transport share it.
    pub(in crate::routing) fn acquire(
        &mut self,
        namespace: NamespaceId,
        location: &Location,
        transport: &Arc<Transport>,
    ) -> Arc<Endpoint> {
        let (ref host, port) = location.node;
        let literal = host.as_str().parse::<IpAddr>().ok();
        let address = literal.or(location.ip).map(|ip| SocketAddr::new(ip, port.get()));

        let known = self.by_address.entry((namespace, (host.clone(), port))).or_default();
        if let Some((endpoint, nodes)) = known
            .iter_mut()
            .find(|(endpoint, _)| endpoint.address == address && endpoint.transport == *transport)
        {
            *nodes += 1;
            return Arc::clone(endpoint);
        }

        let (counters, created_at) = match known.iter().find(|(other, _)| other.address == address) {
            Some((other, _)) => (Arc::clone(&other.counters), other.created_at),
            None => ((0..self.workers).map(|_| Padded::default()).collect(), Instant::now()),
        };
        let endpoint = Arc::new(Endpoint {
            id: EndpointId(self.next_id),
            namespace,
            host: host.clone(),
            port,
            transport: Arc::clone(transport),
            is_named: literal.is_none(),
            address,
            authority: host.authority(port),
            counters,
            tables: AtomicU32::new(0),
            failures: AtomicU32::new(STARTING),
            interruption: AtomicU8::new(0),
            has_ended: AtomicBool::new(false),
            is_excluded: AtomicBool::new(false),
            is_unchecked: AtomicBool::new(false),
            is_check_requested: AtomicBool::new(false),
            check_finished: Notify::new(),
            created_at,
            signals: Arc::clone(&self.signals),
        });
        self.next_id += 1;
        known.push((Arc::clone(&endpoint), 1));
        endpoint
    }

    /// Must be called when a node no longer uses this endpoint.
    pub(crate) fn release(&mut self, endpoint: &Endpoint) {
        if let Entry::Occupied(mut known) =
            self.by_address.entry((endpoint.namespace, (endpoint.host.clone(), endpoint.port)))
        {
            known.get_mut().retain_mut(|(other, nodes)| {
                *nodes -= usize::from(other.id == endpoint.id);
                *nodes > 0
            });
            if known.get().is_empty() {
                known.remove();
            }
        }
    }

    /// Returns one endpoint for each address of the nodes that a current table contains, in no particular order.
    pub(crate) fn live(&self) -> impl Iterator<Item = &Arc<Endpoint>> {
        self.by_address.values().flat_map(|known| {
            let endpoints = || known.iter().map(|(endpoint, _)| endpoint);
            let live = endpoints().find(|endpoint| endpoint.is_live());
            endpoints().filter(move |endpoint| live.is_some_and(|live| live.transport == endpoint.transport))
        })
    }
}
