//! What the operator should know beside the steps: what a plan costs, what it leaves behind, and what it cannot know yet.

use kenger_types::text;

use super::situation::{Generations, Situation};
use crate::CommandError;
use crate::containers::labels::{HealthLabel, Labels};
use crate::containers::release::plan::role::{Part, Reason, Role};
use crate::containers::release::plan::step::{ONE_SHOTS_WAIT_MAX, Step};
use crate::containers::release::plan::{Change, DATA_WARNING, Goal, Note, Origin, Plan, WayBack};
use crate::containers::release::project::definition::Order;
use crate::containers::release::snapshot::{Freshness, Instance, Lack, Replaced};

pub(super) fn of_release(
    situation: &Situation<'_>,
    plan: &Plan,
    generations: &Generations<'_>,
    changed_sidecar: Option<&str>,
) -> Vec<Note> {
    let Situation { project, service, definition, .. } = situation;
    let change = &plan.change;
    let mut notes = Vec::from_iter(wait_for_one_shots(plan));
    notes.extend(saved_image(situation, plan));
    notes.extend(aborted_rollout(situation, plan));
    if let Some(sidecar) = changed_sidecar {
        notes.push(Note::Plain(format!(
            "the sidecar {sidecar} has changed, so {service} is replaced with it"
        )));
    }
    if change.needs_start && !plan.options.is_immediate && generations.old_ones_have(&change.version) {
        notes.push(Note::Plain("the version is unchanged, so there is no rollout".to_owned()));
    }
    notes.extend(missing_checks(situation, plan));
    notes.extend(about_replicas(situation, change));
    notes.extend(inherited_labels(situation));
    notes.extend(waits_for_dependencies(situation, plan));
    notes.extend(outdated_services(situation, plan));

    if change.order == Order::StartFirst {
        notes.extend(generations.old.iter().copied().flat_map(abandoned_volumes));
    }
    if let Some(addition) = project.addition(definition).filter(|_| !matches!(plan.way_back, WayBack::None)) {
        notes.push(Note::Warning(format!(
            "once this release has succeeded, --rollback cannot restore {addition}; to go back, release the old file"
        )));
    }
    if situation.request.dry_run {
        notes.extend(unknowns(situation, plan));
    }
    notes
}

pub(super) fn of_rollback(
    situation: &Situation<'_>,
    plan: &Plan,
    generations: &Generations<'_>,
    target: &Replaced,
) -> Vec<Note> {
    let Situation { request, snapshot, project, service, .. } = situation;
    if plan.change.is_idle() && !matches!(plan.goal, Goal::Rollback(Origin::UnfinishedRelease)) {
        return vec![Note::Plain(format!(
            "--rollback goes no further back. For another version, name it in the file and run `{}`",
            request.compose.release_line(&[service, "--again"])
        ))];
    }

    let is_newer = |container: &Instance| {
        let image = &container.template.image;
        let is_like = |undone: &&Instance| {
            (*image == undone.template.image && *image != target.template.image)
                || container.created_ms > undone.created_ms
        };
        container.is_active() && generations.old.iter().any(is_like)
    };
    let newer = plan.parts.iter().filter(|(name, part)| {
        part.role == Role::LeftAlone
            && project.share_code(name, service)
            && ((target.one_shots.contains(name) && snapshot.is_active(name))
                || snapshot.containers_of(name).into_iter().any(is_newer))
    });
    let newer = Vec::from_iter(newer.map(|(name, _)| name.as_str())).join(", ");

    let mut notes = waits_for_dependencies(situation, plan);
    if !newer.is_empty() {
        notes.push(Note::Warning(format!("these services stay on the newer version: {newer}")));
    }
    notes.push(Note::Warning(DATA_WARNING.to_owned()));
    notes
}

/// A proxy would pass without its back end. In a rollout, the gateways request the checks.
fn missing_checks(Situation { snapshot, definition, .. }: &Situation<'_>, plan: &Plan) -> Option<Note> {
    let labels = Labels::parse(&definition.labels, &[].into()).ok()??;
    let is_tested = plan.judges && plan.steps.await_ready.iter().any(|step| matches!(step, Step::Probation));
    (is_tested && labels.health == Some(HealthLabel::Tcp) && !snapshot.namespace.names_checks).then(|| {
        Note::Plain(format!(
            "No request tests this version, because it has `kenger.health: tcp`. If it speaks HTTP, name a path: \
             kengerctl policy set {} --check PATH",
            labels.namespace
        ))
    })
}

