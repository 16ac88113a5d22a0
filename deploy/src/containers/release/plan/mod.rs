//! What a release or a rollback is about to do: each service's [`role`], and each [`step`]. Users read it as [`text`].

pub(super) mod role;
pub(super) mod step;
pub(super) mod text;

use std::collections::BTreeMap;

use kenger_types::{NamespaceName, ServiceVersion};

use self::role::{Companions, Part, Role};
use self::step::Steps;
use super::project::definition::Order;
use crate::driver::Options;

pub(super) const DATA_WARNING: &str = "Data may have changed, and going back does not undo that.";

pub(super) enum Decision {
    Act(Box<Plan>),
    /// With the reason.
    Nothing(String),
}

impl Decision {
    /// Returns what must happen before a second look can give the final plan.
    pub(super) fn preparation(&self) -> Option<&Preparation> {
        match self {
            Self::Act(plan) if plan.preparation != Preparation::default() => Some(&plan.preparation),
            _ => None,
        }
    }
}

pub(super) struct Plan {
    pub(super) goal: Goal,
    pub(super) change: Change,
    /// The other services, by their names.
    pub(super) parts: BTreeMap<String, Part>,
    pub(super) companions: Companions,
    pub(super) dependants: Vec<Dependant>,
    pub(super) preparation: Preparation,
    pub(super) steps: Steps,
    pub(super) options: Options,
    /// The command tests what no rollout will: the companions, and after stopping first, the policy's checks and the visitors.
    pub(super) judges: bool,
    pub(super) reaction: Reaction,
    pub(super) way_back: WayBack,
    pub(super) bookkeeping: Bookkeeping,
    pub(super) notes: Vec<Note>,
    pub(super) advice_on_failure: Option<String>,
}

impl Plan {
    /// Returns the service itself, and the others that get new containers or another run.
    pub(super) fn created(&self) -> impl Iterator<Item = &String> {
        let others = self.parts.iter().filter(|(_, part)| part.changes).map(|(name, _)| name);
        [&self.change.service].into_iter().chain(others)
    }

    /// Returns those that run, also as a dependency.
    pub(super) fn one_shots(&self) -> Vec<String> {
        let own = self.parts.iter().filter(|(_, part)| part.changes && part.role == Role::OneShot);
        own.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the services that the way back restores after the service and its sidecars.
    pub(super) fn returning_workers(&self) -> Vec<String> {
        match &self.way_back {
            WayBack::Recorded { former_companions, .. } => {
                [self.companions.workers.as_slice(), former_companions].concat()
            }
            WayBack::None | WayBack::Containers { .. } => self.companions.workers.clone(),
        }
    }
}

pub(super) enum Goal {
    /// The version of the Compose file.
    Release,
    /// The file's version has lost its rollout while no command was watching, so its containers are removed.
    Withdrawal,
    Rollback(Origin),
}

/// What describes the containers that a rollback restores.
#[derive(PartialEq, Eq)]
pub(super) enum Origin {
    UnfinishedRelease,
    LastRelease,
    /// The release has left no record, as on another machine, but these old containers.
    Containers(Vec<String>),
}

/// What happens to the containers of the service itself.
pub(super) struct Change {
    pub(super) service: String,
    pub(super) namespace: String,
    pub(super) version: ServiceVersion,
    pub(super) order: Order,
    /// Why it has that order.
    pub(super) reason: String,
    pub(super) replicas: usize,
    /// Those of the version that exist already.
    pub(super) new: Vec<String>,
    pub(super) old: Vec<String>,
    /// False if all new containers run already.
    pub(super) needs_start: bool,
    /// False for a first start, and for one of unchanged containers.
    pub(super) replaces: bool,
}

impl Change {
    pub(super) fn is_idle(&self) -> bool {
        !self.needs_start && !self.replaces
    }
}

/// A running service that depends on the released one or on a changed dependency.
pub(super) struct Dependant {
    pub(super) name: String,
    /// That of its labels.
    pub(super) namespace: Option<NamespaceName>,
    pub(super) pause: Option<PauseLength>,
    pub(super) is_restarted: bool,
    /// It may have resolved the service's address at its start, as nginx does.
    pub(super) may_keep_address: bool,
}

/// How long the requests for a dependant wait.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PauseLength {
    /// The file does not show which of them need the service.
    Short,
    /// Until the replacement ends, for which `docker compose up` would stop the dependant.
    Whole,
}

/// None of this disturbs what runs.
#[derive(Default, PartialEq)]
pub(super) struct Preparation {
    /// The containers that an interrupted command has created in vain.
    pub(super) leftovers: Vec<String>,
    /// The id of the running version's image, which a pull or a build may be about to drop.
    pub(super) endangered_image: Option<String>,
    /// The first sample gets what the service lacks. False if one of the `fetches` gets its image.
    pub(super) needs_sample: bool,
    /// The other services whose images are missing, or are renewed by their `pull_policy`.
    pub(super) fetches: Vec<String>,
    /// Those of them without which the version can start.
    pub(super) optional: Vec<String>,
}

/// What a failure leads to, once a job or the version has run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reaction {
    Pause,
    /// The file says `failure_action: rollback`.
    DeclaredReturn,
    /// What returns is no older code, as after a failed restart or rollback.
    Return,
}

/// What returns if the version fails.
pub(super) enum WayBack {
    None,
    /// What the unfinished release has recorded.
    Recorded {
        version: ServiceVersion,
        /// That release has changed these, but they are no companions any more. They return as workers do.
        former_companions: Vec<String>,
    },
    /// These old containers. They take the place of an unfinished release's record.
    Containers {
        version: ServiceVersion,
        names: Vec<String>,
        have_nodes: bool,
    },
}

/// What the records learn from the decision.
#[derive(Default)]
pub(super) struct Bookkeeping {
    /// The record of an unfinished release is no longer a way back.
    pub(super) forgets_unfinished: bool,
    pub(super) forgets_failure: bool,
    pub(super) undone: Option<ServiceVersion>,
    pub(super) advised: Option<Order>,
}

#[derive(Clone)]
pub(super) enum Note {
    Plain(String),
    Warning(String),
}
