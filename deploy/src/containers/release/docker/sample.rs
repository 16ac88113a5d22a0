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
const REMOVE: &[&str] = &["rm", "--force", "--volumes"];

/// Creates a container of the service, describes it, and removes it. Pulls or builds the image as `up` would. `all` are the project's
/// containers. The description may have another user than the file.
pub(crate) async fn take(service: &Service<'_>, all: &[Container]) -> Result<Container> {
    let named = Vec::from_iter(named_volumes(service));
    let stand_ins = Vec::from_iter(named.iter().filter_map(|(volume, _)| stand_in(volume)));
    let flags = Vec::from_iter(stand_ins.iter().flat_map(|stand_in| ["--volume", stand_in]));
    let mut sample = create(service, all, &flags).await?;
    service.host.docker(&[REMOVE, &[sample.name()]].concat()).await?;

    for (volume, source) in named {
        let is_stand_in = |mount: &&mut Mount| Path::new(&mount.destination) == Path::new(&volume.target);
        if let Some(mount) = sample.mounts.iter_mut().find(is_stand_in) {
            source.clone_into(&mut mount.name);
            mount.is_writable = volume.is_writable_data();
        }
    }
    Ok(sample)
}

/// Creates a container of the service, lets the engine mount its volumes, and removes it.
pub(crate) async fn try_mounts(service: &Service<'_>, all: &[Container]) -> Result<()> {
    let container = create(service, all, &[]).await?;
    let mounted = service.host.mount_volumes(container.id()).await;
    service.host.docker(&[REMOVE, &[container.name()]].concat()).await?;
    mounted
}

/// `flags` are those of `run`.
async fn create(service: &Service<'_>, all: &[Container], flags: &[&str]) -> Result<Container> {
    let host = service.host;
    let name = format!("{}-{}-kenger-sample", service.project.name, service.name);
    if all.iter().any(|container| container.name() == name) {
        host.docker_unchecked(&[REMOVE, &[&name]].concat()).await?;
    }

    let run = ["run", "--detach", "--no-deps", "--quiet-pull", UNKNOWN_USER, "--name", &name];
    let run = service.model.command(&[&run, flags, &[service.name]].concat());
    let output = if service.definition.post_start.is_empty() {
        host.docker_unchecked(&run).await?
    } else {
        // To run the hooks, Compose would wait for ever for the container to start.
        host.docker_until_created(&name, &run).await?
    };

    host.inspect_existing("container", &[&name]).await?.pop().ok_or_else(|| {
        CommandError::RolloutFailed(format!("cannot create a container of {}:\n{output}", service.name))
    })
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
