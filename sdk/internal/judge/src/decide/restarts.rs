//! Recognizes a canary in a crash loop. Its supervisor restarts it within seconds and other nodes cover the gaps, so neither its
//! downtime nor its requests show the defect.

use std::collections::{BTreeMap, BTreeSet};

use kenger_types::NodeId;

use crate::measure::observation::Observation;

/// Beyond this number of addresses, those without a node are forgotten.
const ADDRESSES_MAX: usize = 10_000;

#[derive(Debug, Default)]
pub(crate) struct Restarts {
    /// The addresses at which the canary has had a healthy node.
    addresses: BTreeMap<String, Address>,
    /// The online nodes at the last look.
    nodes: BTreeSet<NodeId>,
    nodes_max: usize,
    /// Nodes that have left. One that returns on another port shows only here.
    departures: usize,
    was_down: bool,
    /// Times at which no node could serve.
    outages: usize,
}

#[derive(Debug)]
struct Address {
    /// `None` while it has no healthy node.
    node: Option<NodeId>,
    /// Its current absence says nothing about the canary.
    is_excused: bool,
    returns: usize,
}

impl Restarts {
    /// Without `counts`, what has happened since the last look says nothing about the canary.
    pub(crate) fn observe(&mut self, seen: &Observation<'_>, is_down: bool, counts: bool) {
        let nodes: BTreeSet<_> = seen.canary.online.iter().map(|node| node.id).collect();
        if counts {
            self.departures += self.nodes.difference(&nodes).count();
            self.outages += usize::from(is_down && !self.was_down);
        }
        self.nodes_max = self.nodes_max.max(nodes.len());
        self.nodes = nodes;
        self.was_down = is_down;

        // Without a gateway's report, an unhealthy node would seem to have returned.
        if seen.reports.silent == 0 {
            self.count_returns(seen, counts && !seen.is_ailing(&seen.stable));
        }
    }

    fn count_returns(&mut self, seen: &Observation<'_>, counts: bool) {
        let mut healthy: BTreeMap<_, _> =
            seen.healthy(&seen.canary).map(|node| (&node.address, node.id)).collect();
        for (name, address) in &mut self.addresses {
            let node = healthy.remove(name);
            address.is_excused |= !counts;
            if node.is_some() {
                address.returns += usize::from(node != address.node && !address.is_excused);
                address.is_excused = false;
            }
            address.node = node;
        }

        if self.addresses.len() > ADDRESSES_MAX {
            self.addresses.retain(|_, address| address.node.is_some());
        }
        for (name, id) in healthy {
            self.addresses.insert(name.clone(), Address { node: Some(id), is_excused: false, returns: 0 });
        }
    }

    /// Returns the address of the node that has restarted most often, if it kept one.
    pub(crate) fn worst_address(&self) -> Option<&String> {
        let restarted = self.addresses.iter().filter(|(_, address)| address.returns > 0);
        restarted.max_by_key(|(_, address)| address.returns).map(|(name, _)| name)
    }

    /// Returns how often the worst node has restarted.
    pub(crate) fn count(&self) -> usize {
        let average = self.departures / self.nodes_max.max(1);
        self.addresses.values().map(|address| address.returns).fold(average.max(self.outages), usize::max)
    }
}
