//! Keeps the images of a service's last two versions. A tag lets them survive a rebuild of their own tag, and `docker image prune`.

use std::collections::BTreeSet;
use std::io::Write;

use crate::Result;
use crate::containers::container::Container;
use crate::containers::context::Record;
use crate::containers::release::docker::service::Service;
use crate::process::env::host_name;
use crate::process::terminal::{say, warn};

/// The version that serves, until a release has succeeded.
pub(crate) const CURRENT: &str = "current";
pub(crate) const PREVIOUS: &str = "previous";
/// The version that the last release has planned.
pub(crate) const NEXT: &str = "next";
/// `docker diff` also lists these after a file in them has come and gone.
const SCRATCH_DIRECTORIES: [&str; 3] = ["/run", "/tmp", "/var/tmp"];
/// The names of the directories in which servers keep the locks of one run.
const LOCK_DIRECTORIES: [&str; 4] = ["run", "tmp", "lock", "locks"];

/// The ids of the images that [`save`] has made, and that still exist.
pub(crate) type Saved = Record<BTreeSet<String>>;

/// Fails if the image no longer exists.
pub(crate) async fn tag(service: &Service<'_>, image: &str, role: &str) -> Result<()> {
    let tag = format!("localhost/kenger-{role}:{}.{}", service.project.name, service.name);
    service.host.docker_quietly(&["tag", image, &tag]).await.map(drop)
}

pub(crate) async fn keep(service: &Service<'_>, container: &Container, role: &str) {
    if tag(service, &container.image, role).await.is_err() {
        warn(&format!("cannot keep the image of {} for --rollback", container.name()));
    }
}

/// Makes an image of a container's files, and returns its id. This can take minutes.
///
/// The containerd store drops an image when its tag is rebuilt, although containers use it, and `docker commit` then fails too.
/// The new image also preserves the files that Compose has copied in, if it `needs_own_files`.
pub(crate) async fn save(
    service: &Service<'_>,
    container: &Container,
    needs_own_files: bool,
    saved: &mut Saved,
) -> Result<String> {
    let host = service.host;
    say(&format!(
        "saving the files of {} as an image, to be able to go back. This can take minutes, in which the old version keeps running",
        container.name()
    ));
    let changes = host.docker(&["diff", container.id()]).await.unwrap_or_default();
    // The root file system is read-only.
    let mut list = tempfile::NamedTempFile::new_in("/dev/shm")?;
    list.write_all(leftovers(&changes, needs_own_files).join("\n").as_bytes())?;

    // This command runs in a container, whose host name is its id.
    let own = host_name();
    let list = list.path().to_string_lossy();
    let filter = ["exec", "--interactive", &own, "kenger", "compose", "filter-archive", &list];
    let image = host.snapshot(container.id(), &filter).await?;
    saved.set(saved.get().iter().cloned().chain([image.clone()]).collect())?;
    Ok(image)
}

/// Returns the paths that a new container must not find, such as the pid file of a running server. `changes` is the output of
/// `docker diff`.
fn leftovers(changes: &str, needs_own_files: bool) -> Vec<&str> {
    let added = changes.lines().filter_map(|line| line.strip_prefix("A "));
    if !needs_own_files && !has_altered_its_image(changes) {
        return added.collect();
    }

    let directories = BTreeSet::from_iter(added.clone().filter_map(|path| Some(path.rsplit_once('/')?.0)));
    added.filter(|path| marks_a_run(path) && !directories.contains(path)).collect()
}

/// Elsewhere than in [`LOCK_DIRECTORIES`], a lock file is meant to last. An application without its `install.lock` installs itself again.
fn marks_a_run(path: &str) -> bool {
    let path = path.to_ascii_lowercase();
    let Some((directory, name)) = path.rsplit_once('/') else { return false };
    match Vec::from_iter(name.split(|character: char| !character.is_alphanumeric()))[..] {
        [.., "pid"] | [.., "pid" | "sock", "lock"] => true,
        [.., "lock"] => {
            !name.contains("install") && directory.split('/').any(|part| LOCK_DIRECTORIES.contains(&part))
        }
        _ => false,
    }
}

/// Returns true if the container has deleted or changed a file of its image. Nothing can undo that, so it may need what it has added:
/// it may have moved the file, or noted in it that its installation is complete.
fn has_altered_its_image(changes: &str) -> bool {
    // A directory is listed as changed if anything in it is.
    let parents =
        BTreeSet::from_iter(changes.lines().filter_map(|line| Some(line.get(2..)?.rsplit_once('/')?.0)));
    let is_file = |path: &str| !parents.contains(path) && !SCRATCH_DIRECTORIES.contains(&path);
    changes.lines().any(|line| line.starts_with("D ") || line.strip_prefix("C ").is_some_and(is_file))
}

/// Removes the saved images that are not `needed`, and that no container uses. They may contain secrets.
pub(crate) async fn remove_unused(
    service: &Service<'_>,
    saved: &mut Saved,
    needed: &BTreeSet<String>,
) -> Result<()> {
    let host = service.host;
    for image in saved.get() - needed {
        if host.has_image(&image).await? {
            if !host.containers(&[format!("ancestor={image}")]).await?.is_empty() {
                continue;
            }
            // It may have both tags.
            host.docker(&["image", "rm", "--force", &image]).await?;
        }
        saved.set(saved.get() - &BTreeSet::from([image]))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_image_lacks_what_the_running_server_has_left() {
        let changes =
            "C /app\nA /app/RUNNING_PID\nA /app/clock\nA /run/lock\nA /run/lock/.X99-lock\nA /secret\nC /tmp";
        let markers = ["/app/RUNNING_PID", "/run/lock/.X99-lock"];
        assert_eq!(
            leftovers(changes, false),
            ["/app/RUNNING_PID", "/app/clock", "/run/lock", "/run/lock/.X99-lock", "/secret"]
        );
        assert_eq!(leftovers(changes, true), markers);
        assert_eq!(leftovers(&format!("{changes}\nD /app/moved"), false), markers);
        assert_eq!(leftovers(&format!("{changes}\nC /yarn.lock"), false), markers);
    }

    #[test]
    fn a_saved_installation_keeps_its_lock_files() {
        let kept = "A /app/data/install.lock\nA /app/tmp/Installed.LOCK\nA /app/composer.lock\nA /setup.lock";
        let changes = format!("C /app/config.php\n{kept}\nA /app/tmp/server.lock\nA /app/db.sock.lock");
        assert_eq!(leftovers(&changes, false), ["/app/tmp/server.lock", "/app/db.sock.lock"]);
    }
}
