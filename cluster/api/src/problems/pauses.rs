//! Reports the deployments of `kenger deploy` and `kenger-release` that wait for an operator.

use std::collections::BTreeMap;

use kenger_cluster::state::State;
use kenger_types::inventory::{PauseCause, PausedDeployment};
use kenger_types::problem::{Problem, Subject};
use kenger_types::resource::{Descriptor, Kind, Quota, Scope, Visibility};
use kenger_types::{Host, Timestamp, reason};
use serde::{Deserialize, Serialize};

use crate::access::issued::IssuedToken;

/// The pauses of a namespace, by the name of the token of their machine.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoredPauses {
    pub(crate) by_token: BTreeMap<String, StoredPause>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoredPause {
    pub(crate) deployment: PausedDeployment,
    pub(crate) machine: Option<Host>,
    /// When it becomes a problem.
    pub(crate) due: Timestamp,
    /// Its token was issued, so it may end and be deleted.
    pub(crate) has_issued_token: bool,
}

impl Kind for StoredPauses {
    const NAME: &str = "paused-deployments";
    const DESCRIPTOR: Descriptor =
        Descriptor::new(Scope::Namespace, Visibility::Internal, Quota { count: 10_000, bytes: 16 << 20 });
}

impl StoredPauses {
    /// The pause of a machine that is gone ends with its token.
    pub(crate) fn without_retired(mut self, state: &State, now: Timestamp) -> Self {
        let is_active = |name: &str| {
            state.resource::<IssuedToken>(name).is_some_and(|token| token.value.end(now).is_none())
        };
        self.by_token.retain(|name, pause| !pause.has_issued_token || is_active(name));
        self
    }
}

/// Of several machines, the problem names the one that has paused first.
pub(super) fn problems(state: &State, now: Timestamp) -> impl Iterator<Item = Problem> {
    state.resources::<StoredPauses>().filter_map(move |stored| {
        let ns = stored.record.owner()?;
        let pauses = stored.value.without_retired(state, now).by_token.into_values();
        let StoredPause { deployment, machine, .. } =
            pauses.filter(|pause| pause.due <= now).min_by_key(|pause| pause.due)?;

        let mut cause = match &deployment.cause {
            PauseCause::Failure(error) => reason::verbatim(error),
            _ => reason::deployment_unfinished(),
        };
        if let Some(machine) = machine {
            cause = reason::on_machine(machine, cause);
        }
        let paused = reason::deployment_paused(ns, deployment.version.label(), cause);
        let remedy =
            deployment.rollback_command.map_or_else(reason::continue_deployment, reason::continue_or_go_back);
        Some(Problem::new(Subject::Namespace, ns, paused, remedy))
    })
}