/// Someone may have scaled the service with `--scale`, which the file does not show.
fn about_replicas(
    Situation { request, service, definition, .. }: &Situation<'_>,
    change: &Change,
) -> Option<Note> {
    let wanted = definition.replicas();
    if change.replicas > wanted {
        return Some(Note::Plain(format!(
            "{service} keeps its {} replicas, because a release removes none. To get the file's {wanted}, run afterwards: {}",
            change.replicas,
            request.compose.compose_line(&["up", "-d", "--no-deps", "--no-recreate", service])
        )));
    }
    change.is_idle().then(|| {
        Note::Plain(format!(
            "nothing has changed in {service}; for a new image under the same tag, run `docker compose build` or `docker compose pull` first"
        ))
    })
}

/// `!override` also works with `extends`, which merges labels.
fn inherited_labels(situation: &Situation<'_>) -> Option<Note> {
    let others = situation.other_services().map(|(name, _)| name);
    let heirs = Vec::from_iter(others.filter(|name| situation.has_inherited_labels(name))).join(", ");
    (!heirs.is_empty()).then(|| {
        Note::Plain(format!(
            "The labels of {heirs} count as inherited from {}: the namespace is the same, and there is no node. To drop them, add \
             `labels: !override {{}}` there",
            situation.service
        ))
    })
}

/// Without the version, it is unknown whether the active rollout is a rival.
fn aborted_rollout(Situation { request, snapshot, .. }: &Situation<'_>, plan: &Plan) -> Option<Note> {
    let is_certain = snapshot.sample.template.version.is_some() || request.replace;
    let rival = snapshot.namespace.active_rollout().filter(|_| plan.options.replace && is_certain)?;
    Some(Note::Plain(format!("This release aborts the rollout of {}", rival.to)))
}

/// It precedes the steps, and can take longer than all of them.
fn saved_image(Situation { project, definition, existing, .. }: &Situation<'_>, plan: &Plan) -> Option<Note> {
    let WayBack::Containers { names, .. } = &plan.way_back else { return None };
    let first = existing.iter().find(|container| names.contains(&container.name))?;
    let has_own_files = plan.change.order == Order::StopFirst && project.copied_file(definition).is_some();
    (first.lacks_image || has_own_files).then(|| {
        Note::Plain(format!(
            "To be able to go back, the release first makes an image of {}. That can take minutes",
            first.name
        ))
    })
}

fn wait_for_one_shots(plan: &Plan) -> Option<Note> {
    let names = plan.one_shots().join(" or ");
    let delays_way_back = plan.change.order == Order::StopFirst && !matches!(plan.way_back, WayBack::None);
    (delays_way_back && !names.is_empty()).then(|| {
        Note::Plain(format!(
            "If it fails while {names} runs, it gets a second try once that has ended. Requests may wait up to {} minutes for that",
            ONE_SHOTS_WAIT_MAX.as_secs() / 60
        ))
    })
}

/// The file does not tell a back end from a worker that is only listed in a `depends_on`.
fn waits_for_dependencies(Situation { snapshot, service, .. }: &Situation<'_>, plan: &Plan) -> Vec<Note> {
    let stopped = plan.steps.before_verdict().flat_map(|step| match step {
        Step::StopCompanions(names) | Step::RestoreDependencies(names) => names.as_slice(),
        _ => &[],
    });
    let note = |name: &String| {
        plan.parts.get(name).filter(|part| part.role == Role::Dependency)?;
        let active = snapshot.containers_of(name).into_iter().filter(|container| container.is_active());
        Some(Note::Plain(format!(
            "Requests also wait while {name} stops, for up to {}. If {service} can respond without it, remove it from depends_on \
             to avoid that",
            text::age(active.map(|container| container.stop_seconds).max()?)
        )))
    };
    stopped.filter_map(note).collect()
}

/// Unlike `docker compose up`, an overlap cannot hand these over, because both containers run.
fn abandoned_volumes(old: &Instance) -> impl Iterator<Item = Note> {
    old.template.anonymous_volumes.iter().map(|(path, volume)| {
        Note::Warning(format!(
            "the new containers do not get {path} of {}; its data stays in the volume {volume}",
            old.name
        ))
    })
}

#[derive(Default)]
struct Group<'a> {
    /// Those that the operator may want to update.
    names: Vec<&'a str>,
    descriptions: Vec<String>,
}

