//! Writes the records: the way back before a release touches a container, and its result afterwards.

use std::collections::BTreeMap;

use kenger_types::ServiceVersion;
use serde_json::Value;

use super::attempt::Attempt;
use super::judging::{checks, crashes, visitors};
use crate::containers::container::{Container, short_id};
use crate::containers::release::docker::service::{Service, names};
use crate::containers::release::plan::role::Role;
use crate::containers::release::plan::{Bookkeeping, WayBack};
use crate::containers::release::project::definition::Order;
use crate::containers::release::records::images::{self, Saved};
use crate::containers::release::records::previous::{Previous, UNKNOWN_VERSION};
use crate::containers::release::records::{Records, Unfinished};
use crate::containers::release::snapshot::Observation;
use crate::process::terminal::warn;
use crate::{CommandError, Result};

pub(super) fn note_decision(bookkeeping: &Bookkeeping, records: &mut Records) -> Result<()> {
    if bookkeeping.forgets_unfinished {
        records.unfinished.set(None)?;
    }
    if bookkeeping.forgets_failure {
        records.failed.set(false)?;
    }
    if let Some(version) = &bookkeeping.undone {
        records.set_undone(version, true)?;
    }
    records.advised.set(bookkeeping.advised.or(*records.advised.get()))
}

pub(super) async fn secure_way_back(attempt: &mut Attempt<'_>) -> Result<()> {
    let service = attempt.service();
    let overtaken =
        attempt.way_back.clone().filter(|_| matches!(attempt.plan.way_back, WayBack::Containers { .. }));
    attempt.way_back = describe_way_back(attempt, overtaken.as_ref()).await?;
    // The records keep naming its target, so that an interrupted rollback can be repeated.
    if attempt.is_rollback() {
        return Ok(());
    }

    if let Some(way_back) = &mut attempt.way_back {
        // It has kept serving beside a canary, or an operator has started it again.
        way_back.is_untouched |=
            attempt.old.iter().any(|old| old.is_running() && way_back.previous.describes(old));
        attempt.has_run_before |= !way_back.is_untouched;
    }
    let Attempt { records, way_back, .. } = attempt;
    if let Some(Unfinished { previous, .. }) = overtaken {
        // The version of an unfinished release has served. If this one fails too, `--rollback` must still reach the one before.
        keep_images(service, &previous, images::PREVIOUS).await?;
        records.previous.set(Some(previous))?;
    }
    records.unfinished.set(way_back.clone())?;
    match way_back {
        Some(Unfinished { previous, .. }) => keep_images(service, previous, images::CURRENT).await,
        None => Ok(()),
    }
}

/// Precedes the first job or container of the version, so that no later command takes the data for untouched.
pub(super) fn note_first_run(attempt: &mut Attempt<'_>) -> Result<()> {
    let touched = attempt.way_back.clone().map(|way_back| Unfinished { is_untouched: false, ..way_back });
    attempt.records.unfinished.set(touched)
}

pub(super) async fn note_victory(attempt: &mut Attempt<'_>) -> Result<()> {
    let service = attempt.service();
    let is_release = !attempt.is_rollback();
    let Attempt { plan, records, way_back, new, model, .. } = attempt;
    records.set_undone(&plan.change.version, false)?;

    if is_release {
        if let Some(Unfinished { previous, .. }) = way_back {
            keep_images(service, previous, images::PREVIOUS).await?;
            records.previous.set(Some(previous.clone()))?;
        }
        records.failed.set(false)?;
    }
    images::keep(service, new.first().unwrap_or(model), images::CURRENT).await;
    Ok(())
}

/// The companions and jobs have the version too.
pub(super) async fn note_end(attempt: &mut Attempt<'_>) -> Result<()> {
    let service = attempt.service();
    attempt.records.unfinished.set(None)?;

    let others = Vec::from_iter(attempt.plan.created().filter(|name| *name != service.name).cloned());
    let mut companions = service.containers_of_all(&others).await?;
    companions.dedup_by(|one, other| one.service() == other.service());
    for container in &companions {
        images::keep(&service.other(container.service()), container, images::CURRENT).await;
    }
    Ok(())
}

