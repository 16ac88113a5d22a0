//! Rejects a release before it changes anything.

use kenger_types::rollout::RolloutState;

use super::scope::Scope;
use super::situation::{Generations, Situation};
use crate::containers::labels::Labels;
use crate::containers::release::plan::Change;
use crate::containers::release::plan::role::Role;
use crate::containers::release::plan::step::JOB_RESTARTS_MAX;
use crate::containers::release::project::definition::Order;
use crate::containers::release::snapshot::{Freshness, Instance};
use crate::driver::Options;
use crate::{CommandError, Result};

/// Rejects a file that asks for the impossible, or for which Compose would disturb other services.
pub(super) fn check_file(situation: &Situation<'_>, scope: &Scope) -> Result<()> {
    let Situation { snapshot, service, definition, existing, .. } = situation;
    if definition.pre_start.iter().any(|hook| hook.per_replica) {
        return Err(CommandError::Usage(
            "a release runs each pre_start hook once; remove per_replica".to_owned(),
        ));
    }

    if let Some(action) =
        definition.failure_action().filter(|action| !["pause", "rollback", "continue"].contains(action))
    {
        return Err(CommandError::Usage(format!(
            "{service} has `failure_action: {action}`; write pause or rollback"
        )));
    }

    let sampled = situation.project.with_dependencies(service);
    if let Some(container) = scope.created().chain(&sampled).find_map(|name| snapshot.disturbed.get(name)) {
        return Err(CommandError::Conflict(format!(
            "Compose would stop {container} to recreate a network whose definition has changed; undo that edit, or apply it \
             with `docker compose up -d` and a short outage"
        )));
    }

    if let Some(obstacle) = definition.obstacle().filter(|_| definition.order() == Some(Order::StartFirst)) {
        return Err(CommandError::Usage(format!(
            "{service} has `order: start-first`, but cannot run twice with {obstacle}; remove one of the two"
        )));
    }

    let namespace = &snapshot.namespace.name;
    let mut earlier = existing.iter().filter_map(|container| container.template.namespace.as_ref());
    match earlier.find(|earlier| earlier.as_str() != namespace) {
        Some(earlier) => Err(CommandError::Conflict(format!(
            "a release cannot move {service} from the namespace {earlier} to {namespace}; use `docker compose up -d`"
        ))),
        None => Ok(()),
    }
}

/// Rejects a replacement that would fail, or take traffic from something without a comparison.
pub(super) fn check_change(
    situation: &Situation<'_>,
    change: &Change,
    generations: &Generations<'_>,
) -> Result<()> {
    match change.order {
        _ if !may_judge_version(situation) => {}
        Order::StopFirst => check_stop_first(situation, change, generations)?,
        Order::StartFirst => check_start_first(situation, change, generations)?,
    }
    check_rival(situation, change)
}

/// Rejects a release that would kill a one-shot. One that the engine keeps restarting has failed.
pub(super) fn check_one_shots(situation: &Situation<'_>, scope: &Scope, change: &Change) -> Result<()> {
    let Situation { snapshot, project, .. } = situation;
    for (name, _) in scope.parts.iter().filter(|(_, part)| part.role == Role::OneShot && part.changes) {
        let definition = project.definition(name);
        // A release first gets a missing image, which may turn out to be the same.
        let is_replaced =
            situation.surely_differs(name) || (change.needs_start && definition.refers_to_containers());
        let runs = |own: &&Instance| own.is_running() || (own.is_active() && own.restarts < JOB_RESTARTS_MAX);

        if let Some(running) = snapshot.containers_of(name).into_iter().find(runs).filter(|_| is_replaced) {
            return Err(CommandError::Conflict(format!(
                "{0} still runs and may be migrating, and this release would kill it. Let it end, or run `docker stop {0}`. If \
                 it is a worker, give {name} `{1}`",
                running.name,
                definition.restart_declarations()[0]
            )));
        }
    }
    Ok(())
}

/// Rejects a start while a name of the project leads to another project. A proxy resolves it only once.
pub(super) fn check_namesakes(situation: &Situation<'_>, scope: &Scope, change: &Change) -> Result<()> {
    let Situation { snapshot, project, service, .. } = situation;
    if !change.needs_start || is_repeated(situation, change) || !may_judge_version(situation) {
        return Ok(());
    }

    // Dependencies run by then.
    let followers = scope.companions.started(&scope.companions.workers).chain(&scope.companions.sidecars);
    let stops_them = change.order == Order::StopFirst && !change.old.is_empty();
    let mut down = followers.filter(|name| stops_them || !snapshot.is_active(name));
    match down.find_map(|name| Some((name, snapshot.namesakes.get(name)?))) {
        Some((name, foreign)) => Err(CommandError::Conflict(format!(
            "{service} would start while its {name} is down, and that name would then lead to {foreign} of another project. Rename \
             {name}, for example to {}-{name}, update its callers, and apply that with `docker compose up -d --remove-orphans`",
            project.name
        ))),
        None => Ok(()),
    }
}

