//! Keeps a release to the images of its plan while a tag moves, as by the build for the next release.

use std::collections::BTreeSet;

use serde_json::json;

use super::attempt::Attempt;
use crate::containers::container::short_id;
use crate::containers::release::records::images;
use crate::containers::version;
use crate::process::terminal::warn;
use crate::{CommandError, Result};

/// The containerd store drops an image when its last tag moves.
pub(super) async fn keep_planned(attempt: &Attempt<'_>) {
    let Attempt { plan, seen, .. } = attempt;
    let mut kept = BTreeSet::new();
    for name in plan.created() {
        if let Some(id) = seen.snapshot.image_id_of(name).filter(|id| kept.insert(*id)) {
            // If it is gone already, `pin` says so.
            let _ = images::tag(&attempt.service().other(name), id, images::NEXT).await;
        }
    }
}

/// Precedes the creation of a service's containers. If its tag has moved, Compose gets another name for the planned image.
pub(super) async fn pin(attempt: &mut Attempt<'_>, name: &str) -> Result<()> {
    let service = attempt.service();
    let Some(planned) = attempt.seen.snapshot.image_id_of(name).filter(|_| service.model.is_frozen) else {
        return Ok(());
    };
    let image = service.project.image_of(name);
    if service.host.images(&[image.clone()].into()).await?.iter().any(|present| present.id == *planned) {
        return Ok(());
    }

    // The tag is part of the version.
    let id = short_id(planned.trim_start_matches("sha256:"));
    let alias = format!("localhost/kenger-planned/{id}:{}", version::tag(&image));
    service.host.docker_quietly(&["tag", planned, &alias]).await.map_err(|_| {
        CommandError::RolloutFailed(format!(
            "the image {image} was replaced or removed since the plan was made; run this command again"
        ))
    })?;
    if attempt.aliases.insert(alias.clone()) {
        warn(&format!(
            "{image} has changed since the plan, which continues; to release it, run this command again"
        ));
    }
    service.model.set(service.host, name, json!({"image": alias})).await.map(drop)
}

/// The tag of [`keep_planned`] remains.
pub(super) async fn remove_aliases(attempt: &Attempt<'_>) {
    for alias in &attempt.aliases {
        let _ = attempt.service().host.docker_quietly(&["image", "rm", alias]).await;
    }
}
