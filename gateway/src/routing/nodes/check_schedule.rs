//! Schedules the health checks. It knows nothing about the health of a node.
//!
//! Each namespace has its own queue, and runs at most as many checks as there remain free places. So nodes of
//! one namespace that do not respond cannot delay the checks of another.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use kenger_types::{HealthPath, NamespaceName};
use tokio::time::Instant;

use super::endpoint::{Endpoint, Location};
use crate::config::HealthConfig;

/// Waits vary by this percentage, so that several gateways do not check a node at the same moment.
const JITTER_PERCENT: u32 = 10;
/// The first check of a new node comes before repeated checks that are overdue by less than this.
const FIRST_CHECK_LEAD: Duration = Duration::from_secs(600);

/// Identifies the checks of one node. A later node at the same address gets another id, so that late results
/// do not count for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct CheckId(u64);

/// A health check that must be made now.
#[derive(Debug, Clone)]
pub(crate) struct DueCheck {
    pub(crate) id: CheckId,
    pub(crate) endpoint: Arc<Endpoint>,
    /// The path to request. `None`: it is sufficient that the node accepts a connection.
    pub(crate) path: Option<HealthPath>,
    /// The settings of the node's namespace.
    pub(crate) config: Arc<HealthConfig>,
    /// Counts this check as running until it is dropped.
    pub(in crate::routing) _place: CheckPlace,
}

/// The checks of one node.
#[derive(Debug)]
struct Check {
    namespace: NamespaceName,
    location: Location,
    next: Next,
    /// Counted in [`CheckSchedule::routine_nodes`].
    is_routine: bool,
}

/// The time of the next check of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Next {
    At(Instant),
    /// A check is running. The next one is planned when it has ended.
    Running,
    Never,
}

/// Counts the running checks of a namespace: each holds a clone.
pub(crate) type CheckPlace = Arc<()>;

/// The planned checks of one namespace.
#[derive(Debug, Default)]
struct Queue {
    /// A check that was planned again leaves its earlier entry here; such entries are skipped.
    planned: BinaryHeap<Reverse<(Instant, CheckId)>>,
    place: CheckPlace,
    /// Its entry in [`CheckSchedule::order`].
    ordered_at: Option<Instant>,
}

impl Queue {
    fn running(&self) -> usize {
        Arc::strong_count(&self.place) - 1
    }

    fn reorder(
        &mut self,
        name: &NamespaceName,
        at: Option<Instant>,
        order: &mut BTreeSet<(Instant, NamespaceName)>,
    ) {
        if let Some(before) = std::mem::replace(&mut self.ordered_at, at) {
            order.remove(&(before, name.clone()));
        }
        order.extend(at.map(|at| (at, name.clone())));
    }

    fn next(&mut self, checks: &HashMap<CheckId, Check>) -> Option<Instant> {
        loop {
            let Reverse((at, id)) = *self.planned.peek()?;
            if checks.get(&id).is_some_and(|check| check.next == Next::At(at)) {
                return Some(at);
            }
            self.planned.pop();
        }
    }
}

#[derive(Debug, Default)]
pub(in crate::routing) struct CheckSchedule {
    checks: HashMap<CheckId, Check>,
    queues: BTreeMap<NamespaceName, Queue>,
    /// The queues by the time of their next check. A time may be too early, and is corrected when it comes first.
    order: BTreeSet<(Instant, NamespaceName)>,
    /// The number of nodes whose checks are mere routine.
    routine_nodes: u32,
    next_id: u64,
    random: fastrand::Rng,
}

impl CheckSchedule {
    /// Adds a node. The caller must plan its first check.
    pub(in crate::routing) fn add(&mut self, namespace: &NamespaceName, location: &Location) -> CheckId {
        let id = CheckId(self.next_id);
        self.next_id += 1;
        let check = Check {
            namespace: namespace.clone(),
            location: location.clone(),
            next: Next::Never,
            is_routine: false,
        };
        self.checks.insert(id, check);
        if !self.queues.contains_key(namespace) {
            self.queues.insert(namespace.clone(), Queue::default());
        }
        id
    }

    pub(in crate::routing) fn remove(&mut self, id: CheckId) {
        self.set_routine(id, false);
        self.checks.remove(&id);
    }

    /// Its nodes must have been removed.
    pub(in crate::routing) fn remove_namespace(&mut self, name: &NamespaceName) {
        if let Some(mut queue) = self.queues.remove(name) {
            queue.reorder(name, None, &mut self.order);
        }
    }

    /// Makes the planned checks of a namespace due.
    pub(in crate::routing) fn plan_namespace_now(&mut self, name: &NamespaceName) {
        let planned = self.queues.get(name).map(|queue| queue.planned.clone()).unwrap_or_default();
        for Reverse((_, id)) in planned {
            self.plan_earlier(id, Duration::ZERO);
        }
    }

