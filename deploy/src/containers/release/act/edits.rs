//! Keeps a release to its plan while the Compose file or an image changes, as by the next `git pull`.
//!
//! Compose reads the file with each command. So nothing is created after an edit, and what exists starts without Compose.

use std::collections::BTreeSet;

use super::attempt::Attempt;
use super::hooks;
use super::judging::reaction::Progress;
use crate::containers::container::Container;
use crate::containers::release::docker::service::scale;
use crate::containers::release::plan::Plan;
use crate::containers::release::plan::role::Part;
use crate::process::terminal::warn;
use crate::{CommandError, Result};

const EDIT: &str = "the Compose file or an image has changed since the plan was made";

#[derive(Default)]
pub(super) struct Edits {
    /// The services whose containers have yet to be created from the file. Only their edits matter.
    pending: BTreeSet<String>,
    is_noticed: bool,
    /// The companions that an edit has kept from getting the version.
    pub(super) still_old: Vec<String>,
    /// A job, a one-shot or a dependency of the version has been started.
    pub(super) may_have_migrated: bool,
    /// An edit keeps the version from starting.
    pub(super) has_given_up: bool,
}

impl Edits {
    /// For a release. A rollback creates nothing from the file.
    pub(super) fn new(plan: &Plan) -> Self {
        let others = plan.parts.iter().filter(|(_, part)| part.changes).map(|(name, _)| name.clone());
        let own = plan.change.needs_start.then(|| plan.change.service.clone());
        Self { pending: others.chain(own).collect(), ..Self::default() }
    }

    pub(super) fn is_pending(&self, name: &str) -> bool {
        self.pending.contains(name)
    }

    pub(super) fn note_created(&mut self, name: &str) {
        self.pending.remove(name);
    }
}

/// Returns true if Compose may still create what the plan has named.
pub(super) async fn are_absent(attempt: &mut Attempt<'_>) -> Result<bool> {
    if !attempt.edits.is_noticed && !attempt.edits.pending.is_empty() {
        let pending = Vec::from_iter(attempt.edits.pending.iter().map(String::as_str));
        attempt.edits.is_noticed =
            attempt.service().is_edited(&pending).await || has_new_image(attempt).await?;
    }
    Ok(!attempt.edits.is_noticed)
}

async fn has_new_image(attempt: &Attempt<'_>) -> Result<bool> {
    let service = attempt.service();
    let pinned = attempt.edits.pending.iter().filter(|name| has_planned_image(attempt, name));
    let names = BTreeSet::from_iter(pinned.map(|name| service.project.image_of(name)));
    let images = service.host.images_by_name(&names).await?;
    Ok(names
        .iter()
        .any(|name| images.get(name).map(|image| &image.id) != attempt.seen.snapshot.images.get(name)))
}

/// Returns false for a dependency whose image Compose pulls or builds as it creates the dependencies.
pub(super) fn has_planned_image(attempt: &Attempt<'_>, name: &str) -> bool {
    let Attempt { plan, seen, .. } = attempt;
    let project = &attempt.service().project;
    let others = [plan.companions.lasting(), plan.companions.one_shots.clone()].concat();
    let is_fetched = others
        .iter()
        .chain([&plan.change.service])
        .any(|other| project.image_of(other) == project.image_of(name));
    let renews = |(other, part): (&String, &Part)| {
        (part.changes || other == name)
            && project.image_of(other) == project.image_of(name)
            && project.definition(other).fetches_image(true)
    };
    seen.snapshot.image_id_of(name).is_some() && (is_fetched || !plan.parts.iter().any(renews))
}

/// Fails after an edit, for a step without which the version cannot start.
pub(super) async fn reject(attempt: &mut Attempt<'_>) -> Result<()> {
    match are_absent(attempt).await? {
        true => Ok(()),
        false => Err(give_up(attempt)),
    }
}

fn give_up(attempt: &mut Attempt<'_>) -> CommandError {
    let problem = format!("{} was not started, because {EDIT}", attempt.plan.change.version);
    attempt.edits.has_given_up = true;
    if attempt.edits.may_have_migrated {
        return CommandError::RolloutFailed(problem);
    }

    attempt.progress = Progress::Untouched;
    CommandError::RolloutFailed(format!(
        "{problem}. To release what the file names now, run this command again"
    ))
}

/// Returns true if Compose would start the existing containers of these services as planned.
pub(super) async fn allow_compose(attempt: &mut Attempt<'_>, names: &[&str]) -> bool {
    let is_edited = attempt.service().is_edited(names).await;
    attempt.edits.is_noticed |= is_edited;
    !is_edited
}

/// Starts a service's `containers` after an edit. `is_alone`: no other one runs, so Compose would run the `pre_start` hooks.
pub(super) async fn start_as_planned(
    attempt: &mut Attempt<'_>,
    name: &str,
    containers: &[Container],
    is_alone: bool,
) -> Result<()> {
    let service = attempt.service().other(name);
    // Only Compose copies them into a container, as it starts that.
    if service.copied_file().is_some() {
        let now = service.read_project(&[name]).await;
        let models = now.models.get(name).zip(service.project.models.get(name));
        if !models.is_some_and(|(now, planned)| now.has_same_files(planned)) {
            return Err(match name == attempt.plan.change.service {
                true => give_up(attempt),
                false => {
                    attempt.edits.still_old.push(name.to_owned());
                    CommandError::Other(EDIT.to_owned())
                }
            });
        }
        let count = service.containers().await?.len();
        return service.up(name, &["--detach", "--no-recreate", &scale(name, count)]).await;
    }

    if let Some(first) =
        containers.first().filter(|_| is_alone && !containers.iter().any(Container::is_active))
        && let Some(failure) = hooks::pre_start(&service, first).await?
    {
        return Err(CommandError::Other(failure.problem));
    }
    hooks::start(&service, containers).await.map(drop)
}

/// For a version that has won. Fails if a companion lacks it.
pub(super) fn report(attempt: &Attempt<'_>) -> Result<()> {
    let version = &attempt.plan.change.version;
    if !attempt.edits.still_old.is_empty() {
        return Err(CommandError::Unconfirmed(format!(
            "{version} serves, but {EDIT}. So these are still old, and those that have stopped stay down: {}\n\
             Run this command again to release what the file names now. To go back: {}",
            attempt.edits.still_old.join(", "),
            attempt.rollback_command()
        )));
    }
    if attempt.edits.is_noticed {
        warn(&format!("{EDIT}. {version} runs as planned; to release the change, run this command again"));
    }
    Ok(())
}
