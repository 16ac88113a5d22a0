//! Finds out what Compose makes of the file, before anything changes. Only a container shows that for certain.
//!
//! The sample is a container of `docker compose run`. Unlike a further replica, it can exist beside a `container_name`. And if this
//! command is killed, `docker compose up` does not prefer it, with its empty volumes, to the container that has the data.

use super::service::Service;
use crate::containers::container::Container;
use crate::process::terminal::remark;
use crate::{CommandError, Result};

/// `run` has no flag that only creates. The engine does not start a container whose user is unknown.
const UNKNOWN_USER: &str = "--user=kenger-sample-never-starts";

/// Returns the description of a container that would replace the `existing` ones. Pulls or builds the image as `up` would.
pub(crate) async fn take(service: &Service<'_>, existing: &[Container]) -> Result<Container> {
    let host = service.host;
    let image = service.project.image_of(service.name);
    if host.image(&image).await.is_err() {
        announce_fetch(&image);
    }

    let mut sample = if host.is_old_script && !service.definition.post_start.is_empty() {
        from_replica(service, existing).await?
    } else {
        from_one_off(service).await?
    };

    // Where a container would get a new anonymous volume, Compose gives it whatever its predecessor has there.
    for mount in sample.mounts.iter_mut().filter(|mount| service.project.is_anonymous_volume(mount)) {
        if let Some(inherited) = existing.first().and_then(|old| old.mount_at(&mount.destination)) {
            *mount = inherited.clone();
        }
    }
    Ok(sample)
}

pub(crate) fn announce_fetch(image: &str) {
    remark(&format!("pulling or building {image}"));
}

async fn from_one_off(service: &Service<'_>) -> Result<Container> {
    let host = service.host;
    let name = format!("{}-{}-kenger-sample", service.project.name, service.name);
    let remove = ["rm", "--force", "--volumes", &name];
    host.docker_unchecked(&remove).await?;
    let run = ["run", "--detach", "--no-deps", "--quiet-pull", UNKNOWN_USER, "--name", &name, service.name];
    let run = service.flags.command(&run);
    let output = if service.definition.post_start.is_empty() {
        host.docker_unchecked(&run).await?
    } else {
        // To run the hooks, Compose would wait for ever for the container to start.
        host.docker_until_created(&name, &run).await?
    };

    let Some(mut sample) = host.containers(&[format!("name=^/?{name}$")]).await?.pop() else {
        return Err(CommandError::RolloutFailed(format!(
            "cannot create a container of {}:\n{output}",
            service.name
        )));
    };
    host.docker(&remove).await?;

    sample.config.user = match service.definition.user.as_str() {
        "" => host.image(&sample.image).await?.config.user,
        user => user.to_owned(),
    };
    Ok(sample)
}

/// For a script that cannot end `docker compose run`. It works for all services that release 0.7 has accepted.
async fn from_replica(service: &Service<'_>, existing: &[Container]) -> Result<Container> {
    let sample = service.create_one_more(existing, &[]).await?;
    service.host.docker(&["rm", "--volumes", sample.id()]).await?;
    Ok(sample)
}
