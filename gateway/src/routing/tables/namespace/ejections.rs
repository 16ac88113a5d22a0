//! Runs outlier detection on the nodes of a namespace.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::ServedNamespace;
use crate::routing::nodes::outlier;
use crate::routing::tables::target::Target;

impl ServedNamespace {
    /// Ejects and readmits nodes by their responses since the last call. Returns the number of nodes.
    pub(in crate::routing) fn detect_outliers(&mut self) -> usize {
        let now = Instant::now();
        let ejection_time = self.health.ejection_time;
        let mut has_changed = false;
        let has_doubts = !self.in_doubt.is_empty();
        for siblings in self.sibling_groups(now) {
            let mut samples: Vec<_> = siblings
                .into_iter()
                .map(|target| (target.outlier.sample(target.endpoint.responses()), &mut target.outlier))
                .collect();
            for (sample, node) in &mut samples {
                has_changed |= node.count_errors(*sample, now) && has_doubts;
            }
            has_changed |= outlier::detect(&mut samples, ejection_time, now);
        }

        self.needs_rebuild |= has_changed;
        self.targets.len()
    }

    /// Returns the groups of nodes that outlier detection compares: the serving nodes of each version if there is a split, and
    /// otherwise all serving nodes. The new version of a rollout is exempt, because the rollout must see all of its errors.
    /// Readmits the nodes that are in no group.
    fn sibling_groups(&mut self, now: Instant) -> Vec<Vec<&mut Target>> {
        let canary = self.step.as_ref().map(|step| step.active.rollout.to.as_str());
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for target in self.targets.values_mut() {
            if target.is_serving() && Some(target.version_name()) != canary {
                let version = self.split.is_some().then(|| target.version_name().to_owned());
                groups.entry(version).or_default().push(target);
            } else {
                self.needs_rebuild |= target.is_ejected();
                target.outlier.readmit(now);
            }
        }
        groups.into_values().collect()
    }

    /// Ends the ejections that have expired, or that the current table does not allow because siblings have left it. Schedules
    /// the next rebuild.
    pub(super) fn review_ejections(&mut self, now: Instant) {
        let mut ends = Vec::new();
        for siblings in self.sibling_groups(now) {
            let mut allowance = outlier::ejected_max(siblings.len());
            for target in siblings {
                match target.outlier.ejection() {
                    Some(ejection) if now < ejection.until && allowance > 0 => {
                        allowance -= 1;
                        ends.push(ejection.until);
                    }
                    Some(_) => {
                        target.outlier.readmit(now);
                        ends.push(now);
                    }
                    None => {}
                }
            }
        }

        ends.extend(self.needs_rebuild.then_some(now));
        self.rebuild_at = ends.into_iter().chain(self.rebuild_at).min();
    }
}
