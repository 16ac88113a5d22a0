//! All that a decision may depend on, as plain data. The text scenarios store it.

use std::collections::{BTreeMap, BTreeSet};

use kenger_types::rollout::RolloutState;
use kenger_types::{NamespaceName, ServiceVersion};
use serde::{Deserialize, Serialize};

use super::project::definition::Order;
use super::project::graph::Project;
use crate::containers::container::Container;

/// What a shell reports after the signals of `docker stop`.
const SIGTERM_EXIT_CODE: i64 = 143;
const SIGKILL_EXIT_CODE: i64 = 137;

/// The result of one look: the snapshot, and the engine's own descriptions, with which a plan is carried out.
pub(super) struct Observation {
    pub(super) snapshot: Snapshot,
    pub(super) containers: Vec<Container>,
    pub(super) sample: Option<Container>,
    /// The images of those containers that still exist.
    pub(super) image_ids: BTreeSet<String>,
}

impl Observation {
    pub(super) fn named(&self, names: &[String]) -> Vec<Container> {
        self.containers
            .iter()
            .filter(|container| names.iter().any(|name| name == container.name()))
            .cloned()
            .collect()
    }

    pub(super) fn of_service(&self, service: &str) -> Vec<Container> {
        self.named(&names(&self.snapshot.containers_of(service)))
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Snapshot {
    /// With the services that `docker compose up` would start, and those of other profiles that run or are stopped workers.
    pub(super) project: Project,
    /// The file's other services. A rollback does not ask for them.
    pub(super) inactive: Vec<String>,
    pub(super) containers: Vec<Instance>,
    /// By the names in the file, the ids of the images that the engine has.
    pub(super) images: BTreeMap<String, String>,
    /// A rollback has none, and does not ask Compose either.
    pub(super) sample: Sample,
    /// By service, a container that Compose would stop for it, to recreate a network whose definition has changed.
    pub(super) disturbed: BTreeMap<String, String>,
    /// By service, a node of another project that has the same name in a network of the released service.
    pub(super) namesakes: BTreeMap<String, String>,
    pub(super) namespace: Namespace,
    pub(super) records: History,
}

impl Snapshot {
    pub(super) fn containers_of(&self, service: &str) -> Vec<&Instance> {
        self.containers
            .iter()
            .filter(|container| container.service == service && container.kind == Kind::Replica)
            .collect()
    }

    pub(super) fn is_active(&self, service: &str) -> bool {
        self.containers_of(service).into_iter().any(Instance::is_active)
    }

    /// Returns `None` if a pull or a build has yet to show it.
    pub(super) fn image_id_of(&self, service: &str) -> Option<&String> {
        self.images.get(&self.project.image_of(service))
    }
}

/// What a container is made from.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Template {
    /// Unknown without labels, and for a container that has neither a node nor its image.
    pub(super) version: Option<ServiceVersion>,
    /// That of its labels.
    pub(super) namespace: Option<NamespaceName>,
    /// The image's id.
    pub(super) image: String,
    /// By their paths in the container, their names.
    pub(super) anonymous_volumes: BTreeMap<String, String>,
    /// The paths of all volumes and bind mounts without `:ro`.
    pub(super) writable: BTreeSet<String>,
}

/// A container of the project.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Instance {
    pub(super) name: String,
    pub(super) service: String,
    pub(super) kind: Kind,
    /// The engine's word, such as `exited`.
    pub(super) status: String,
    pub(super) exit_code: i64,
    pub(super) oom_killed: bool,
    pub(super) restarts: u64,
    /// It was created with `restart: always` or `unless-stopped`.
    pub(super) restarts_always: bool,
    pub(super) created_ms: u64,
    pub(super) stop_seconds: u64,
    /// Compose's `config-hash`.
    pub(super) hash: String,
    pub(super) freshness: Freshness,
    pub(super) has_node: bool,
    /// A build has dropped its image.
    pub(super) lacks_image: bool,
    #[serde(flatten)]
    pub(super) template: Template,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    #[default]
    Replica,
    /// It runs a `pre_start` hook of the released service.
    Hook,
    /// An interrupted command has created it for the released service, and nothing needs it.
    Leftover,
}

/// What `docker compose up` makes of a container.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Freshness {
    Current,
    /// It would be recreated.
    Outdated,
    /// Compose was not asked, or its dry run has failed.
    #[default]
    Unknown,
}

/// The states mean the same as those of a [`Container`].
impl Instance {
    pub(super) fn is_running(&self) -> bool {
        self.status == "running"
    }

    pub(super) fn is_active(&self) -> bool {
        self.is_running() || self.status == "restarting"
    }

    pub(super) fn has_started(&self) -> bool {
        self.status != "created"
    }

