//! `inventory/containers`: adds a label agent's problems to those of the cluster.

use kenger_cluster::state::ResourceWrite;
use kenger_types::inventory::ContainerReport;
use kenger_types::problem::Subject;

use super::{Authorized, Result, inventory, role};
use crate::api::Api;
use crate::error::HttpError;
use crate::problems::containers::StoredReport;

pub(crate) async fn report(
    api: &Api,
    caller: &Authorized<role::ClusterAdmin>,
    ContainerReport { agent, problems, .. }: ContainerReport,
) -> Result<()> {
    if problems.iter().any(|problem| problem.subject != Subject::Container) {
        return Err(HttpError::invalid("problems", "each must have the subject container"));
    }

    inventory::update(api, caller, |state| {
        let now = api.member().cluster_time();
        let mut writes =
            vec![ResourceWrite::put(agent.as_str(), &StoredReport { problems: problems.clone(), at: now })];
        for stored in state.resources::<StoredReport>() {
            let name = &stored.record.key.name;
            if *name != agent && stored.value.has_expired(now) {
                writes.push(ResourceWrite::delete::<StoredReport>(name.as_str()));
            }
        }
        Ok(writes)
    })
    .await
}
