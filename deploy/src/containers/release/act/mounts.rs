//! Tries the new mounts in a throwaway container, so that one that cannot be mounted fails before anything has stopped or migrated.

use serde_json::{Value, json};

use super::attempt::Attempt;
use crate::containers::release::docker::sample;
use crate::containers::release::project::definition::Volume;
use crate::{CommandError, Result};

/// The service that the model gets for this.
const SERVICE: &str = "kenger-mounts";

pub(super) async fn test(attempt: &Attempt<'_>) -> Result<()> {
    let service = attempt.service();
    let project = &service.project;
    let running = attempt.seen.containers.iter().filter(|container| container.is_running());
    let in_use = Vec::from_iter(running.flat_map(|container| &container.mounts));
    let is_new = |volume: &&Volume| {
        project.source_of(volume).is_some_and(|source| !in_use.iter().any(|mount| mount.has_source(source)))
    };

    let definitions = attempt.plan.created().filter_map(|name| project.services.get(name));
    let volumes = definitions.flat_map(|definition| &definition.volumes).filter(is_new);
    let mounts = Vec::from_iter(volumes.enumerate().filter_map(|(index, volume)| harmless(volume, index)));
    if mounts.is_empty() {
        return Ok(());
    }

    let definition = json!({
        "image": project.image_of(service.name),
        "platform": service.definition.platform,
        "pull_policy": "never",
        "entrypoint": ["none"],
        "network_mode": "none",
        "volumes": mounts,
    });
    let mut throwaway = service.other(SERVICE);
    throwaway.model = service.model.set(service.host, SERVICE, definition).await?;
    sample::try_mounts(&throwaway, &attempt.seen.containers).await.map_err(|error| {
        CommandError::RolloutFailed(format!(
            "a volume cannot be mounted, so nothing was changed: {}",
            error.describe().0
        ))
    })
}

/// Returns a mount of the same source that fills no volume, or `None` if the source cannot be missing.
fn harmless(volume: &Volume, index: usize) -> Option<Value> {
    // The model escapes this character.
    let source = volume.source.as_ref()?.replace('$', "$$");
    let mut mount = json!({"type": volume.kind, "source": source, "target": format!("/kenger/{index}")});
    match volume.kind.as_str() {
        "volume" => mount["volume"] = json!({"nocopy": true}),
        // Without options, it depends on the release of Compose whether the directory is created.
        "bind" if volume.bind.is_none() => {}
        "bind" if volume.bind.as_ref()?.create_host_path == Some(false) => mount["bind"] = json!(volume.bind),
        _ => return None,
    }
    Some(mount)
}
