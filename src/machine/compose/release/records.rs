//! What the releases of a service remember, in the volume `releases`.

use serde::{Deserialize, Serialize};

use super::checks::Findings;
use super::previous::Previous;
use super::service::Service;
use crate::machine::Result;
use crate::machine::compose::container::Container;
use crate::machine::compose::context::{Context, Record};

pub(super) struct Records {
    /// What the last successful release has replaced.
    pub(super) previous: Record<Option<Previous>>,
    /// Is written before a release touches a container, and removed when it has succeeded or is undone.
    pub(super) unfinished: Record<Option<Unfinished>>,
    /// `kenger-release shop || kenger-release shop --rollback` must not undo the last good release.
    pub(super) failed: Record<bool>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Unfinished {
    /// The way back.
    pub(super) previous: Previous,
    /// The checks that the old version has failed, or `None` if it was not asked.
    pub(super) findings: Option<Findings>,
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
        })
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