    /// Plans the next check at a random time within this duration.
    pub(in crate::routing) fn spread(&mut self, id: CheckId, within: Duration) {
        let wait = within.mul_f64(self.random.f64());
        self.plan(id, Some(wait));
    }

    /// Plans the first check of a new node, before the repeated ones of its namespace.
    pub(in crate::routing) fn plan_first(&mut self, id: CheckId) {
        let now = Instant::now();
        self.plan_at(id, now.checked_sub(FIRST_CHECK_LEAD).unwrap_or(now));
    }

    /// Plans the next check of a healthy node. All such nodes get an equal share of `rate_max` checks per second, so a
    /// short interval in one namespace takes nothing from the others. Returns whether the share has stretched the interval.
    pub(in crate::routing) fn plan_routine(
        &mut self,
        id: CheckId,
        interval: Duration,
        rate_max: u32,
    ) -> bool {
        self.set_routine(id, true);
        let interval_min = Duration::from_secs(self.routine_nodes.into()) / rate_max.max(1);
        self.plan_after(id, Some(interval.max(interval_min)));
        interval_min > interval
    }

    fn set_routine(&mut self, id: CheckId, is_routine: bool) {
        if let Some(check) = self.checks.get_mut(&id) {
            self.routine_nodes -= u32::from(std::mem::replace(&mut check.is_routine, is_routine));
            self.routine_nodes += u32::from(is_routine);
        }
    }

    /// Plans the next check after about this wait. `None`: no check is needed for now.
    pub(in crate::routing) fn plan(&mut self, id: CheckId, wait: Option<Duration>) {
        self.set_routine(id, false);
        self.plan_after(id, wait);
    }

    fn plan_after(&mut self, id: CheckId, wait: Option<Duration>) {
        if let Some(wait) = wait {
            let jitter = wait * self.random.u32(..=JITTER_PERCENT) / 100;
            self.plan_at(id, Instant::now() + wait - jitter);
        } else if let Some(check) = self.checks.get_mut(&id) {
            check.next = Next::Never;
        }
    }

    fn plan_at(&mut self, id: CheckId, at: Instant) {
        let Some(check) = self.checks.get_mut(&id) else { return };
        check.next = Next::At(at);
        if let Some(queue) = self.queues.get_mut(&check.namespace) {
            queue.planned.push(Reverse((at, id)));
            if queue.ordered_at.is_none_or(|before| at < before) {
                queue.reorder(&check.namespace, Some(at), &mut self.order);
            }
        }
    }

    /// Plans the next check after about this wait, unless an earlier one is planned or one is running.
    pub(in crate::routing) fn plan_earlier(&mut self, id: CheckId, wait: Duration) {
        let is_soon = self.checks.get(&id).is_none_or(|check| match check.next {
            Next::At(at) => at <= Instant::now() + wait,
            Next::Running => true,
            Next::Never => false,
        });
        if !is_soon {
            self.plan(id, Some(wait));
        }
    }

    /// Returns the time of the next check that can begin while this many places are free.
    pub(in crate::routing) fn next(&mut self, places: usize) -> Option<Instant> {
        self.next_queue(places).map(|(at, _)| at)
    }

    fn next_queue(&mut self, places: usize) -> Option<(Instant, &mut Queue)> {
        if places == 0 {
            return None;
        }

        loop {
            let has_place =
                |name| self.queues.get::<NamespaceName>(name).is_some_and(|queue| queue.running() < places);
            let (at, name) = self.order.iter().find(|(_, name)| has_place(name))?.clone();
            let queue = self.queues.get_mut(&name)?;
            let next = queue.next(&self.checks);
            if next == Some(at) {
                return Some((at, self.queues.get_mut(&name)?));
            }
            queue.reorder(&name, next, &mut self.order);
        }
    }

    /// Returns a check that is due, with its place and the namespace and location of its node. When the check
    /// has ended, the caller must plan the next one.
    pub(in crate::routing) fn take_due(
        &mut self,
        places: usize,
    ) -> Option<(CheckId, CheckPlace, &NamespaceName, &Location)> {
        let (at, queue) = self.next_queue(places)?;
        if at > Instant::now() {
            return None;
        }
        let Reverse((_, id)) = queue.planned.pop()?;
        let place = Arc::clone(&queue.place);
        let check = self.checks.get_mut(&id)?;
        check.next = Next::Running;
        Some((id, place, &check.namespace, &check.location))
    }

