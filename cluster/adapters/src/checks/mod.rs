//! The leader's work for nodes that expect the registry to check them: Consul services without a TTL check, and Nacos's persistent
//! instances.
//!
//! The result of each check is stored with its node, so a new leader continues where the last one has stopped.

pub(crate) mod orphans;
pub(crate) mod probe;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kenger_api::adapter::{Registry, View};
use kenger_cluster::state::NodeRecord;
use kenger_cluster::turns::Turns;
use kenger_types::api::NodeAddress;
use kenger_types::{NamespaceId, Revision};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::node_data::{Check, NodeData, Status};
use crate::registration::PERSISTENT_TTL_SECONDS;

/// Maximum number of probes in flight. Each takes a file descriptor.
pub(crate) const PROBES_MAX: usize = 128;
/// The part of them for unreachable nodes. Those take their whole timeout, and must not delay the others.
const UNREACHABLE_PROBES_MAX: usize = 32;
/// The leader looks for new nodes and due checks this often.
const TICK: Duration = Duration::from_millis(500);
const RENEW_INTERVAL: Duration = Duration::from_secs(PERSISTENT_TTL_SECONDS as u64 / 3);

/// Keeps one task for each such node while this member leads. Never returns.
pub(crate) async fn run(registry: Registry) {
    let probes = Arc::new(Permits {
        reachable: Pool::new(PROBES_MAX - UNREACHABLE_PROBES_MAX),
        unreachable: Pool::new(UNREACHABLE_PROBES_MAX),
    });
    let mut tasks: HashMap<NodeAddress, (u64, AbortOnDropHandle<()>)> = HashMap::new();
    let mut scanned = None;
    loop {
        sleep(TICK).await;
        let Some(view) = registry.view().filter(|_| registry.leads()) else {
            tasks.clear();
            scanned = None;
            continue;
        };
        if scanned == Some(view.revision()) {
            continue;
        }

        tasks.retain(|_, (_, task)| !task.is_finished());
        for node in changed_nodes(&view, scanned).filter(|node| needs_leader(&NodeData::of(node))) {
            // Another epoch means another registration, whose checks are due immediately.
            let address = node.address();
            if tasks.get(&address).is_none_or(|(epoch, _)| *epoch != node.epoch) {
                let task = Supervised {
                    registry: registry.clone(),
                    address: address.clone(),
                    probes: Arc::clone(&probes),
                };
                tasks.insert(address, (node.epoch, AbortOnDropHandle::new(tokio::spawn(task.run()))));
            }
        }
        scanned = Some(view.revision());
    }
}

fn changed_nodes(view: &View, since: Option<Revision>) -> impl Iterator<Item = &Arc<NodeRecord>> {
    let nodes =
        view.namespaces().flat_map(|namespace| view.nodes(namespace).chain(view.expired_nodes(namespace)));
    nodes.filter(move |node| node.declared.opaque.is_some() && Some(node.mod_revision) > since)
}

fn needs_leader(data: &NodeData) -> bool {
    data.persistent
        || data.checks.iter().any(|check| check.probe.is_some() || check.deregister_after_ms.is_some())
}

struct Supervised {
    registry: Registry,
    address: NodeAddress,
    probes: Arc<Permits>,
}

struct Permits {
    reachable: Pool,
    unreachable: Pool,
}

/// One namespace gets three quarters of the permits, so that its slow probes never delay those of another.
struct Pool {
    all: Semaphore,
    by_namespace: Turns<NamespaceId>,
}

impl Pool {
    fn new(permits: usize) -> Self {
        Self { all: Semaphore::new(permits), by_namespace: Turns::new(permits / 4 * 3) }
    }
}

/// The node as the leader's state has it.
struct Current {
    node: Arc<NodeRecord>,
    data: NodeData,
    has_expired: bool,
}

/// What the leader remembers about the checks of a node, by their ids.
#[derive(Default)]
struct Schedule {
    due_at: HashMap<String, Instant>,
    failing_since: HashMap<String, Instant>,
    /// Whether the last probe has failed, and how many in a row had that outcome.
    streaks: HashMap<String, (bool, u32)>,
}

impl Supervised {
    /// Returns when the node is gone. Renewals do not wait for probes.
    async fn run(self) {
        let renew = async {
            loop {
                if self.current().is_some_and(|it| it.data.persistent && !it.data.is_unreachable()) {
                    // After a failure, the next leader grants a full lease.
                    let _ = self.registry.heartbeat(vec![self.address.clone()]).await;
                }
                sleep(RENEW_INTERVAL).await;
            }
        };
        let check = async {
            let mut schedule = Schedule::default();
            while let Some(current) = self.current() {
                self.check(&current, &mut schedule).await;
                sleep(TICK).await;
            }
        };
        tokio::select! {
            () = renew => {}
            () = check => {}
        }
    }

