//! Describes a namespace for the registry and the admin API.

use std::collections::BTreeSet;

use kenger_types::gateway::{DrainingNode, HealthVotes, IneffectiveCheck, NamespaceTraffic, NodeUse};
use kenger_types::reason::{self, Reason};
use kenger_types::rollout::Rollout;
use kenger_types::step_report::{StepReport, VersionHealth};
use kenger_types::{HealthPath, NodeId, NodeStatus, ServiceVersion};

use super::ServedNamespace;
use crate::clock::{unix_now, unix_seconds};
use crate::routing::nodes::endpoint::{Address, Endpoint};
use crate::routing::tables::target::{NodeHealth, Target, Vote};

/// Untested paths are watched for this long after a rollout.
const WATCH_SECONDS: u32 = 3_600;

impl ServedNamespace {
    pub(in crate::routing) fn ineffective_checks(&self) -> &BTreeSet<IneffectiveCheck> {
        &self.ineffective_checks
    }

    /// Returns the draining nodes that are still in use.
    pub(in crate::routing) fn draining(&self) -> impl Iterator<Item = DrainingNode> {
        let state = |address| {
            let target = self.targets_of(address).next()?;
            let needed = self.targets_of(address).any(Target::is_serving);
            Some(DrainingNode { id: target.node.id, in_flight: self.in_flight(address, target), needed })
        };
        self.draining.iter().filter_map(state).filter(|node| node.in_flight > 0 || node.needed)
    }