    pub(super) fn has_failed(&self) -> bool {
        !self.is_running() && self.exit_code != 0
    }

    /// For a container that is down: returns false if it has ended without an operator.
    pub(super) fn was_stopped(&self) -> bool {
        let is_signalled =
            self.exit_code == SIGTERM_EXIT_CODE || (self.exit_code == SIGKILL_EXIT_CODE && !self.oom_killed);
        self.restarts_always || self.status == "paused" || is_signalled
    }

    pub(super) fn has_version(&self, version: &ServiceVersion) -> bool {
        self.template.version.as_ref() == Some(version)
    }

    /// Returns true if `docker compose up` would take one container for the other.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        self.template.image == other.template.image && self.hash == other.hash
    }
}

pub(super) fn names(containers: &[&Instance]) -> Vec<String> {
    containers.iter().map(|container| container.name.clone()).collect()
}

/// What Compose makes of the released service.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Sample {
    /// With this, no container was examined, and the template is an estimate from the file.
    pub(super) lacks: Option<Lack>,
    /// It shares no network with the gateway.
    pub(super) is_isolated: bool,
    /// The version beside the old containers, if that is another one, because it inherits none of their mounts.
    pub(super) version_beside: Option<ServiceVersion>,
    #[serde(flatten)]
    pub(super) template: Template,
}

/// What Compose would get or create for a container. A look leaves that to the release.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Lack {
    Image(String),
    Network,
    /// A volume or directory that no container of the project has yet.
    Mount(String),
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Namespace {
    pub(super) name: String,
    pub(super) stable: Option<ServiceVersion>,
    /// The versions whose nodes get requests.
    pub(super) serving: BTreeSet<String>,
    /// The versions to which the split gives a share.
    pub(super) shares: BTreeSet<ServiceVersion>,
    /// The latest first.
    pub(super) rollouts: Vec<Rollout>,
    /// The latest rollout is an operator's return to an earlier version.
    pub(super) follows_rollback: bool,
    /// Why the active rollout does not give way to another version.
    pub(super) rivalry: Option<String>,
    /// How the sample's version has lost, as in `was rolled back`.
    pub(super) defeat: Option<String>,
    /// The agent of another machine has a node online.
    pub(super) runs_elsewhere: bool,
    /// No gateway could judge a canary.
    pub(super) lacks_gateway: bool,
    pub(super) lacks_route: bool,
    /// Its policy has checks that an operator has named.
    pub(super) names_checks: bool,
}

impl Namespace {
    /// Returns true if other versions get all requests.
    pub(super) fn is_rivalled(&self, version: &ServiceVersion) -> bool {
        !self.shares.contains(version) && !self.serving.is_empty() && !self.serving.contains(version.as_str())
    }

    pub(super) fn active_rollout(&self) -> Option<&Rollout> {
        self.rollouts.iter().find(|rollout| rollout.state.is_active())
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Rollout {
    pub(super) from: ServiceVersion,
    pub(super) to: ServiceVersion,
    pub(super) state: RolloutState,
    /// Its canary has never had a share.
    #[serde(default)]
    pub(super) is_unstarted: bool,
}

impl Rollout {
    pub(super) fn has_failed(&self) -> bool {
        matches!(self.state, RolloutState::RolledBack | RolloutState::Aborted)
    }
}

/// What the [`Records`](super::records::Records) of the same names say.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct History {
    pub(super) previous: Option<Replaced>,
    pub(super) unfinished: Option<Replaced>,
    /// The id of the image that the unfinished release starts.
    pub(super) unfinished_image: String,
    /// It has yet to replace a container.
    pub(super) has_outgoing: bool,
    pub(super) failed: bool,
    pub(super) undone: Vec<ServiceVersion>,
    pub(super) advised: Option<Order>,
}

/// The containers that a release has replaced, or has begun to.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Replaced {
    pub(super) version: ServiceVersion,
    pub(super) replaced_by: ServiceVersion,
    pub(super) order: Option<Order>,
    pub(super) replicas: usize,
    pub(super) template: Template,
    #[serde(default)]
    pub(super) lacks_image: bool,
    /// Those that still exist, or were created again.
    #[serde(default)]
    pub(super) present: Vec<String>,
    #[serde(default)]
    pub(super) companions: BTreeMap<String, Fate>,
    #[serde(default)]
    pub(super) stopped: BTreeSet<String>,
    #[serde(default)]
    pub(super) one_shots: Vec<String>,
    #[serde(default)]
    pub(super) jobs: BTreeMap<String, Fate>,
}

/// What has become of a companion's recorded containers.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Fate {
    Present,
    Replaced,
    /// Its record, its image or a file that Compose has copied in is missing.
    Lost,
}
