//! Plans the health checks of a namespace, and records their results.

use std::sync::Arc;
use std::time::Duration;

use super::{ServedNamespace, SharedState};
use crate::routing::nodes::check_history::CheckResult;
use crate::routing::nodes::check_schedule::{CheckId, CheckPlace, DueCheck};
use crate::routing::nodes::endpoint::Location;

impl ServedNamespace {
    /// Applies the policy to the health settings. If they or the transport change, all nodes are checked immediately.
    pub(super) fn configure_checks(&mut self, is_new_transport: bool, shared: &mut SharedState) {
        let health = shared.config.with_policy(&self.policy.health);
        if health == *self.health && !is_new_transport {
            return;
        }

        let is_new_check = is_new_transport
            || health.grpc != self.health.grpc
            || health.host != self.health.host
            || health.statuses != self.health.statuses;
        for (location, target) in &mut self.targets {
            if is_new_check {
                target.restart_checks(&self.strict_versions);
            }

            // A new id discards the result of a check that is still running with the old settings.
            shared.schedule.remove(target.check);
            target.check = shared.schedule.add(&self.name, location);
            if target.next_check_after(&health, &self.strict_versions).is_some() {
                shared.schedule.plan(target.check, Some(Duration::ZERO));
            }
        }
        self.health = Arc::new(health);
    }

    /// Returns whether it is known which nodes can serve.
    pub(in crate::routing) fn is_assessed(&self) -> bool {
        self.targets.values().all(|target| target.is_assessed(&self.health))
    }

    /// Records the result of a check, and plans the next check of the node.
    pub(in crate::routing) fn record_check(
        &mut self,
        location: &Location,
        result: CheckResult,
        shared: &mut SharedState,
    ) {
        let Some(target) = self.targets.get_mut(location) else { return };
        let was_reachable = target.is_reachable();
        let before = target.table_input(&self.strict_versions);
        let ineffective = target.ineffective_check(&self.strict_versions, &self.health);
        let wait = target.record_check(result, &self.health, &self.strict_versions);
        self.needs_rebuild |= ineffective != target.ineffective_check(&self.strict_versions, &self.health);
        match wait {
            Some(interval) if target.is_steady(&self.strict_versions) => {
                let is_stretched = shared.schedule.plan_routine(target.check, interval, self.health.rate_max);
                if is_stretched && !std::mem::replace(&mut self.has_logged_stretch, true) {
                    tracing::warn!(
                        namespace = %self.name,
                        "healthy nodes are checked less often than every {interval:?}; raise health_rate_max to keep that interval"
                    );
                }
            }
            _ => shared.schedule.plan(target.check, wait),
        }
        if target.is_lost() {
            self.lost.push(location.node.clone());
        }
        let after = target.table_input(&self.strict_versions);
        let makes_version_strict =
            target.strict_version().is_some_and(|version| !self.strict_versions.contains(&version));
        self.needs_rebuild |=
            makes_version_strict || (before != after && (after.weight > 0 || after.is_in_doubt));
        if !was_reachable && target.is_reachable() {
            self.recheck_others(shared);
        }
    }

    /// Must be called when a node is reachable again. After an interruption of the network, the first one would otherwise get all
    /// requests until it is the turn of the others.
    fn recheck_others(&self, shared: &mut SharedState) {
        let unreachable = || self.targets.values().filter(|target| !target.is_reachable());
        if self.targets.len() - unreachable().count() == 1 {
            unreachable().for_each(|target| shared.schedule.plan_earlier(target.check, Duration::ZERO));
        }
    }

    /// Reads the state of all endpoints.
    pub(in crate::routing) fn update_reachability(&mut self, shared: &mut SharedState) {
        for (location, target) in &mut self.targets {
            if target.update_reachability(&self.health) {
                self.needs_rebuild = true;
                if target.is_lost() {
                    self.lost.push(location.node.clone());
                }
                if let Some(wait) = target.next_check_after(&self.health, &self.strict_versions) {
                    shared.schedule.plan_earlier(target.check, wait);
                }
            }
            if target.endpoint.take_check_request() {
                shared.schedule.plan_earlier(target.check, Duration::ZERO);
            }
        }
    }

    pub(in crate::routing) fn due_check(
        &self,
        id: CheckId,
        place: CheckPlace,
        location: &Location,
    ) -> Option<DueCheck> {
        let target = self.targets.get(location)?;
        let path = self.health.is_on.then(|| target.path.clone());
        Some(DueCheck {
            id,
            endpoint: Arc::clone(&target.endpoint),
            path,
            config: Arc::clone(&self.health),
            _place: place,
        })
    }
}
