//! Stores the problems that label agents find in their machines' containers.

use kenger_cluster::state::State;
use kenger_types::Timestamp;
use kenger_types::inventory::ContainerReport;
use kenger_types::problem::Problem;
use kenger_types::resource::{Descriptor, Kind, Quota, Scope, Visibility};
use serde::{Deserialize, Serialize};

/// Has the name of its agent.
#[derive(Serialize, Deserialize)]
pub(crate) struct StoredReport {
    pub(crate) problems: Vec<Problem>,
    pub(crate) at: Timestamp,
}

impl Kind for StoredReport {
    const NAME: &str = "container-report";
    const DESCRIPTOR: Descriptor =
        Descriptor::new(Scope::Cluster, Visibility::Internal, Quota { count: 1_000, bytes: 16 << 20 });
}

impl StoredReport {
    /// The problems of a machine that is gone must end without its agent.
    pub(crate) fn has_expired(&self, now: Timestamp) -> bool {
        u128::from(self.at.unix_ms().abs_diff(now.unix_ms())) >= ContainerReport::LIFETIME.as_millis()
    }
}

pub(super) fn problems(state: &State, now: Timestamp) -> impl Iterator<Item = Problem> {
    let reports = state.resources::<StoredReport>().map(|stored| stored.value);
    reports.filter(move |report| !report.has_expired(now)).flat_map(|report| report.problems)
}