/// Returns true if the command continues an unfinished release. A dry run without the version cannot rule that out.
fn is_repeated(situation: &Situation<'_>, change: &Change) -> bool {
    let is_unknown = situation.snapshot.sample.template.version.is_none()
        && situation.existing.iter().any(|container| container.freshness == Freshness::Current);
    situation.unfinished.is_some_and(|unfinished| is_unknown || unfinished.replaced_by == change.version)
}

fn check_rival(situation: &Situation<'_>, change: &Change) -> Result<()> {
    let Situation { request, snapshot, existing, .. } = situation;
    let is_rival = snapshot.namespace.active_rollout().is_some_and(|active| {
        match snapshot.sample.template.version {
            Some(_) => active.to != change.version,
            // The file may name the version that another machine has begun to release.
            None => may_judge_version(situation) && existing.iter().any(|own| own.has_version(&active.to)),
        }
    });
    match &snapshot.namespace.rivalry {
        Some(objection) if is_rival && !request.now && !request.replace => {
            Err(CommandError::Conflict(objection.clone()))
        }
        _ => Ok(()),
    }
}

fn check_stop_first(
    situation: &Situation<'_>,
    Change { version, .. }: &Change,
    generations: &Generations<'_>,
) -> Result<()> {
    let Situation { request, snapshot, service, .. } = situation;
    // The agent would report this only after the old version has stopped.
    if snapshot.sample.is_isolated {
        return Err(CommandError::RolloutFailed(format!(
            "{service} shares no network with the gateway, so nothing was changed; add Kenger's external network, as in \
             `networks: [default, kenger]`"
        )));
    }
    // A plain `docker compose up` may have brought an undone version back.
    if request.again || request.now || generations.old.is_empty() || generations.old_ones_have(version) {
        return Ok(());
    }

    // Another machine has rolled it back, or its record does not say so.
    let namespace = &snapshot.namespace;
    let is_undone_elsewhere = namespace.follows_rollback
        && !namespace.shares.contains(version)
        && namespace
            .rollouts
            .first()
            .is_some_and(|last| last.from == *version && last.state == RolloutState::Done);
    match is_undone_elsewhere || snapshot.records.undone.contains(version) {
        true => Err(CommandError::Conflict(format!(
            "{version} was undone by --rollback; to release it anyway, add --again"
        ))),
        false => Ok(()),
    }
}

fn check_start_first(
    situation: &Situation<'_>,
    change: &Change,
    generations: &Generations<'_>,
) -> Result<()> {
    let Situation { request, snapshot, project, definition, .. } = situation;
    let Change { version, namespace, .. } = change;
    if let Some(addition) = project.addition(definition).filter(|_| change.needs_start)
        && let Some(halted) = generations.old.iter().find(|container| !container.is_active())
    {
        return Err(CommandError::Conflict(format!(
            "{addition} needs Compose, which would also start the old container {}; start or remove that first",
            halted.name
        )));
    }
    if request.now {
        return Ok(());
    }

    let is_named =
        matches!(Labels::parse(&definition.labels, &[].into()), Ok(Some(Labels { version: Some(_), .. })));
    if is_named && generations.old_ones_have(version) {
        return Err(CommandError::Conflict(format!(
            "{version} runs already, with another image or configuration; change the label kenger.version, or add --now"
        )));
    }
    if snapshot.namespace.serving.len() > 1 && snapshot.namespace.active_rollout().is_none() {
        return Err(CommandError::Conflict(format!(
            "several versions serve {namespace}; choose the stable one with `kengerctl split set`, or add --now"
        )));
    }
    Ok(())
}

/// Rejects a canary whose rollout would not start. The driver would find out only after containers have been created.
pub(super) fn check_rollout(
    situation: &Situation<'_>,
    Change { version, .. }: &Change,
    options: Options,
) -> Result<()> {
    let namespace = &situation.snapshot.namespace;
    if options.is_immediate || !may_judge_version(situation) || namespace.shares.contains(version) {
        return Ok(());
    }

    if let Some(defeat) = namespace.defeat.as_ref().filter(|_| !options.again) {
        return Err(CommandError::Conflict(format!("{version} {defeat}; to deploy it anyway, add --again")));
    }
    if namespace.lacks_gateway && namespace.is_rivalled(version) && namespace.active_rollout().is_none() {
        let name = &namespace.name;
        let remedy = match namespace.lacks_route {
            true => format!("run `kengerctl route set HOST {name}`"),
            false => "see `kengerctl gateway list`".to_owned(),
        };
        return Err(CommandError::Conflict(format!(
            "no gateway serves {name}, so a canary cannot be judged; {remedy}, or add --now"
        )));
    }
    Ok(())
}

/// A release waits for its sample, which may yet change the order. A dry run may get none. It then judges its estimate, unless a
/// container matches the file, so that the version may turn out to be no new one.
fn may_judge_version(Situation { request, snapshot, existing, .. }: &Situation<'_>) -> bool {
    snapshot.sample.lacks.is_none()
        || (request.dry_run && existing.iter().all(|container| container.freshness != Freshness::Current))
}