async fn keep_images(service: &Service<'_>, previous: &Previous, role: &str) -> Result<()> {
    for (name, record) in previous.with_companions(service.name) {
        images::keep(&service.other(name), &record.model()?, role).await;
    }
    Ok(())
}

/// Returns `None` if there is nothing to go back to. `overtaken` is the record of an unfinished release whose version has served.
async fn describe_way_back(
    attempt: &mut Attempt<'_>,
    overtaken: Option<&Unfinished>,
) -> Result<Option<Unfinished>> {
    let Attempt { plan, seen, session, .. } = *attempt;
    let service = attempt.service();
    let order = plan.change.order;
    let lasting = plan.companions.lasting();
    // The way back only removes a one-shot's container, unless that would orphan a volume.
    let holds_volume = |name: &str| seen.of_service(name).iter().any(|own| service.holds_volume(own));
    let jobs = plan.parts.iter().filter(|(name, part)| {
        part.changes && (part.role == Role::Job || (part.role == Role::OneShot && holds_volume(name)))
    });
    let jobs = Vec::from_iter(jobs.map(|(name, _)| name).filter(|_| !attempt.is_rollback()));
    let all = Vec::from_iter(
        lasting
            .iter()
            .chain(jobs.iter().copied())
            .flat_map(|name| seen.of_service(name))
            .chain(attempt.old.clone()),
    );
    let mut recorder = Recorder {
        seen,
        order,
        inspected: service
            .host
            .inspect_existing("container", &Vec::from_iter(all.iter().map(Container::id)))
            .await?,
        // In a rollback, visitors may be failing.
        saved: (!attempt.is_rollback()).then_some(&mut attempt.records.saved),
        substitutes: BTreeMap::new(),
    };

    let mut unfinished = match (&plan.way_back, &attempt.way_back) {
        (WayBack::Recorded { .. }, Some(earlier)) => earlier.clone(),
        (WayBack::Containers { version, names, have_nodes }, _) => {
            let containers = seen.named(names);
            let Some(mut previous) = recorder.record(service, &containers, version.clone()).await else {
                return Ok(None);
            };
            for name in jobs {
                let record =
                    recorder.record(&service.other(name), &seen.of_service(name), version.clone()).await;
                previous.jobs.extend(record.map(|record| (name.clone(), record)));
            }
            let (findings, traffic) = match overtaken.filter(|overtaken| overtaken.findings.is_some()) {
                // The version that serves has never passed, so its failures must not excuse those of the next one.
                Some(overtaken) => (overtaken.findings.clone(), overtaken.traffic.clone()),
                None if plan.judges && order == Order::StopFirst && *have_nodes => (
                    Some(checks::baseline(session, &containers[0]).await?),
                    visitors::traffic(&session.registry, version).await,
                ),
                None => (None, None),
            };
            Unfinished {
                previous,
                findings,
                traffic,
                image: String::new(),
                is_untouched: true,
                outgoing: Vec::new(),
            }
        }
        _ => return Ok(None),
    };

    let previous = &mut unfinished.previous;
    for name in &lasting {
        if !previous.companions.contains_key(name) {
            let record = recorder.record_companion(&service.other(name), overtaken).await?;
            previous.companions.insert(name.clone(), record);
        }
    }
    previous.replaced_by = plan.change.version.clone();
    previous.order = Some(order);
    previous.stopped.clone_from(&plan.companions.stopped);
    previous.one_shots.clone_from(&plan.companions.one_shots);
    unfinished.image.clone_from(&attempt.model.image);
    unfinished.outgoing = attempt.old.iter().map(|old| old.id().to_owned()).collect();
    Ok(Some(unfinished))
}