    /// Returns the namespace and location of the node, or `None` if the node was removed.
    pub(in crate::routing) fn node(&self, id: CheckId) -> Option<(&NamespaceName, &Location)> {
        self.checks.get(&id).map(|check| (&check.namespace, &check.location))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::node;

    const SECOND: Duration = Duration::from_secs(1);
    const PLACES: usize = 8;

    fn schedule(checks: usize) -> (CheckSchedule, Vec<CheckId>) {
        let mut schedule = CheckSchedule::default();
        let node = node("demo", 1, 1);
        let ids =
            (0..checks).map(|_| schedule.add(&node.ns, &(node.host.clone(), node.port).into())).collect();
        (schedule, ids)
    }

    fn due(schedule: &mut CheckSchedule) -> Vec<CheckId> {
        std::iter::from_fn(|| schedule.take_due(PLACES).map(|(id, ..)| id)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn each_planned_check_is_due_once_and_in_order() {
        let (mut schedule, ids) = schedule(3);
        assert_eq!(schedule.next(PLACES), None);
        for (id, seconds) in ids.iter().zip([3, 1, 2]) {
            schedule.plan(*id, Some(seconds * SECOND));
        }
        assert_eq!(due(&mut schedule), []);
        tokio::time::advance(2 * SECOND).await;
        assert_eq!(due(&mut schedule), [ids[1], ids[2]]);
        assert!(schedule.next(PLACES).is_some());
        schedule.remove(ids[0]);
        assert_eq!((schedule.next(PLACES), schedule.node(ids[0])), (None, None));
    }

    #[tokio::test(start_paused = true)]
    async fn planning_a_check_earlier_replaces_the_later_one() {
        let (mut schedule, ids) = schedule(1);
        schedule.plan(ids[0], Some(5 * SECOND));
        schedule.plan_earlier(ids[0], SECOND);
        schedule.plan_earlier(ids[0], 2 * SECOND);
        tokio::time::advance(SECOND).await;
        assert_eq!(due(&mut schedule), ids);
        schedule.plan_earlier(ids[0], SECOND);
        assert_eq!(schedule.next(PLACES), None, "the next one is planned when it ends");
        schedule.plan(ids[0], None);
        schedule.plan_earlier(ids[0], SECOND);
        assert!(schedule.next(PLACES).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn only_routine_checks_are_stretched_to_the_rate_limit() {
        let (mut schedule, ids) = schedule(101);
        let (suspect, healthy) = ids.split_first().unwrap();
        // The first round only tells the schedule how many there are.
        for id in healthy.iter().chain(healthy) {
            schedule.plan_routine(*id, SECOND, 10);
        }
        schedule.plan(*suspect, Some(SECOND));

        tokio::time::advance(8 * SECOND).await;
        assert_eq!(due(&mut schedule), [*suspect]);
        tokio::time::advance(2 * SECOND).await;
        assert_eq!(due(&mut schedule).len(), 100);

        healthy[1..].iter().for_each(|id| schedule.remove(*id));
        assert!(!schedule.plan_routine(healthy[0], SECOND, 10));
        tokio::time::advance(SECOND).await;
        assert_eq!(due(&mut schedule), [healthy[0]]);
    }

    #[tokio::test(start_paused = true)]
    async fn short_intervals_do_not_stretch_long_ones() {
        let (mut schedule, ids) = schedule(20);
        let (slow, fast) = ids.split_first().unwrap();
        for id in fast {
            schedule.plan_routine(*id, SECOND / 10, 10);
        }

        assert!(schedule.plan_routine(fast[0], SECOND / 10, 10));
        assert!(!schedule.plan_routine(*slow, 5 * SECOND, 10));
        tokio::time::advance(5 * SECOND).await;
        assert!(due(&mut schedule).contains(slow));
    }

    #[tokio::test(start_paused = true)]
    async fn checks_that_hang_leave_places_for_other_namespaces_and_for_new_nodes() {
        let (mut schedule, ids) = schedule(20);
        ids.iter().for_each(|id| schedule.plan(*id, Some(Duration::ZERO)));
        let mut free = PLACES;
        let mut running = Vec::new();
        while let Some((id, place, ..)) = schedule.take_due(free) {
            running.push((id, place));
            free -= 1;
        }
        assert_eq!((running.len(), schedule.next(free)), (PLACES / 2, None));

        let node = node("other", 1, 1);
        let other = schedule.add(&node.ns, &(node.host.clone(), node.port).into());
        schedule.plan_first(other);
        assert_eq!(schedule.take_due(free).map(|(id, ..)| id), Some(other));

        let node = self::node("demo", 2, 1);
        let new = schedule.add(&node.ns, &(node.host.clone(), node.port).into());
        schedule.plan_first(new);
        assert_eq!(schedule.next(free), None);
        running.pop();
        assert_eq!(schedule.take_due(free + 1).map(|(id, ..)| id), Some(new), "before the repeated ones");
    }
}
