//! The secrets with which a member seals and unseals the CAs.
//!
//! A single member without a configured secret seals with a generated one, which it keeps in its data directory.
//! Once a secret is configured, that file only unseals, so the pin survives when the cluster grows.

use std::io;
use std::sync::Arc;

use kenger_state::State;
use kenger_tls::Authority;
use kenger_types::trust::Pin;

use super::record::AuthorityRecord;
use crate::config::MemberConfig;
use crate::env::{Disk, Env};
use crate::error::StartError;
use crate::secret::PeerSecret;
use crate::storage::files;

/// The file in the data directory with the generated secret.
pub const GENERATED_SECRET_FILE: &str = "generated-secret";

pub(super) struct Keyring {
    /// Seals and unseals.
    pub(super) current: PeerSecret,
    /// Only unseal.
    pub(super) earlier: Vec<PeerSecret>,
}

impl Keyring {
    /// Stores a generated secret durably, unless there is one already. The directory must be locked. Blocks.
    pub(super) fn open(disk: &dyn Disk, config: &MemberConfig) -> Result<Self, StartError> {
        let stored = read_generated(disk, config)?;
        if stored.is_none() && config.peer_secret.is_generated() {
            files::replace_file(
                disk,
                &config.data_dir,
                GENERATED_SECRET_FILE,
                config.peer_secret.normalized(),
            )
            .map_err(|error| unusable(config, &error))?;
        }
        Ok(Self::new(config, stored))
    }

    fn new(config: &MemberConfig, mut stored: Option<PeerSecret>) -> Self {
        let generated = stored.take_if(|_| config.peer_secret.is_generated());
        Self {
            current: generated.unwrap_or_else(|| config.peer_secret.clone()),
            earlier: config.previous_peer_secret.iter().cloned().chain(stored).collect(),
        }
    }

    /// Returns the current secret, then the earlier ones.
    pub(super) fn secrets(&self) -> impl Iterator<Item = &PeerSecret> {
        std::iter::once(&self.current).chain(&self.earlier)
    }

    /// Returns the CAs, and the secret that has opened them.
    pub(super) fn unseal(&self, record: &AuthorityRecord) -> Option<(Vec<Arc<Authority>>, &PeerSecret)> {
        self.secrets().find_map(|secret| Some((record.unseal(secret.keys())?, secret)))
    }
}

/// What becomes of the CA when a member founds a cluster with the state of another one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Inheritance {
    /// The state has no CA.
    None,
    /// The new cluster has these pins, the newest first.
    Kept(Vec<Pin>),
    /// The member cannot unseal the CA, so the new cluster has another pin.
    Replaced,
}

/// Predicts the [`Inheritance`] for a member that does not run, and changes nothing. Blocks.
///
/// # Errors
/// The generated secret cannot be read.
pub fn inheritance(env: &Env, config: &MemberConfig, state: &State) -> Result<Inheritance, StartError> {
    let Some(stored) = AuthorityRecord::read(state) else { return Ok(Inheritance::None) };
    let keyring = Keyring::new(config, read_generated(&*env.disk_io().disk, config)?);
    let Some((authorities, _)) = keyring.unseal(&stored.value) else { return Ok(Inheritance::Replaced) };
    Ok(Inheritance::Kept(authorities.iter().rev().map(|authority| authority.pin()).collect()))
}

fn read_generated(disk: &dyn Disk, config: &MemberConfig) -> Result<Option<PeerSecret>, StartError> {
    match disk.read(&config.data_dir.join(GENERATED_SECRET_FILE)) {
        Ok(bytes) => Ok((!bytes.trim_ascii().is_empty()).then(|| PeerSecret::new(&bytes))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(unusable(config, &error)),
    }
}

fn unusable(config: &MemberConfig, error: &io::Error) -> StartError {
    StartError::data_dir(&config.data_dir, format!("{GENERATED_SECRET_FILE}: {error}"))
}
