//! Checks that systemd can prepare an application's state and cache directories.

use super::definition::Definition;
use super::names;
use crate::machine::systemd;
use crate::{CommandError, Result};

/// Rejects a directory that is a symbolic link, unless this systemd accepts that. Version 252 does not, and then also fails to run the
/// hook that ends the restarts of a new unit. The application's user must exist.
pub(super) async fn check(definition: &Definition) -> Result<()> {
    let namespace = &definition.unit.namespace;
    let directories = [
        ("StateDirectory", names::state_directory(namespace)),
        ("CacheDirectory", names::cache_directory(namespace)),
    ];

    for (setting, link) in directories {
        let Ok(target) = link.read_link() else { continue };
        // As a companion, it has the application's drop-ins.
        let unit = format!("--unit={}", definition.unit.companion(&format!("check-{}", std::process::id())));
        let user = format!("--property=User={}", definition.user());
        let directory = format!("--property={setting}={}", names::user(namespace));
        let arguments =
            ["--quiet", "--collect", "--service-type=oneshot", &unit, &user, &directory, "/bin/true"];

        if systemd::run("systemd-run", &arguments).await.is_err() {
            let target = link.canonicalize().unwrap_or(target);
            return Err(CommandError::Conflict(format!(
                "{link} is a symbolic link to {target}, with which systemd does not start {namespace}. Replace it with an empty \
                 directory and a bind mount: add `{target} {link} none bind 0 0` to /etc/fstab, and run `mount {link}`",
                link = link.display(),
                target = target.display()
            )));
        }
    }
    Ok(())
}
