//! Plans the release of the version that the Compose file names.

use std::collections::{BTreeMap, BTreeSet};

use kenger_types::ServiceVersion;
use kenger_types::rollout::RolloutState;

use super::order::Hazards;
use super::scope::Scope;
use super::situation::{Generations, Situation};
use super::{notes, refusals, steps, undeclared};
use crate::Result;
use crate::containers::release::plan::role::Role;
use crate::containers::release::plan::step::{Action, Steps};
use crate::containers::release::plan::{
    Bookkeeping, Change, Goal, Note, Plan, Preparation, Reaction, WayBack,
};
use crate::containers::release::project::definition::Order;
use crate::containers::release::snapshot::{Freshness, Instance, Replaced, Rollout, names};
use crate::driver::Options;

/// Stands for the version in a plan that is not final.
const PENDING_VERSION: &str = "NEW";

pub(super) fn plan(situation: &Situation<'_>) -> Result<Plan> {
    let Situation { request, snapshot, definition, .. } = situation;
    let template = &snapshot.sample.template;
    let version = template.version.clone().map_or_else(|| PENDING_VERSION.parse(), Ok)?;
    // In a pause, none may run.
    let scale = situation.running_replicas().or(situation.unfinished.map(|unfinished| unfinished.replicas));
    let replicas =
        definition.replicas().max(scale.filter(|_| definition.obstacle().is_none()).unwrap_or_default());

    let changed_sidecar = find_changed_sidecar(situation);
    let is_up_to_date = is_unchanged(situation) && changed_sidecar.is_none();
    let scope = Scope::of_release(situation, is_up_to_date);
    refusals::check_file(situation, &scope)?;

    let hazards = Hazards::of_release(situation, &scope, replicas);
    let (order, reason) = hazards.decide();
    let beside = snapshot.sample.version_beside.clone();
    let version = beside.filter(|_| order == Order::StartFirst && !is_up_to_date).unwrap_or(version);
    let generations = Generations::split(situation, |container| match order {
        Order::StartFirst => matches_file(situation, container),
        Order::StopFirst => is_up_to_date,
    });
    let resumed = resumed(situation, &version);
    let change = Change {
        service: request.service.clone(),
        namespace: snapshot.namespace.name.clone(),
        version,
        order,
        reason,
        replicas,
        new: names(&generations.new),
        old: names(&generations.old),
        needs_start: generations.need_start(order, replicas),
        replaces: !generations.old.is_empty() || resumed.is_some(),
    };

    let options = options(situation, &change, &generations);
    let has_lost = has_lost_unwatched(situation, &change, &generations);
    let checked = match has_lost {
        true => refusals::check_change(situation, &change, &generations),
        false => check(situation, &scope, &change, &generations, options),
    };
    checked.map_err(|refusal| notes::with_assumption(situation, refusal))?;

    let way_back = situation.way_back(&change.version, &generations.old, resumed, &scope.companions)?;
    let has_canary = has_canary(situation, &change, options);
    let mut plan = Plan {
        goal: Goal::Release,
        dependants: scope.dependants(situation, order),
        preparation: preparation(situation, &scope),
        steps: steps::of_release(situation, &scope, &change, &generations, has_canary),
        options,
        judges: !request.now,
        reaction: reaction(situation, &scope, &change, &way_back),
        way_back,
        bookkeeping: Bookkeeping { forgets_unfinished: resumed.is_none(), ..Bookkeeping::default() },
        notes: Vec::new(),
        advice_on_failure: None,
        change,
        parts: scope.parts,
        companions: scope.companions,
    };
    if has_lost {
        return Ok(withdrawal(plan));
    }

    advise(&mut plan, situation, &hazards, &generations);
    plan.notes.extend(notes::of_release(situation, &plan, &generations, changed_sidecar.as_deref()));
    Ok(plan)
}

fn check(
    situation: &Situation<'_>,
    scope: &Scope,
    change: &Change,
    generations: &Generations<'_>,
    options: Options,
) -> Result<()> {
    undeclared::check(situation, scope)?;
    refusals::check_change(situation, change, generations)?;
    refusals::check_rollout(situation, change, options)?;
    refusals::check_one_shots(situation, scope, change)?;
    refusals::check_namesakes(situation, scope, change)
}

fn matches_file(situation: &Situation<'_>, container: &Instance) -> bool {
    let sample = &situation.snapshot.sample;
    let mut versions = sample.template.version.iter().chain(&sample.version_beside);
    sample.lacks.is_none()
        && container.freshness == Freshness::Current
        && versions.any(|version| container.has_version(version))
}

/// A container that has never started may still have the temporary name that Compose gives a replacement.
fn is_unchanged(situation: &Situation<'_>) -> bool {
    let existing = &situation.existing;
    !existing.is_empty()
        && existing.iter().all(|container| container.has_started() && matches_file(situation, container))
}

/// Returns a sidecar for which an unchanged service is replaced, because it may be the server. With an overlap, the new containers
/// would have none.
fn find_changed_sidecar(situation: &Situation<'_>) -> Option<String> {
    if !is_unchanged(situation) || situation.definition.order() == Some(Order::StartFirst) {
        return None;
    }
    situation.project.sidecars_of(situation.service).into_iter().find(|name| situation.is_outdated(name))
}

/// Returns the way back of an unfinished release, unless the file names that version again.
fn resumed<'a>(situation: &Situation<'a>, version: &ServiceVersion) -> Option<&'a Replaced> {
    situation
        .unfinished
        .filter(|unfinished| unfinished.version != *version || unfinished.replaced_by == *version)
}

