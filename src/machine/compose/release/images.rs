//! Keeps the images of a service's last two versions. A tag lets them survive a rebuild of their own tag, and `docker image prune`.

use super::service::Service;
use crate::machine::Result;
use crate::machine::compose::container::Container;
use crate::machine::terminal::say;

/// The version that serves, until a release has succeeded.
pub(super) const CURRENT: &str = "current";
pub(super) const PREVIOUS: &str = "previous";

/// Fails if the image no longer exists.
pub(super) async fn tag(service: &Service<'_>, image: &str, role: &str) -> Result<()> {
    let tag = format!("localhost/kenger-{role}:{}.{}", service.project.name, service.name);
    service.host.docker_quietly(&["tag", image, &tag]).await.map(drop)
}

/// Returns the id of an image from which the container can be created again.
///
/// The containerd store drops an image when its tag is rebuilt, although containers use it, and `docker commit` then fails too. So
/// the container's files become a new image. That also preserves files that Compose has copied in, if it `needs_own_files`.
pub(super) async fn secure(
    service: &Service<'_>,
    container: &Container,
    needs_own_files: bool,
) -> Result<String> {
    if !needs_own_files && service.host.image(&container.image).await.is_ok() {
        return Ok(container.image.clone());
    }
    say(&format!("saving the files of {} as an image, to be able to go back", container.name()));
    service.host.snapshot(container.id()).await
}
