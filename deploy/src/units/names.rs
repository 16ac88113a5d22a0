//! Derives the names of units and users from namespaces and versions, which allow more characters.

use std::path::{Path, PathBuf};

use kenger_types::{NamespaceName, ServiceVersion};
use sha2::{Digest, Sha256};

pub(super) const PREFIX: &str = "kenger-app-";
/// systemd's limit for the name of a user.
const USER_MAX_BYTES: usize = 31;
const VERSION_MAX_BYTES: usize = 64;
const HASH_DIGITS: usize = 8;

/// Returns a unit's name without `.service`. As an instance name, it has the drop-ins of `kenger-app-NAMESPACE@.service`.
pub(super) fn unit(namespace: &NamespaceName, version: &ServiceVersion) -> String {
    let is_allowed = |char: char| char.is_ascii_alphanumeric() || "._-".contains(char);
    format!("{PREFIX}{namespace}@{}", fit(version.as_str(), VERSION_MAX_BYTES, is_allowed))
}

/// Returns how the names of all units of a namespace begin.
pub(super) fn unit_prefix(namespace: &NamespaceName) -> String {
    unit(namespace, &ServiceVersion::none())
}

/// Returns the slice into which systemd puts these units, see "Default Dependencies" in `systemd.service(5)`.
pub(super) fn slice(namespace: &NamespaceName) -> String {
    format!("system-{}.slice", format!("{PREFIX}{namespace}").replace('-', r"\x2d"))
}

pub(super) fn state_directory(namespace: &NamespaceName) -> PathBuf {
    Path::new("/var/lib").join(user(namespace))
}

pub(super) fn cache_directory(namespace: &NamespaceName) -> PathBuf {
    Path::new("/var/cache").join(user(namespace))
}

pub(super) fn runtime_directory(namespace: &NamespaceName) -> PathBuf {
    Path::new("/run").join(user(namespace))
}

/// Returns the file by which the versions of a worker [take turns](crate::run::turn).
pub(super) fn turn_file(namespace: &NamespaceName, worker: &str) -> PathBuf {
    runtime_directory(namespace).join(format!(".worker-{worker}"))
}

/// Returns the name of a namespace's user, and of its directories.
pub(super) fn user(namespace: &NamespaceName) -> String {
    let is_allowed = |char: char| char.is_ascii_alphanumeric() || "_-".contains(char);
    format!("{PREFIX}{}", fit(namespace.as_str(), USER_MAX_BYTES - PREFIX.len(), is_allowed))
}

/// Returns the text if it fits. Otherwise its allowed characters are followed by a hash, so that names stay distinct.
fn fit(text: &str, max_bytes: usize, is_allowed: impl Fn(char) -> bool) -> String {
    if text.len() <= max_bytes && text.chars().all(&is_allowed) {
        return text.to_owned();
    }

    let start = text.chars().map(|char| if is_allowed(char) { char } else { '_' });
    let start: String = start.take(max_bytes - HASH_DIGITS - 1).collect();
    format!("{start}-{:.HASH_DIGITS$}", format!("{:x}", Sha256::digest(text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_valid_and_distinct() {
        let unit = |version: &str| unit(&"shop".parse().unwrap(), &version.parse().unwrap());
        assert_eq!(unit("1.2-rc_1"), "kenger-app-shop@1.2-rc_1");
        assert!(unit("../a b$%é").starts_with("kenger-app-shop@.._a_b___-"));
        assert_ne!(unit("1+2"), unit("1/2"));

        let user = |namespace: &str| user(&namespace.parse().unwrap());
        assert_eq!(user("shop"), "kenger-app-shop");
        assert_eq!(user(&"a".repeat(64)).len(), USER_MAX_BYTES);
        assert_ne!(user("a.b"), user("a_b"));
    }
}
