//! Recognizes a canary in a crash loop. Its supervisor restarts it within seconds and other nodes cover the gaps, so neither its
//! downtime nor its requests show the defect.

use std::collections::BTreeMap;

use kenger_types::NodeId;

use crate::measure::observation::Observation;

#[derive(Debug, Default)]
pub(crate) struct Restarts {
    /// One for each node that the canary has had at the same time.
    instances: Vec<Instance>,
}

#[derive(Debug, Default)]
struct Instance {
    address: String,
    /// `None` while it has no healthy node.
    node: Option<NodeId>,
    /// Its current absence says nothing about the canary.
    is_excused: bool,
    returns: usize,
}

impl Restarts {
    /// Without `counts`, what has happened since the last look says nothing about the canary.
    pub(crate) fn observe(&mut self, seen: &Observation<'_>, counts: bool) {
        let mut healthy: BTreeMap<_, _> =
            seen.healthy(&seen.canary).map(|node| (&node.address, node.id)).collect();
        let same_address = Vec::from_iter(self.instances.iter().map(|it| healthy.remove_entry(&it.address)));
        for (instance, node) in self.instances.iter_mut().zip(same_address) {
            // A node may return on another port.
            let node = node.or_else(|| healthy.pop_first());
            instance.is_excused |= !counts;
            if let Some((address, id)) = node {
                instance.returns += usize::from(Some(id) != instance.node && !instance.is_excused);
                instance.is_excused = false;
                instance.address.clone_from(address);
            }
            instance.node = node.map(|(_, id)| id);
        }

        for (address, id) in healthy {
            self.instances.push(Instance { address: address.clone(), node: Some(id), ..Instance::default() });
        }
    }

    /// Returns how often the worst node has restarted, and its address.
    pub(crate) fn worst(&self) -> Option<(usize, &String)> {
        self.instances.iter().map(|instance| (instance.returns, &instance.address)).max()
    }
}
