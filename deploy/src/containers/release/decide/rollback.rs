//! Plans `--rollback`: it ends an unfinished release, or returns to the containers that the last one has replaced.
//!
//! A repeated rollback goes no further back, so it can be interrupted, and run on one machine after the other.

use std::collections::{BTreeMap, BTreeSet};

use kenger_types::ServiceVersion;

use super::order::Hazards;
use super::scope::Scope;
use super::situation::{Generations, Situation};
use super::{notes, steps};
use crate::containers::release::plan::{
    Bookkeeping, Change, Decision, Goal, Origin, Plan, Preparation, Reaction, WayBack,
};
use crate::containers::release::project::definition::Order;
use crate::containers::release::snapshot::{Fate, Replaced, names};
use crate::driver::Options;
use crate::{CommandError, Result};

const RELEASE_OLD_FILE: &str =
    "name the old version in the file, and release it with --now. It must be able to run on the current data";

pub(super) fn decide(situation: &Situation<'_>) -> Result<Decision> {
    let Situation { request, snapshot, project, service, definition, .. } = situation;
    let act = |target: &Replaced, origin| Ok(Decision::Act(Box::new(plan(situation, target, origin)?)));
    let chosen = request.version.as_ref();
    if let Some(unfinished) =
        situation.unfinished.filter(|record| chosen.is_none_or(|chosen| *chosen == record.version))
    {
        return act(unfinished, Origin::UnfinishedRelease);
    }

    if let Some(unfinished) =
        snapshot.records.unfinished.as_ref().filter(|_| situation.existing.is_empty() && chosen.is_none())
    {
        return Err(CommandError::NotFound(format!(
            "the project is down, so {} cannot be restored into it; {RELEASE_OLD_FILE}",
            unfinished.version
        )));
    }

    let versions =
        BTreeSet::from_iter(situation.existing.iter().filter_map(|own| own.template.version.as_ref()));
    if let Some(kept) = find_unrecorded(situation, &versions) {
        return act(&kept, Origin::Containers(kept.present.clone()));
    }

    let Some(previous) = &snapshot.records.previous else {
        return Err(CommandError::NotFound(format!(
            "no release on this machine has replaced a version of {service}; {RELEASE_OLD_FILE}"
        )));
    };
    let version = &previous.version;
    let is_next = versions.iter().all(|present| [version, &previous.replaced_by].contains(present));
    match chosen {
        Some(chosen) if chosen != version => {
            Err(CommandError::NotFound(format!("this machine can return only to {version}, not to {chosen}")))
        }
        None if !is_next => Err(CommandError::Conflict(format!(
            "the current containers do not come from the last release. To return to the version before that, add --version {version}"
        ))),
        None if snapshot.records.failed || is_rolled_back(situation, &versions, previous) => {
            let remedy = match project.addition(definition) {
                Some(_) => RELEASE_OLD_FILE.to_owned(),
                None => format!("add --version {version}"),
            };
            Ok(Decision::Nothing(format!(
                "nothing has changed: the last release has failed or is rolled back already. To go back further, {remedy}"
            )))
        }
        _ => act(previous, Origin::LastRelease),
    }
}

/// Returns the old containers of an unfinished release that has no record here. `versions` are those of all containers.
fn find_unrecorded(situation: &Situation<'_>, versions: &BTreeSet<&ServiceVersion>) -> Option<Replaced> {
    let namespace = &situation.snapshot.namespace;
    if versions.len() <= 1 && namespace.active_rollout().is_none() {
        return None;
    }

    let earlier =
        namespace.rollouts.first().map(|last| if namespace.follows_rollback { &last.to } else { &last.from });
    let version = situation.request.version.as_ref().or(earlier)?;
    let kept =
        Vec::from_iter(situation.existing.iter().copied().filter(|container| container.has_version(version)));
    Some(Replaced {
        version: version.clone(),
        replaced_by: version.clone(),
        order: None,
        replicas: kept.len(),
        template: kept.first()?.template.clone(),
        lacks_image: false,
        present: names(&kept),
        companions: BTreeMap::new(),
        stopped: BTreeSet::new(),
        one_shots: Vec::new(),
        jobs: BTreeMap::new(),
    })
}

/// Returns true if the last rollout has undone a later release than the one that has replaced `previous`.
fn is_rolled_back(
    situation: &Situation<'_>,
    versions: &BTreeSet<&ServiceVersion>,
    previous: &Replaced,
) -> bool {
    let namespace = &situation.snapshot.namespace;
    namespace.rollouts.first().is_some_and(|last| match namespace.follows_rollback {
        true => previous.version != last.to,
        // A later release may have left no rollout, because no version was serving.
        false => last.has_failed() && (versions.is_empty() || versions.contains(&last.from)),
    })
}