    /// Returns the draining nodes that only streams keep in use.
    pub(in crate::routing) fn streaming_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.draining.iter().filter_map(|address| {
            let target = self.targets_of(address).next()?;
            let has_only_streams = !self.targets_of(address).any(Target::is_serving)
                && self.in_flight(address, target) > 0
                && self.sum_over_endpoints(address, target, Endpoint::ordinary_in_flight) == 0;
            has_only_streams.then_some(target.node.id)
        })
    }

    /// Returns the nodes that are not fit to serve, and those with requests in flight.
    pub(in crate::routing) fn node_uses(&self) -> impl Iterator<Item = (NodeUse, Option<Reason>)> {
        self.nodes()
            .filter_map(|(address, best)| best.node_use(&self.strict_versions, self.in_flight(address, best)))
    }

    pub(in crate::routing) fn lost_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.nodes().filter(|(_, best)| best.seems_gone()).map(|(_, best)| best.node.id)
    }

    /// Returns its votes, unless all nodes pass.
    pub(in crate::routing) fn votes(&self) -> Option<&HealthVotes> {
        Some(&self.votes).filter(|votes| !votes.is_empty())
    }

    /// Votes on the online nodes again. Returns whether the leader must hear of it.
    pub(super) fn update_votes(&mut self) -> bool {
        let mut votes = HealthVotes::default();
        votes.panic_percent = self.health.panic_percent;
        for (address, best) in self.nodes().filter(|(_, best)| best.node.status == NodeStatus::Online) {
            let vote = match best.vote(&self.strict_versions) {
                Vote::Passes => continue,
                _ => self.targets_of(address).map(|target| target.vote(&self.strict_versions)).min(),
            };
            match vote {
                Some(Vote::Fails) => votes.failing.insert(best.node.id),
                Some(Vote::Abstains) => votes.abstaining.insert(best.node.id),
                Some(Vote::Passes) | None => continue,
            };
        }

        let before = std::mem::replace(&mut self.votes, votes);
        self.votes() != Some(&before).filter(|votes| !votes.is_empty())
    }

    /// Returns the requests since the start, by the version of the nodes.
    pub(in crate::routing) fn traffic(&self) -> NamespaceTraffic {
        self.versions.traffic(&self.table.traffic)
    }

    /// Returns the outcomes of the active rollout's requests.
    pub(in crate::routing) fn step_report(&self) -> Option<StepReport> {
        let step = self.step.as_ref()?;
        // The leader must recognize the requests of monitors for it.
        if let Some(target) = self.targets.values().next() {
            self.table.history.lock().names.publish(target.path.as_str());
        }
        let mut report = step.report(&self.table.history);
        report.canary_health = self.version_health(&step.active.rollout.to);
        report.stable_health = self.version_health(&step.active.rollout.from);
        self.add_unchecked_pages(&mut report, &step.active.options.checks);
        if let Some(stop) = self.local_stop() {
            report.set_stopped(reason::resolve(&stop.reason, stop.coded_reason.as_ref()));
        }
        Some(report)
    }

    fn add_unchecked_pages(&self, report: &mut StepReport, configured: &[HealthPath]) {
        let sample = self.table.history.lock();
        let mut replayed =
            sample.urls.iter(unix_now()).filter(|_| !configured.is_empty()).map(|url| &url.target).peekable();
        report.has_replays = replayed.peek().is_some();

        // Monitors poll the health path. But `/` is a page too, and a health check reads only its status.
        let health =
            self.targets.values().take(1).map(|target| &target.path).filter(|path| path.as_str() != "/");
        let named = configured.iter().chain(replayed).chain(health).map(HealthPath::as_str);
        let visited = report.pages.iter().filter_map(|page| page.pattern.strip_prefix("GET "));
        report.unchecked = sample.pages.unchecked(&sample.names, &Vec::from_iter(named.chain(visited)));
    }

    /// Describes a path that the last rollout could not test, and that fails since.
    pub(in crate::routing) fn regression(&self) -> Option<Reason> {
        let is_recent =
            |rollout: &Rollout| unix_now().abs_diff(unix_seconds(rollout.changed_at)) < WATCH_SECONDS;
        let (rollout, options) = self.completed.as_ref().filter(|(rollout, _)| is_recent(rollout))?;
        let sample = self.table.history.lock();
        let conceal = |pattern: &str| sample.names.conceal(pattern, &options.accepted);
        kenger_judge::regression(&sample.paths, rollout, options, &conceal)
    }

    fn version_health(&self, version: &ServiceVersion) -> VersionHealth {
        let mut health = VersionHealth::default();
        for (_, target) in self.nodes().filter(|(_, target)| target.version_name() == version.as_str()) {
            match target.problem(&self.strict_versions, &self.health) {
                None => health.healthy += 1,
                Some(problem) if health.problem.is_none() => {
                    health.set_problem(reason::at_node(&target.endpoint.authority, problem));
                }
                Some(_) => {}
            }
        }
        health
    }

    /// Returns the health of all nodes except lost ones.
    pub(in crate::routing) fn node_healths(&self) -> Vec<NodeHealth> {
        let health_of =
            |target: &Target| target.node_health(&self.strict_versions, self.split.as_ref(), &self.health);
        let describe = |(address, best): (&Address, &Target)| {
            let mut health = health_of(best);
            if best.endpoint.is_named && self.targets_of(address).count() > 1 {
                health.addresses = self.targets_of(address).map(health_of).collect();
            }
            health
        };
        self.nodes().filter(|(_, best)| !best.is_lost()).map(describe).collect()
    }

    /// Describes an address that fails while its node serves at another one. Many servers listen only for IPv4, so the other family
    /// does not count.
    pub(in crate::routing) fn failing_address(&self) -> Option<Reason> {
        let failure = |target: &Target| target.known_failure(&self.strict_versions);
        let mut serving = self
            .nodes()
            .filter(|(_, best)| best.endpoint.is_named && best.is_serving() && failure(best).is_none());
        serving.find_map(|(address, best)| {
            let mut family =
                self.targets_of(address).filter(|other| other.endpoint.is_ipv6() == best.endpoint.is_ipv6());
            family.find_map(|target| {
                let cause = failure(target)?;
                let node = format!("{} ({})", target.endpoint.authority, target.endpoint.address?.ip());
                Some(reason::at_node(node, cause))
            })
        })
    }
}