    fn current(&self) -> Option<Current> {
        let view = self.registry.view()?;
        let registered = view.node(&self.address);
        let node = Arc::clone(registered.or_else(|| view.expired_node(&self.address))?);
        let data = NodeData::of(&node);
        needs_leader(&data).then(|| Current { node, data, has_expired: registered.is_none() })
    }

    /// Runs the due probes, and stores what has changed. A write that fails is repeated with the next probe.
    async fn check(&self, Current { node, data, has_expired }: &Current, schedule: &mut Schedule) {
        if schedule.is_overdue(data) {
            if self.registry.deregister(node).await.is_ok() {
                tracing::info!(node = %self.address, "deregistered a node whose check has failed for too long");
            }
            return;
        }

        let due = schedule.take_due(data);
        let run = async |(index, check): (usize, &Check)| {
            let permits =
                if check.status.is_unreachable() { &self.probes.unreachable } else { &self.probes.reachable };
            let _turn = permits.by_namespace.take(node.ns_id).await;
            let _permit = permits.all.acquire().await.ok()?;
            Some((index, probe::run(&node.host, check.probe.clone()?).await))
        };
        let mut checked = data.clone();
        for (index, result) in join_all(due.into_iter().map(run)).await.into_iter().flatten() {
            checked.checks[index].status = schedule.record(&data.checks[index], result);
        }

        let stored = match has_expired {
            true if checked.persistent && !checked.is_unreachable() => {
                self.registry.restore(node, checked.declared()).await
            }
            false if checked != *data => self.registry.declare(node, checked.declared()).await,
            _ => return,
        };
        if let Err(error) = stored {
            tracing::debug!(node = %self.address, %error, "the result of a check was not stored");
        }
    }
}

impl Schedule {
    /// Returns the status after a probe. As in Consul, the first result counts immediately.
    fn record(&mut self, check: &Check, result: Status) -> Status {
        let has_failed = result.is_failing();
        let streak = self.streaks.entry(check.id.clone()).or_insert((has_failed, u32::MAX));
        let count = if streak.0 == has_failed { streak.1.saturating_add(1) } else { 1 };
        *streak = (has_failed, count);

        match has_failed {
            false if count >= check.thresholds.passing => result,
            true if count >= check.thresholds.critical => check.status.after(result),
            true if count >= check.thresholds.warning && !check.status.is_failing() => Status::Warning,
            _ => check.status,
        }
    }

    fn take_due<'a>(&mut self, data: &'a NodeData) -> Vec<(usize, &'a Check)> {
        let now = Instant::now();
        let mut due = Vec::new();
        for (index, check) in data.checks.iter().enumerate() {
            if let Some(probe) = &check.probe
                && self.due_at.get(&check.id).is_none_or(|at| *at <= now)
            {
                self.due_at.insert(check.id.clone(), now + Duration::from_millis(probe.interval_ms));
                due.push((index, check));
            }
        }
        due
    }

    /// Returns true if a check has been down for longer than it allows. Silence does not count: it may be the leader's fault, and
    /// a silent node expires anyway.
    fn is_overdue(&mut self, data: &NodeData) -> bool {
        let now = Instant::now();
        let before = std::mem::take(&mut self.failing_since);
        let mut is_overdue = false;
        for check in &data.checks {
            if let Some(limit_ms) = check.deregister_after_ms.filter(|_| check.status.is_down()) {
                let since = before.get(&check.id).copied().unwrap_or(now);
                self.failing_since.insert(check.id.clone(), since);
                is_overdue |= now - since >= Duration::from_millis(limit_ms);
            }
        }
        is_overdue
    }
}

#[cfg(test)]
mod tests {
    use super::Status::{Critical, Passing, Warning};
    use super::*;
    use crate::node_data::Thresholds;

    #[test]
    fn only_results_in_a_row_reach_a_threshold() {
        let thresholds = Thresholds { passing: 2, warning: 2, critical: 3 };
        let mut check = Check { thresholds, status: Critical, ..Check::default() };
        let mut schedule = Schedule::default();

        let statuses = [1, 0, 1, 0, 0, 0, 1, 0, 0, 1, 1].map(|is_up| {
            check.status = schedule.record(&check, if is_up == 1 { Passing } else { Critical });
            check.status
        });
        assert_eq!(statuses[..], [&[Passing; 4][..], &[Warning], &[Critical; 5], &[Passing]].concat());
    }
}
