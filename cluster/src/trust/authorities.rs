//! Keeps the unsealed CAs in step with the applied state.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kenger_state::{Command, Proposal, State};
use kenger_tls::{Authority, SecretId};
use tokio::sync::watch;

use super::keyring::Keyring;
use super::record::AuthorityRecord;
use super::report::{SealState, TrustReport};
use super::vault::Vault;
use crate::config::MemberConfig;
use crate::env::Env;
use crate::error::StartError;
use crate::secret::PeerSecret;

pub(crate) struct Authorities {
    keyring: Keyring,
    is_enabled: bool,
    has_previous_secret: bool,
    /// The version of the record that was unsealed last.
    version: AtomicU64,
    unsealed: watch::Sender<Vec<Arc<Authority>>>,
    seal: watch::Sender<SealState>,
}

impl Authorities {
    /// The data directory must be locked. Blocks.
    pub(crate) fn open(env: &Env, config: &MemberConfig) -> Result<Self, StartError> {
        Ok(Self {
            keyring: Keyring::open(&*env.disk_io().disk, config)?,
            is_enabled: env.uses_tls(),
            has_previous_secret: config.previous_peer_secret.is_some(),
            version: AtomicU64::new(0),
            unsealed: watch::Sender::default(),
            seal: watch::Sender::new(SealState::Missing),
        })
    }

    /// Takes note of an applied state. Cheap unless the record has changed.
    pub(crate) fn observe(&self, state: &State) {
        let version = state.resource_version::<AuthorityRecord>();
        if self.version.swap(version, Ordering::Relaxed) != version {
            let (authorities, seal) = self.unseal(state);
            self.unsealed.send_replace(authorities);
            self.seal.send_replace(seal);
        }
    }

    /// Returns the CAs of a state, the older one first.
    pub(crate) fn unseal(&self, state: &State) -> (Vec<Arc<Authority>>, SealState) {
        match AuthorityRecord::read(state).map(|stored| self.keyring.unseal(&stored.value)) {
            None => (Vec::new(), SealState::Missing),
            Some(None) => (Vec::new(), SealState::Locked),
            Some(Some((all, secret))) if *secret == self.keyring.current => (all, SealState::Current),
            Some(Some((all, _))) => (all, SealState::Earlier),
        }
    }

    pub(crate) fn seal(&self, authorities: &[Arc<Authority>]) -> Result<AuthorityRecord, kenger_tls::Error> {
        AuthorityRecord::seal(authorities, self.keyring.current.keys())
    }

    pub(crate) fn vault<'a>(&'a self, state: &'a State) -> Vault<'a> {
        Vault { keyring: &self.keyring, state }
    }

    pub(crate) fn has_earlier_secret(&self) -> bool {
        self.keyring.secrets().count() > 1
    }

    /// Removes CAs and keys that cannot be unsealed from the first state of a new cluster, whose leader then creates a CA.
    pub(crate) fn drop_if_locked(&self, state: &mut State, now_ms: u64) {
        if self.unseal(state).1 == SealState::Locked
            && let Ok(delete) = AuthorityRecord::delete()
        {
            tracing::warn!(
                "the restored CA is sealed with another peer secret; the cluster gets a new CA and pin"
            );
            state.apply(&Proposal::new(now_ms, delete));
        }

        let locked = self.vault(state).discard_locked();
        if !locked.is_empty() {
            tracing::warn!(
                count = locked.len(),
                "restored keys are sealed with another peer secret; see `kengerctl cert list`"
            );
            state.apply(&Proposal::new(now_ms, Command::write_resources(locked)));
        }
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Vec<Arc<Authority>>> {
        self.unsealed.subscribe()
    }

    pub(crate) fn seal_state(&self) -> SealState {
        *self.seal.borrow()
    }

    /// Returns the secret with which this member seals. A generated one may stem from an earlier start.
    pub(crate) fn secret(&self) -> &PeerSecret {
        &self.keyring.current
    }

    /// Identifies the secret with which this member seals.
    pub(crate) fn secret_id(&self) -> SecretId {
        self.keyring.current.keys().id()
    }

    /// Returns `None` until there is a CA.
    pub(crate) fn report(&self) -> Option<TrustReport> {
        let seal = self.seal_state();
        (seal != SealState::Missing).then(|| TrustReport {
            secret: self.secret_id(),
            has_previous_secret: self.has_previous_secret,
            seal,
        })
    }

    /// Returns true until the cluster has a CA. False in a simulation, which gets none.
    pub(crate) fn is_pending(&self) -> bool {
        self.is_enabled && self.seal_state() == SealState::Missing
    }

    /// Waits until the cluster has a CA.
    pub(crate) async fn created(&self) {
        let _ = self.seal.subscribe().wait_for(|seal| *seal != SealState::Missing).await;
    }
}