/// Names the services that `docker compose up` would replace or create, but this release does not. Each kind gets one line.
fn outdated_services(situation: &Situation<'_>, plan: &Plan) -> Vec<Note> {
    let flags = &situation.request.compose;
    let [mut own, mut labelled, mut foreign] = <[Group<'_>; 3]>::default();
    for (name, part) in &plan.parts {
        let Some(difference) = difference(situation, name, *part) else { continue };
        let group = match part.reason {
            Reason::Labelled => &mut labelled,
            _ if situation.project.share_code(name, situation.service) => &mut own,
            _ => &mut foreign,
        };
        // The command would start what an operator has stopped, and kill an import.
        if !matches!(part.reason, Reason::Stopped | Reason::InactiveProfile) {
            group.names.push(name);
        }
        group.descriptions.push(format!("{name} ({difference})"));
    }

    let update = |group: &Group<'_>| {
        let command = flags.compose_line(&[&["up", "-d", "--no-deps"], group.names.as_slice()].concat());
        let advice = if group.names.is_empty() { String::new() } else { format!(". To update: {command}") };
        format!("{}{advice}", group.descriptions.join(", "))
    };
    let mut notes = Vec::new();
    if !labelled.names.is_empty() {
        let commands = Vec::from_iter(labelled.names.iter().map(|name| flags.release_line(&[name])));
        notes.push(Note::Plain(format!(
            "released separately: {}. To update: {}",
            labelled.descriptions.join(", "),
            commands.join(" && ")
        )));
    }
    if !foreign.names.is_empty() {
        notes.push(Note::Plain(format!("not part of this release: {}", update(&foreign))));
    }
    if !own.descriptions.is_empty() {
        notes.push(Note::Warning(format!("parts of the application stay as they are: {}", update(&own))));
    }
    notes
}

/// Says how the file will still differ from a service's containers, if it will.
fn difference(situation: &Situation<'_>, name: &str, part: Part) -> Option<&'static str> {
    let Situation { snapshot, project, .. } = situation;
    match snapshot.containers_of(name).first() {
        _ if part.changes || snapshot.inactive.iter().any(|inactive| inactive == name) => None,
        None if part.reason == Reason::NeededAndDown || project.definition(name).is_inactive => None,
        None => Some("has no container"),
        Some(_) if !situation.is_outdated(name) => None,
        Some(first) if snapshot.image_id_of(name) == Some(&first.template.image) => Some("changed settings"),
        // Only a pull or a build would show whether the image changes.
        Some(first) if snapshot.image_id_of(name).is_none() && project.renews_image_of(name) => {
            Some(match first.freshness {
                Freshness::Outdated => "changed settings or image",
                Freshness::Current | Freshness::Unknown => "a pull_policy may renew its image",
            })
        }
        Some(_) => Some("changed image"),
    }
}

/// A dry run may reject a version that it has only assumed.
pub(super) fn with_assumption(
    Situation { snapshot, .. }: &Situation<'_>,
    refusal: CommandError,
) -> CommandError {
    match (refusal, &snapshot.sample.lacks) {
        (CommandError::Conflict(message), Some(lack)) if snapshot.sample.template.version.is_none() => {
            CommandError::Conflict(format!(
                "{message}\nThis assumes a new version, which is unknown {}",
                obstacle(lack)
            ))
        }
        (refusal, _) => refusal,
    }
}

fn obstacle(lack: &Lack) -> String {
    match lack {
        Lack::Image(image) => format!("without a pull or build of {image}"),
        Lack::Network => "until Compose has created the networks".to_owned(),
        Lack::Mount(source) => format!("until Compose has mounted {source}"),
    }
}

/// For a dry run. A release gets what it lacks instead.
fn unknowns(Situation { request, snapshot, project, .. }: &Situation<'_>, plan: &Plan) -> Vec<Note> {
    let own = snapshot.sample.lacks.iter().map(|lack| {
        let assumption = if matches!(lack, Lack::Image(_)) {
            ". This plan assumes a new image without a new VOLUME"
        } else {
            ""
        };
        format!("Unknown {}: the version, and whether the release accepts it{assumption}", obstacle(lack))
    });
    let others = plan.preparation.fetches.iter().map(|name| {
        format!(
            "Unknown without a pull or build of {}: whether {name} changes. This plan assumes so",
            project.image_of(name)
        )
    });
    let rival = snapshot
        .namespace
        .active_rollout()
        .filter(|_| snapshot.sample.template.version.is_none() && !request.replace);
    let rival = rival.map(|rival| {
        format!("The rollout of {} has not ended, so another version may need --replace", rival.to)
    });
    own.chain(rival).chain(others).map(Note::Plain).collect()
}