/// Returns true if a companion is crashing already. As with checks, the version of an `overtaken` release excuses nothing new.
async fn is_excused(
    companion: &Service<'_>,
    containers: &[Container],
    overtaken: Option<&Unfinished>,
) -> bool {
    let before = overtaken.and_then(|overtaken| overtaken.previous.companions.get(companion.name)?.as_ref());
    if before.is_some_and(|before| !before.was_crashing) {
        return false;
    }

    // Saving an image may have taken minutes.
    let restarted =
        Vec::from_iter(containers.iter().filter(|container| container.restart_count > 0).cloned());
    for container in companion.refresh(&restarted).await.unwrap_or(restarted) {
        if crashes::is_crashing(companion, &container).await {
            warn(&format!(
                "{} is crashing already, so its crashes do not count against the release",
                container.name()
            ));
            return true;
        }
    }
    false
}

struct Recorder<'a> {
    seen: &'a Observation,
    order: Order,
    /// The engine's full descriptions.
    inspected: Vec<Value>,
    /// Without it, no image is made.
    saved: Option<&'a mut Saved>,
    /// By the ids of dropped images, those that were saved for them. A worker often has that of the service.
    substitutes: BTreeMap<String, String>,
}

impl Recorder<'_> {
    fn descriptions(&self, containers: &[Container]) -> Vec<Value> {
        let is_own = |inspected: &&Value| {
            containers.iter().any(|container| inspected["Id"].as_str().map(short_id) == Some(container.id()))
        };
        self.inspected.iter().filter(is_own).cloned().collect()
    }

    /// Returns `None` without containers, or after a warning.
    async fn record(
        &mut self,
        service: &Service<'_>,
        containers: &[Container],
        version: ServiceVersion,
    ) -> Option<Previous> {
        let first = containers.first()?;
        let replicas = self.descriptions(containers);
        // After an overlap, the old containers still exist when the release fails.
        let needs_own_files = self.order == Order::StopFirst && service.copied_file().is_some();
        let image = match replicas.is_empty() {
            true => Err(CommandError::NotFound("the engine no longer describes it".to_owned())),
            false => self.image(service, first, needs_own_files).await,
        };
        let image = image.inspect_err(|error| {
            warn(&format!("there will be no way back to {}: {}", names(containers), error.describe().0));
        });

        let mut previous = Previous::new(replicas, &image.ok()?, version);
        previous.has_own_files = needs_own_files;
        Some(previous)
    }

    async fn record_companion(
        &mut self,
        companion: &Service<'_>,
        overtaken: Option<&Unfinished>,
    ) -> Result<Option<Previous>> {
        let Some(first) = self.seen.snapshot.containers_of(companion.name).into_iter().next() else {
            return Ok(None);
        };
        let version = first.template.version.clone().map_or_else(|| UNKNOWN_VERSION.parse(), Ok)?;
        let mut record = self.record(companion, &self.seen.of_service(companion.name), version).await;
        if let Some(record) = &mut record {
            // Compose replaces them in place.
            record.order = Some(Order::StopFirst);
            record.was_crashing = is_excused(companion, &record.containers()?, overtaken).await;
        }
        Ok(record)
    }

    /// Returns the id of an image from which the container can be created again.
    async fn image(
        &mut self,
        service: &Service<'_>,
        container: &Container,
        needs_own_files: bool,
    ) -> Result<String> {
        let existing = self.substitutes.get(&container.image).or(self.seen.image_ids.get(&container.image));
        if let Some(existing) = existing.filter(|_| !needs_own_files) {
            return Ok(existing.clone());
        }

        let Some(saved) = &mut self.saved else {
            return Err(CommandError::Other("saving its files would delay the rollback".to_owned()));
        };
        let image = images::save(service, container, needs_own_files, saved).await?;
        if !needs_own_files {
            self.substitutes.insert(container.image.clone(), image.clone());
        }
        Ok(image)
    }
}