fn options(
    situation: &Situation<'_>,
    Change { version, order, .. }: &Change,
    generations: &Generations<'_>,
) -> Options {
    let namespace = &situation.snapshot.namespace;
    let active = namespace.active_rollout();
    // The nodes of running containers may return, together with their agent.
    let is_alone = !generations.old_ones_run() && namespace.serving.is_empty();
    let returns_to_stable = active.is_some_and(|active| active.from == *version);
    // A version that did not start has had no verdict. The cause may be gone, such as a database that was down.
    let is_unjudged = last_defeat(situation, version)
        .is_some_and(|lost| lost.state == RolloutState::Aborted && lost.is_unstarted);

    Options {
        is_immediate: situation.request.now || *order == Order::StopFirst || is_alone || returns_to_stable,
        is_rollback: false,
        skips_jobs: false,
        again: situation.request.again || is_unjudged,
        replace: active.is_some_and(|active| active.to != *version),
    }
}

fn reaction(situation: &Situation<'_>, scope: &Scope, change: &Change, way_back: &WayBack) -> Reaction {
    let Situation { snapshot, definition, existing, .. } = situation;
    // Only a setting such as the memory limit differs.
    let is_restart = matches!(way_back, WayBack::Containers { version, .. } if *version == change.version)
        && existing.iter().all(|container| container.template.image == snapshot.sample.template.image)
        && scope.parts.iter().all(|(name, part)| !part.changes || situation.is_current(name));

    match definition.failure_action() {
        Some("rollback") => Reaction::DeclaredReturn,
        _ if is_restart => Reaction::Return,
        _ => Reaction::Pause,
    }
}

fn has_canary(situation: &Situation<'_>, Change { version, .. }: &Change, options: Options) -> bool {
    let namespace = &situation.snapshot.namespace;
    let is_rolling_out = namespace.active_rollout().is_some_and(|active| active.to == *version);
    !options.is_immediate && (is_rolling_out || namespace.is_rivalled(version))
}

/// Returns true if the new containers have lost their rollout while no command was watching.
fn has_lost_unwatched(situation: &Situation<'_>, change: &Change, generations: &Generations<'_>) -> bool {
    let is_wanted = situation.request.now || situation.request.again || change.order == Order::StopFirst;
    !is_wanted
        && generations.new.iter().any(|container| container.has_started())
        && !situation.snapshot.namespace.shares.contains(&change.version)
        && last_defeat(situation, &change.version).is_some()
}

fn last_defeat<'a>(situation: &Situation<'a>, version: &ServiceVersion) -> Option<&'a Rollout> {
    let mut rollouts = situation.snapshot.namespace.rollouts.iter();
    let last = rollouts.find(|rollout| [&rollout.from, &rollout.to].contains(&version));
    last.filter(|rollout| rollout.to == *version && rollout.has_failed())
}

fn withdrawal(plan: Plan) -> Plan {
    Plan {
        goal: Goal::Withdrawal,
        parts: BTreeMap::new(),
        preparation: Preparation::default(),
        steps: Steps::default(),
        way_back: WayBack::None,
        ..plan
    }
}

fn preparation(situation: &Situation<'_>, scope: &Scope) -> Preparation {
    let Situation { snapshot, project, service, existing, unfinished, .. } = situation;
    let mut fetched = BTreeSet::from([project.image_of(service)]);
    let undeclared = scope.parts.iter().filter(|(_, part)| part.role == Role::Undeclared && part.changes);
    let mut fetches = [scope.companions.lasting(), scope.companions.one_shots.clone()].concat();
    fetches.extend(undeclared.map(|(name, _)| name.clone()));
    fetches.retain(|name| snapshot.image_id_of(name).is_none());

    let needs = scope.needs.iter().filter(|need| match need.action {
        Action::Keep | Action::Replace => false,
        Action::Start => snapshot.image_id_of(&need.name).is_none(),
        Action::Run | Action::Launch => {
            snapshot.image_id_of(&need.name).is_none() || project.definition(&need.name).fetches_image(true)
        }
    });
    let optional = needs.clone().filter(|need| !need.dependency.is_required()).map(|need| need.name.clone());
    fetches.extend(needs.map(|need| need.name.clone()));
    fetches.retain(|name| fetched.insert(project.image_of(name)));

    // The service may only use the image that another one builds.
    let leaves_it_to_others =
        snapshot.image_id_of(service).is_none() && !situation.definition.fetches_image(true);
    let maker = scope.created().filter(|_| leaves_it_to_others).find(|name| {
        project.image_of(name) == project.image_of(service) && project.definition(name).fetches_image(true)
    });
    fetches.splice(..0, maker.cloned());

    let needs_sample = snapshot.sample.lacks.is_some() && maker.is_none();
    let serving = existing.first().filter(|_| (needs_sample || !fetches.is_empty()) && unfinished.is_none());
    Preparation {
        leftovers: situation.leftovers(),
        endangered_image: serving.map(|container| container.template.image.clone()),
        needs_sample,
        fetches,
        optional: optional.collect(),
    }
}

/// Says what the versions share when they overlap for the first time. Later, only a failure makes that relevant.
fn advise(plan: &mut Plan, situation: &Situation<'_>, hazards: &Hazards, generations: &Generations<'_>) {
    if !generations.old_ones_run() {
        return;
    }

    let order = plan.change.order;
    plan.bookkeeping.advised = Some(order);
    match order {
        Order::StopFirst => {}
        _ if situation.snapshot.records.advised == Some(order) => {
            plan.advice_on_failure = hazards.advice_on_overlap();
        }
        _ => plan.notes.extend(hazards.advice_on_overlap().map(Note::Plain)),
    }
}
