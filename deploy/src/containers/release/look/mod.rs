//! Takes the [`Snapshot`]. It pulls, starts, stops and records nothing.
//!
//! Each `docker` command takes seconds on a busy machine, so one command asks about all services wherever it can.

mod compose;
mod engine;
mod history;
mod namesakes;
mod namespace;
mod sample;

use std::collections::BTreeMap;
use std::io::Write;

use self::compose::Forecast;
use self::engine::Inventory;
use super::records::Records;
use super::session::{CONTACT_TIMEOUT, Session};
use super::snapshot::{Observation, Sample, Snapshot};
use crate::containers::container::Container;
use crate::process::env::host_name;
use crate::{Result, eventually};

/// Names a file to which a debug build appends each snapshot, for `tests/compose/scenarios.py`.
const RECORDING: &str = "KENGER_TEST_SNAPSHOTS";

/// `taken` is the sample, if this command has one already.
pub(super) async fn look(
    session: &Session<'_>,
    records: &Records,
    taken: Option<Container>,
) -> Result<Observation> {
    // Without a registry, a command fails here, before anything changes.
    eventually(CONTACT_TIMEOUT, async || session.registry.read().await).await?;
    let service = &session.service;
    let mut inventory = Inventory::read(service, records).await?;

    let mut forecast = Forecast::default();
    let mut sample = Sample::default();
    let mut model = None;
    let mut inactive = Vec::new();
    let mut namesakes = BTreeMap::new();
    if !session.request.rollback {
        namesakes = namesakes::find(session, &inventory).await?;
        inactive.clone_from(&service.model.unread);
        forecast = Forecast::ask(service, &inventory).await?;
        if taken.is_none() {
            inventory.forget_tags_that_may_move(service);
        }
        (sample, model) = sample::examine(service, &mut inventory, &forecast, taken).await?;
    }

    let (nodes, other_nodes) = session.partition_nodes(&inventory.replicas_of(service.name)).await?;
    let mut containers = inventory.instances(service, &[nodes, other_nodes.clone()].concat());
    for container in &mut containers {
        container.freshness = forecast.freshness_of(container);
    }
    let snapshot = Snapshot {
        project: service.project.clone(),
        inactive,
        containers,
        images: inventory.tags.clone(),
        disturbed: forecast.disturbed,
        namesakes,
        namespace: namespace::read(session, sample.template.version.as_ref(), &other_nodes).await?,
        records: history::read(service, records, &inventory)?,
        sample,
    };
    record_for_tests(&snapshot)?;

    let image_ids = inventory.images.into_keys().collect();
    Ok(Observation { snapshot, containers: inventory.containers, sample: model, image_ids })
}

fn record_for_tests(snapshot: &Snapshot) -> std::io::Result<()> {
    let Some(path) = std::env::var_os(RECORDING).filter(|_| cfg!(debug_assertions)) else { return Ok(()) };
    let entry = serde_json::to_string(&(host_name(), Vec::from_iter(std::env::args()), snapshot))?;
    writeln!(std::fs::File::options().append(true).open(path)?, "{entry}")
}
