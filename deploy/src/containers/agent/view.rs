//! What the agent knows about the labelled containers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kenger_types::ServiceVersion;
use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::names::Clash;
use super::placement::{Placement, Topology};
use crate::containers::container::{Container, HealthStatus, Image, LabelMap};
use crate::containers::labels::{self, Labels};
use crate::containers::version;

/// The engine's default between the stop signal and SIGKILL.
const STOP_SECONDS: i64 = 10;
const STOP_MAX_SECONDS: u64 = 3_600;
/// The time for the engine to kill a container and report it.
const KILL_DELAY: Duration = Duration::from_secs(2);

#[derive(Clone, Default)]
pub(super) struct View {
    /// Until the engine has listed its containers, a missing one may exist.
    pub(super) is_complete: bool,
    /// By their short ids.
    pub(super) containers: BTreeMap<String, Arc<Labelled>>,
    /// Those whose labels cannot be used. Nodes that they already have are left alone.
    pub(super) unusable: BTreeMap<String, Unusable>,
    pub(super) clashes: Arc<[Clash]>,
    pub(super) list_error: Option<String>,
    pub(super) events_error: Option<String>,
}

#[derive(Clone)]
pub(super) struct Unusable {
    pub(super) name: String,
    pub(super) defect: Defect,
}

#[derive(Clone)]
pub(super) enum Defect {
    Label(String),
    /// The engine does not describe the container or its image.
    Unreadable(String),
}

/// The time from one start of a container to its end.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Run {
    pub(super) container_id: String,
    pub(super) started_at: String,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct ImageSummary {
    labels: LabelMap,
    layers: Vec<String>,
}

impl From<Image> for ImageSummary {
    fn from(mut image: Image) -> Self {
        image.config.labels.retain(|key, _| labels::is_ours(key));
        Self { labels: image.config.labels, layers: image.root_fs.layers }
    }
}

#[derive(Clone)]
pub(super) struct Labelled {
    pub(super) name: String,
    pub(super) project: Option<String>,
    pub(super) run: Run,
    pub(super) labels: Labels,
    pub(super) version: ServiceVersion,
    pub(super) is_running: bool,
    /// Its start has failed, because the machine did not have the address of a published port. The engine does not retry that.
    pub(super) lacks_address: bool,
    pub(super) health: HealthStatus,
    pub(super) check_interval: Option<Duration>,
    pub(super) placement: Option<Placement>,
    /// A container that outlives this time has ignored a signal that was not from `docker stop`.
    pub(super) stops_by: Option<Instant>,
    stop_signal: Option<Signal>,
    stop_timeout: Duration,
}

impl Labelled {
    /// Returns `None` if all labels come from the image.
    pub(super) fn new(
        container: &Container,
        image: &ImageSummary,
        topology: &Topology,
    ) -> Result<Option<Self>, String> {
        let config = &container.config;
        let Some(labels) = Labels::parse(&config.labels, &image.labels)? else { return Ok(None) };
        let stop_seconds = config.stop_timeout.unwrap_or(STOP_SECONDS).cast_unsigned().min(STOP_MAX_SECONDS);

        Ok(Some(Self {
            name: container.name().to_owned(),
            project: container.compose_label("project").map(str::to_owned),
            run: Run {
                container_id: container.id().to_owned(),
                started_at: container.state.started_at.clone(),
            },
            version: version::of(container, &labels, &image.layers)?,
            is_running: container.is_running(),
            lacks_address: container.is_halted()
                && container.state.error.contains("cannot assign requested address"),
            health: container.state.health.status,
            check_interval: config.healthcheck.interval_at_start(),
            placement: topology.place(container, labels.port),
            stops_by: None,
            stop_signal: if config.stop_signal.is_empty() {
                Some(Signal::SIGTERM)
            } else {
                signal(&config.stop_signal)
            },
            stop_timeout: Duration::from_secs(stop_seconds),
            labels,
        }))
    }

    /// The engine reports every signal as `kill`, also one that reloads a configuration.
    pub(super) fn note_signal(&mut self, number: &str) {
        if signal(number).is_some_and(|signal| signal == Signal::SIGKILL || Some(signal) == self.stop_signal)
        {
            self.stops_by = Some(Instant::now() + self.stop_timeout + KILL_DELAY);
        }
    }

    pub(super) fn is_unhealthy(&self) -> bool {
        self.health == HealthStatus::Unhealthy
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stops_by.is_some_and(|deadline| Instant::now() < deadline)
    }
}

/// Parses `3`, `quit` or `SIGQUIT`.
fn signal(text: &str) -> Option<Signal> {
    match text.parse::<i32>() {
        Ok(number) => number.try_into().ok(),
        Err(_) => format!("SIG{}", text.to_ascii_uppercase().trim_start_matches("SIG")).parse().ok(),
    }
}

impl View {
    /// Returns the containers that run, and that a gateway can reach.
    pub(super) fn reachable(&self) -> impl Iterator<Item = (&Arc<Labelled>, &Placement)> {
        let running = self.containers.values().filter(|container| container.is_running);
        running.filter_map(|container| Some((container, container.placement.as_ref()?)))
    }

    /// Returns true if the run is known to be over, paused or out of reach.
    pub(super) fn has_ended(&self, run: &Run) -> bool {
        match self.containers.get(&run.container_id) {
            Some(container) => {
                container.run != *run || !container.is_running || container.placement.is_none()
            }
            None => self.is_complete && !self.unusable.contains_key(&run.container_id),
        }
    }
}