fn plan(situation: &Situation<'_>, target: &Replaced, origin: Origin) -> Result<Plan> {
    let scope = Scope::of_rollback(situation, target);
    let replicas = match target.order {
        Some(Order::StopFirst) => target.replicas,
        _ => situation.running_replicas().unwrap_or(situation.definition.replicas()),
    };
    let mut generations = Generations::split(situation, |container| target.present.contains(&container.name));
    if generations.new.len() < replicas {
        check_restorable(situation, target, &origin)?;
    }

    let (order, reason) = order(situation, target, &generations, replicas);
    // The server may be a sidecar. Only a restart of the service makes its requests wait until that is ready.
    let is_replaced = |name| target.companions.get(name) == Some(&Fate::Replaced);
    if order == Order::StopFirst && scope.companions.sidecars.iter().any(is_replaced) {
        generations = Generations::split(situation, |_| false);
    }
    let change = Change {
        service: situation.service.to_owned(),
        namespace: situation.snapshot.namespace.name.clone(),
        version: target.version.clone(),
        order,
        reason,
        replicas,
        new: names(&generations.new),
        old: names(&generations.old),
        needs_start: generations.need_start(order, replicas),
        replaces: !generations.old.is_empty(),
    };

    let mut plan = Plan {
        dependants: scope.dependants(situation, order),
        preparation: Preparation { leftovers: situation.leftovers(), ..Preparation::default() },
        steps: steps::of_rollback(situation, &scope, &change, target),
        options: Options::ROLLBACK,
        judges: false,
        reaction: Reaction::Return,
        way_back: match order == Order::StopFirst && generations.old_ones_run() {
            true => situation.way_back(&target.version, &generations.old, None, &scope.companions)?,
            false => WayBack::None,
        },
        bookkeeping: bookkeeping(situation, target, &origin, &generations),
        notes: Vec::new(),
        advice_on_failure: None,
        goal: Goal::Rollback(origin),
        change,
        parts: scope.parts,
        companions: scope.companions,
    };
    plan.notes = notes::of_rollback(situation, &plan, &generations, target);
    Ok(plan)
}

fn order(
    situation: &Situation<'_>,
    target: &Replaced,
    generations: &Generations<'_>,
    replicas: usize,
) -> (Order, String) {
    if target.order == Some(Order::StopFirst) {
        (Order::StopFirst, "the release has stopped first".to_owned())
    } else if target.template.namespace.is_none() {
        // No node would show that it can take over.
        (Order::StopFirst, "that version has no labels".to_owned())
    } else if generations.new.iter().any(|container| container.is_running()) {
        (Order::StartFirst, "that version still runs".to_owned())
    } else {
        Hazards::of_containers(situation, &target.template, replicas).decide()
    }
}

fn check_restorable(situation: &Situation<'_>, target: &Replaced, origin: &Origin) -> Result<()> {
    let Situation { project, service, definition, .. } = situation;
    // Its image has the files that Compose has copied in.
    let has_additions = *origin == Origin::UnfinishedRelease && target.order == Some(Order::StopFirst);
    if let Some(addition) = project.addition(definition).filter(|_| !has_additions) {
        return Err(CommandError::Conflict(format!(
            "restored containers of {service} would lack {addition}; {RELEASE_OLD_FILE}"
        )));
    }
    match target.lacks_image {
        true => Err(CommandError::NotFound(format!(
            "the image of {} no longer exists; {RELEASE_OLD_FILE}",
            target.version
        ))),
        false => Ok(()),
    }
}

fn bookkeeping(
    situation: &Situation<'_>,
    target: &Replaced,
    origin: &Origin,
    generations: &Generations<'_>,
) -> Bookkeeping {
    // A version that has failed to start needs no --again.
    let has_served = generations.old.iter().any(|old| old.has_node || *origin != Origin::UnfinishedRelease);
    let previous = situation.snapshot.records.previous.as_ref();
    Bookkeeping {
        forgets_unfinished: situation.unfinished.is_none(),
        forgets_failure: previous.is_some_and(|previous| previous.version == target.version),
        undone: (has_served && target.replaced_by != target.version).then(|| target.replaced_by.clone()),
        ..Bookkeeping::default()
    }
}
