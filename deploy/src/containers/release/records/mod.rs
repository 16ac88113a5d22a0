//! What the releases of a service remember, in the volume `releases`.
//!
//! [`previous`] describes the replaced containers, and [`images`] keeps their images.

pub(super) mod archive;
pub(super) mod images;
pub(super) mod previous;

use std::collections::BTreeSet;

use kenger_types::gateway::VersionTraffic;
use kenger_types::{Revision, ServiceVersion};
use serde::{Deserialize, Serialize};

use self::images::Saved;
use self::previous::Previous;
use super::docker::service::Service;
use super::project::definition::Order;
use crate::Result;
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
    pub(super) undone: Record<Vec<ServiceVersion>>,
    pub(super) saved: Saved,
    /// The order about which the operator was last advised.
    pub(super) advised: Record<Option<Order>>,
    /// The rollout that a release has paused for its one-shots. The registry does not tell that from an operator's pause.
    pub(super) paused: Record<Option<Revision>>,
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
    /// No job and no container of a newer version has run since the recorded ones have served. Since release 0.13.
    #[serde(default)]
    pub(super) is_untouched: bool,
    /// The ids of the containers that it replaces, which may be those of an earlier attempt. Since release 0.13.
    #[serde(default)]
    pub(super) outgoing: Vec<String>,
}

impl Records {
    pub(super) fn open(context: &Context, project: &str, service: &str) -> Result<Self> {
        let name = format!("{project}.{service}");
        Ok(Self {
            previous: context.record(&format!("previous.{name}"))?,
            unfinished: context.record(&format!("unfinished.{name}"))?,
            failed: context.record(&format!("failed.{name}"))?,
            undone: context.record(&format!("undone.{name}"))?,
            advised: context.record(&format!("advised.{name}"))?,
            paused: context.record(&format!("paused.{name}"))?,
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

    /// Returns the ids of all images that the records name.
    pub(super) fn image_ids(&self, service: &Service<'_>) -> Result<BTreeSet<String>> {
        let records =
            self.unfinished.get().iter().map(|unfinished| &unfinished.previous).chain(self.previous.get());
        let records = records.flat_map(|record| record.with_companions(service.name));
        records.map(|(_, record)| Ok(record.model()?.image)).collect()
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
}
