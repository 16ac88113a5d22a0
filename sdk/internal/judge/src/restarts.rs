//! Recognizes a canary in a crash loop. Its supervisor restarts it within seconds and the stable version covers the gaps, so
//! neither its downtime nor its requests show the defect.

use kenger_types::NodeId;

#[derive(Debug, Default)]
pub(crate) struct Restarts {
    /// The canary's online nodes at the last look, sorted.
    nodes: Vec<NodeId>,
    nodes_max: usize,
    /// Nodes that have left. With several nodes, others serve meanwhile.
    departures: usize,
    was_down: bool,
    /// Times at which no node could serve. A node that crashes without deregistering shows only here.
    outages: usize,
}

impl Restarts {
    /// Without `counts`, what has happened since the last look says nothing about the canary.
    pub(crate) fn observe(&mut self, online: &[NodeId], is_down: bool, counts: bool) {
        let mut nodes = online.to_vec();
        nodes.sort_unstable();
        if counts {
            self.departures += self.nodes.iter().filter(|id| nodes.binary_search(id).is_err()).count();
            self.outages += usize::from(is_down && !self.was_down);
        }

        self.nodes_max = self.nodes_max.max(nodes.len());
        self.nodes = nodes;
        self.was_down = is_down;
    }

    /// Returns how often each node has restarted, on average.
    pub(crate) fn count(&self) -> usize {
        self.outages.max(self.departures / self.nodes_max.max(1))
    }
}
