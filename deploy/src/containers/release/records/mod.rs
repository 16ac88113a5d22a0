//! What the releases of a service remember, in the volume `releases`.
//!
//! [`previous`] describes the replaced containers, and [`images`] keeps their images.

pub(super) mod archive;
pub(super) mod images;
pub(super) mod previous;

use std::collections::BTreeSet;

use kenger_types::ServiceVersion;
use kenger_types::gateway::VersionTraffic;
use serde::{Deserialize, Serialize};

use self::images::Saved;
use self::previous::Previous;
use super::project::definition::Order;
use super::project::service::Service;
use crate::Result;
use crate::containers::container::Container;
use crate::containers::context::{Context, Record};

const UNDONE_MAX: usize = 32;

/// Failed checks, such as `GET /cart responds with 500`.
pub(super) type Findings = BTreeSet<String>;

pub(super) struct Records {
    /// What the last successful release has replaced.
    pub(super) previous: Record<Option<Previous>>,
    /// Is written before a release touches a container, and removed when it has succeeded or is undone.
    pub(super) unfinished: Record<Option<Unfinished>>,
    /// `kenger-release shop || kenger-release shop --rollback` must not undo the last good release.
    pub(super) failed: Record<bool>,
    /// The versions that `--rollback` has undone, the latest first. A stop-first release may leave no rollout that would tell.
    undone: Record<Vec<ServiceVersion>>,
    pub(super) saved: Saved,
    /// The order about which the operator was last advised.
    pub(super) advised: Record<Option<Order>>,
    pub(super) last_one_shots: Record<Option<LastOneShots>>,
}

/// Those of the last release that had any, whatever has become of it. Their containers may not show that they are one-shots.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct LastOneShots {
    pub(super) version: ServiceVersion,
    pub(super) names: Vec<String>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Unfinished {
    /// The way back.
    pub(super) previous: Previous,
    /// The checks that the old version has failed, or `None` if it was not asked.
    pub(super) findings: Option<Findings>,
    /// The requests that it has served, or `None` if they are unknown.
    #[serde(default)]
    pub(super) traffic: Option<VersionTraffic>,
    /// The id of the new version's image.
    pub(super) image: String,
}

impl Records {
    pub(super) fn open(context: &Context, service: &Service<'_>) -> Result<Self> {
        let name = format!("{}.{}", service.project.name, service.name);
        Ok(Self {
            previous: context.record(&format!("previous.{name}"))?,
            unfinished: context.record(&format!("unfinished.{name}"))?,
            failed: context.record(&format!("failed.{name}"))?,
            undone: context.record(&format!("undone.{name}"))?,
            advised: context.record(&format!("advised.{name}"))?,
            last_one_shots: context.record(&format!("one-shots.{name}"))?,
            saved: context.record(&format!("saved.{name}"))?,
        })
    }

    /// Returns the companions of the unfinished release.
    pub(super) fn companions(&self) -> Vec<String> {
        self.unfinished
            .get()
            .iter()
            .flat_map(|unfinished| unfinished.previous.companions.keys().cloned())
            .collect()
    }

    /// Returns the one-shots of the unfinished release.
    pub(super) fn one_shots(&self) -> Vec<String> {
        self.unfinished.get().iter().flat_map(|unfinished| unfinished.previous.one_shots.clone()).collect()
    }

    pub(super) fn is_undone(&self, version: &ServiceVersion) -> bool {
        self.undone.get().contains(version)
    }

    pub(super) fn set_undone(&mut self, version: &ServiceVersion, is_undone: bool) -> Result<()> {
        let others = self.undone.get().iter().filter(|other| *other != version);
        self.undone
            .set(is_undone.then_some(version).into_iter().chain(others).take(UNDONE_MAX).cloned().collect())
    }

    /// Removes the saved images to which no way back leads.
    pub(super) async fn remove_unused_images(&mut self, service: &Service<'_>) -> Result<()> {
        let unfinished = self
            .unfinished
            .get()
            .iter()
            .flat_map(|unfinished| unfinished.previous.with_companions(service.name));
        // After a release, `--rollback` restores no container into which Compose copies files.
        let finished = self.previous.get().iter().flat_map(|previous| previous.with_companions(service.name));
        let finished = finished.filter(|(name, _)| service.other(name).copied_file().is_none());

        let needed: Result<BTreeSet<_>> =
            unfinished.chain(finished).map(|(_, record)| Ok(record.model()?.image)).collect();
        images::remove_unused(service, &mut self.saved, &needed?).await
    }

    /// Forgets an unfinished release of which no container is left, as after a `docker compose up` of a third version.
    pub(super) async fn forget_superseded(
        &mut self,
        service: &Service<'_>,
        existing: &[Container],
    ) -> Result<()> {
        let Some(Unfinished { previous, image, .. }) = self.unfinished.get() else { return Ok(()) };
        for container in existing {
            // A build may have dropped the image, without which the version is unknown.
            let version = service.version_of(container).await.ok();
            let is_new =
                container.image == *image && version.is_none_or(|version| version == previous.replaced_by);
            if is_new || previous.describes(container) {
                return Ok(());
            }
        }
        self.unfinished.set(None)
    }
}
