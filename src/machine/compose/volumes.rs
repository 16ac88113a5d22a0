//! The files in the volumes of `docker-compose.yml`.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use kenger_deploy::machine::layout::{Access, Layout, failed};
use kenger_deploy::{Result, eventually};

pub(super) const MEMBER_SECRETS: &str = "/secrets/member";
pub(super) const GATEWAY_SECRETS: &str = "/secrets/gateway";
pub(super) const PEER_SECRET: &str = "/secrets/member/peer-secret";
/// Exists during a rotation.
pub(super) const PREVIOUS_PEER_SECRET: &str = "/secrets/member/previous-peer-secret";
pub(super) const ADMIN_TOKEN: &str = "/secrets/member/token";
/// The members that this machine has joined.
pub(super) const JOIN: &str = "/secrets/member/join";
/// These two are issued by the cluster, so the members of all machines accept them.
pub(super) const AGENT_TOKEN: &str = "/secrets/agent/token";
pub(super) const ISSUED_GATEWAY_TOKEN: &str = "/secrets/gateway/issued-token";
/// In a member's data directory. If the secrets are ever lost, this data must not get the public defaults.
pub(super) const HAS_SECRETS: &str = "compose-has-secrets";

const LOCK_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn layout() -> Layout {
    Layout::Directory(MEMBER_SECRETS.into())
}

/// `docker compose restart` runs both services concurrently.
pub(super) async fn lock() -> Result<File> {
    eventually(LOCK_TIMEOUT, async || layout().lock("setup")).await
}

/// Returns the members' data directories that have this file.
pub(super) fn members_with(file: &str) -> Vec<PathBuf> {
    let directories = fs::read_dir("/members").into_iter().flatten().flatten();
    directories.map(|entry| entry.path()).filter(|path| path.join(file).exists()).collect()
}

/// A file that cannot be read is an error, so that it is not replaced like a missing one.
pub(super) fn read(path: &str) -> Result<Option<String>> {
    let text = fs::exists(path).and_then(|exists| exists.then(|| fs::read_to_string(path)).transpose());
    Ok(text.map_err(failed(Path::new(path)))?.map(|text| text.trim().to_owned()))
}

pub(super) fn write(path: &str, text: &str) -> Result<()> {
    layout().write(Path::new(path), &format!("{text}\n"), Access::Owner)
}

pub(super) fn remove(path: &str) -> Result<()> {
    if fs::exists(path)? { fs::remove_file(path).map_err(failed(Path::new(path))) } else { Ok(()) }
}
