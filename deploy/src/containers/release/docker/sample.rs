//! Finds out what Compose makes of the file, before anything changes. Only a container shows that for certain.
//!
//! The sample is a container of `docker compose run`. Unlike a further replica, it can exist beside a `container_name`. And if this
//! command is killed, `docker compose up` does not prefer it, with its empty volumes, to the container that has the data.

use std::path::Path;

use super::service::Service;
use crate::containers::container::{Container, Mount};
use crate::containers::release::project::definition::Volume;
use crate::{CommandError, Result};

/// `run` has no flag that only creates. The engine does not start a container whose user is unknown.
const UNKNOWN_USER: &str = "--user=kenger-sample-never-starts";

/// Creates a container of the service, describes it, and removes it. Pulls or builds the image as `up` would. `all` are the project's
/// containers. The description may have another user than the file.
pub(crate) async fn take(service: &Service<'_>, all: &[Container]) -> Result<Container> {
    match service.host.is_old_script && !service.definition.post_start.is_empty() {
        true => from_replica(service).await,
        false => from_one_off(service, all).await,
    }
}

async fn from_one_off(service: &Service<'_>, all: &[Container]) -> Result<Container> {
    let host = service.host;
    let name = format!("{}-{}-kenger-sample", service.project.name, service.name);
    let remove = ["rm", "--force", "--volumes", &name];
    if all.iter().any(|container| container.name() == name) {
        host.docker_unchecked(&remove).await?;
    }

    let named = Vec::from_iter(named_volumes(service));
    let stand_ins = Vec::from_iter(named.iter().filter_map(|(volume, _)| stand_in(volume)));
    let mut run = vec!["run", "--detach", "--no-deps", "--quiet-pull", UNKNOWN_USER, "--name", &name];
    run.extend(stand_ins.iter().flat_map(|stand_in| ["--volume", stand_in]));
    run.push(service.name);
    let run = service.flags.command(&run);
    let output = if service.definition.post_start.is_empty() {
        host.docker_unchecked(&run).await?
    } else {
        // To run the hooks, Compose would wait for ever for the container to start.
        host.docker_until_created(&name, &run).await?
    };

    let Some(mut sample) = host.inspect_existing::<Container>("container", &[&name]).await?.pop() else {
        return Err(CommandError::RolloutFailed(format!(
            "cannot create a container of {}:\n{output}",
            service.name
        )));
    };
    host.docker(&remove).await?;

    for (volume, source) in named {
        let is_stand_in = |mount: &&mut Mount| Path::new(&mount.destination) == Path::new(&volume.target);
        if let Some(mount) = sample.mounts.iter_mut().find(is_stand_in) {
            source.clone_into(&mut mount.name);
            mount.is_writable = volume.is_writable_data();
        }
    }
    Ok(sample)
}

/// Returns the `--volume` that keeps the engine from filling an empty volume from the image, and from changing its owner.
fn stand_in(volume: &Volume) -> Option<String> {
    match &volume.source {
        _ if volume.options.nocopy => None,
        // The target may be a file, from which the engine could not fill an anonymous volume.
        Some(source) if !volume.options.subpath.is_empty() => {
            Some(format!("{source}:{}:nocopy", volume.target))
        }
        _ => Some(volume.target.clone()),
    }
}

/// Returns each with the engine's name. `--volume` cannot express a path with a colon.
fn named_volumes<'a>(service: &'a Service<'_>) -> impl Iterator<Item = (&'a Volume, &'a str)> {
    let volumes = service
        .definition
        .volumes
        .iter()
        .filter(|volume| volume.kind == "volume" && !volume.target.contains(':'));
    volumes.filter_map(|volume| Some((volume, service.project.source_of(volume)?)))
}

/// For a script that cannot end `docker compose run`. It works for all services that release 0.7 has accepted.
async fn from_replica(service: &Service<'_>) -> Result<Container> {
    let sample = service.create_beside(&service.containers().await?, 1, &[]).await?.remove(0);
    service.host.docker(&["rm", "--volumes", sample.id()]).await?;
    Ok(sample)
}
