//! Compares the records of earlier releases with what the engine still has.

use super::engine::Inventory;
use crate::Result;
use crate::containers::release::docker::service::Service;
use crate::containers::release::records::Records;
use crate::containers::release::records::previous::Previous;
use crate::containers::release::snapshot::{Fate, History, Replaced, Template};

pub(super) fn read(service: &Service<'_>, records: &Records, inventory: &Inventory) -> Result<History> {
    let unfinished = records.unfinished.get().as_ref();
    let compare = |record| replaced(service, record, inventory);
    Ok(History {
        previous: records.previous.get().as_ref().map(compare).transpose()?,
        unfinished: unfinished.map(|unfinished| compare(&unfinished.previous)).transpose()?,
        unfinished_image: unfinished.map(|unfinished| unfinished.image.clone()).unwrap_or_default(),
        has_outgoing: unfinished.is_some_and(|unfinished| {
            inventory
                .containers
                .iter()
                .any(|container| unfinished.outgoing.iter().any(|id| id == container.id()))
        }),
        failed: *records.failed.get(),
        undone: records.undone.get().clone(),
        advised: *records.advised.get(),
    })
}

fn replaced(service: &Service<'_>, record: &Previous, inventory: &Inventory) -> Result<Replaced> {
    let model = record.model()?;
    let present =
        inventory.replicas_of(service.name).into_iter().filter(|container| record.describes(container));
    let companions = record
        .companions
        .iter()
        .map(|(name, own)| (name.clone(), fate(&service.other(name), own.as_ref(), inventory)));
    let jobs = record
        .jobs
        .iter()
        .map(|(name, own)| (name.clone(), fate(&service.other(name), Some(own), inventory)));
    Ok(Replaced {
        version: record.version.clone(),
        replaced_by: record.replaced_by.clone(),
        order: record.order,
        replicas: record.containers()?.len(),
        template: Template { version: None, ..inventory.template(service, &model) },
        lacks_image: !inventory.images.contains_key(&model.image),
        present: present.map(|container| container.name().to_owned()).collect(),
        companions: companions.collect(),
        stopped: record.stopped.clone(),
        one_shots: record.one_shots.clone(),
        jobs: jobs.collect(),
    })
}

fn fate(companion: &Service<'_>, record: Option<&Previous>, inventory: &Inventory) -> Fate {
    let Some(record) = record else { return Fate::Lost };
    let containers = inventory.replicas_of(companion.name);
    let has_image = record.model().is_ok_and(|model| inventory.images.contains_key(&model.image));

    if !containers.is_empty() && containers.iter().all(|container| record.describes(container)) {
        Fate::Present
    } else if has_image && (record.has_own_files || companion.copied_file().is_none()) {
        Fate::Replaced
    } else {
        Fate::Lost
    }
}
