//! Starts the services again that had exited, such as a migration on which nothing depends. As `docker compose up`, it awaits none.

use super::companions::{self, Companions};
use crate::Result;
use crate::containers::release::project::service::Service;
use crate::process::terminal::warn;

/// How far the released service has come.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Moment {
    BeforeStart,
    Started,
    Ready,
}

/// Those that have yet to start, each with the earliest moment that its `depends_on` allows.
#[derive(Default)]
pub(crate) struct OneShots(Vec<(String, Moment)>);

impl OneShots {
    /// Leaves out those that an interrupted command has started, unless they have failed.
    pub(crate) async fn prepare(service: &Service<'_>, companions: &Companions) -> Result<Self> {
        let mut pending = Vec::new();
        for name in &companions.one_shots {
            let containers = service.containers_of(name).await?;
            if containers.iter().all(|container| container.has_started() && !container.has_failed())
                && service.would_recreate(name, Some(containers.len().max(1))).await == Some(false)
            {
                continue;
            }

            let needs = |other: &str| service.project.depends_on(name, other);
            let moment = if companions::needs_health(service, name) {
                Moment::Ready
            } else if needs(service.name) || companions.followers().into_iter().any(needs) {
                Moment::Started
            } else {
                Moment::BeforeStart
            };
            pending.push((name.clone(), moment));
        }
        Ok(Self(pending))
    }

    pub(crate) fn precede_service(&self) -> bool {
        self.0.iter().any(|(_, moment)| *moment == Moment::BeforeStart)
    }

    /// A failure is only a warning.
    pub(crate) async fn start(&mut self, service: &Service<'_>, now: Moment) {
        let due = Vec::from_iter(self.0.extract_if(.., |(_, moment)| *moment <= now).map(|(name, _)| name));
        if let Err(error) = companions::update(service, &due).await {
            warn(&format!("{} did not start: {}", due.join(", "), error.describe().0));
        }
    }
}
