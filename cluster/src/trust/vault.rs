//! Private keys other than the CA's: those of certificates, of pending ACME orders and of the ACME account. Also
//! the settings of the webhook and of deployed applications.
//!
//! They are sealed with the secret that seals the CA, which every member has even during a rotation. The CA is resealed
//! after them, so its [`SealState`](super::SealState) stands for all keys.

use std::collections::BTreeMap;

use kenger_state::{ResourceWrite, State};
use kenger_tls::SealedText;
use kenger_types::certificate::CERTIFICATES_MAX;
use kenger_types::inventory::VersionSettings;
use kenger_types::resource::{Descriptor, Kind, Quota, Scope, Visibility};
use kenger_types::{Invalid, NamespaceName, ServiceVersion};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::keyring::Keyring;
use super::record::AuthorityRecord;
use super::report::LOCKED;
use crate::secret::PeerSecret;

/// Maximum number of keys in one command. At the maximum size of a spec, they fill half of a batch.
const RESEAL_BATCH_KEYS: usize = 16;

/// Sealed JSON. It opens only under the name of its resource.
#[derive(Serialize, Deserialize)]
pub(crate) struct SealedKey {
    sealed: SealedText,
}

impl Kind for SealedKey {
    const NAME: &str = "sealed-key";
    /// A key for each certificate and for its pending order, the account's, and the webhook's settings.
    const DESCRIPTOR: Descriptor = Descriptor::new(
        Scope::Cluster,
        Visibility::Internal,
        Quota { count: 2 * CERTIFICATES_MAX + 2, bytes: 32 << 20 },
    );
}

/// The settings of an application's versions.
pub type AppSettings = BTreeMap<ServiceVersion, VersionSettings>;

/// A separate kind, so that applications cannot fill the quota of keys. It opens under the name of the kind, because its
/// namespace can be renamed.
#[derive(Serialize, Deserialize)]
pub(crate) struct SealedSettings(SealedKey);

impl Kind for SealedSettings {
    const NAME: &str = "sealed-settings";
    const DESCRIPTOR: Descriptor =
        Descriptor::new(Scope::Namespace, Visibility::Internal, Quota { count: 10_000, bytes: 64 << 20 });
}

/// The sealed keys of one state.
pub(crate) struct Vault<'a> {
    pub(super) keyring: &'a Keyring,
    pub(super) state: &'a State,
}

impl Vault<'_> {
    /// Fails if [`Vault::put`] would, whatever the key is.
    pub(crate) fn check_writable(&self) -> Result<(), Invalid> {
        self.sealing_secret().map(drop)
    }

    /// Returns the write that stores a key.
    pub(crate) fn put(&self, name: &str, key: &impl Serialize) -> Result<ResourceWrite, Invalid> {
        let json = serde_json::to_string(key).map_err(|error| Invalid(error.to_string()))?;
        ResourceWrite::put(name, &seal(self.sealing_secret()?, name, &json)?)
    }

    /// Returns `None` if there is no such key, and an error if this member cannot open it.
    pub(crate) fn get<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, Invalid> {
        let Some(stored) = self.state.resource::<SealedKey>(name) else { return Ok(None) };
        let (json, _) = self.unseal(name, &stored.value).ok_or_else(|| {
            Invalid(format!(
                "the key {name:?} is sealed with another peer secret; see `kengerctl tls status`"
            ))
        })?;
        serde_json::from_str(&json).map(Some).map_err(|_| Invalid(format!("the key {name:?} is corrupt")))
    }

    /// Returns `None` if there are none, or if their secret is lost.
    pub(crate) fn app_settings(&self, ns: &NamespaceName) -> Option<AppSettings> {
        let SealedSettings(sealed) = self.state.resource(ns.as_str())?.value;
        serde_json::from_str(&self.unseal(SealedSettings::NAME, &sealed)?.0).ok()
    }

    /// Returns the write that replaces the settings of this state.
    pub(crate) fn put_app_settings(
        &self,
        ns: &NamespaceName,
        settings: &AppSettings,
    ) -> Result<ResourceWrite, Invalid> {
        if settings.is_empty() {
            return ResourceWrite::delete::<SealedSettings>(ns.as_str());
        }

        let json = serde_json::to_string(settings).map_err(|error| Invalid(error.to_string()))?;
        let sealed = SealedSettings(seal(self.sealing_secret()?, SealedSettings::NAME, &json)?);
        let seen =
            self.state.resource::<SealedSettings>(ns.as_str()).map(|stored| stored.record.mod_revision);
        Ok(ResourceWrite::put(ns.as_str(), &sealed)?.if_revision(seen.unwrap_or_default()))
    }

    /// Seals a string for a client. Unlike a key, it may be sealed with a public secret.
    pub(crate) fn seal_text(&self, name: &str, text: &str) -> Option<String> {
        let (_, secret) = self.keyring.unseal(&AuthorityRecord::read(self.state)?.value)?;
        SealedText::new(secret.keys(), name, text).ok().map(|sealed| sealed.0)
    }

    pub(crate) fn unseal_text(&self, name: &str, sealed: String) -> Option<String> {
        self.unseal(name, &SealedKey { sealed: SealedText(sealed) }).map(|(text, _)| text)
    }

    /// Returns the writes that move all keys from earlier secrets to the current one, a batch for each command.
    pub(crate) fn reseal(&self) -> Result<Vec<Vec<ResourceWrite>>, Invalid> {
        let resealed = |name: &str, key: &SealedKey| {
            let (json, secret) = self.unseal(name, key)?;
            (*secret != self.keyring.current).then(|| seal(&self.keyring.current, name, &json))
        };

        let mut writes = Vec::new();
        for stored in self.state.resources::<SealedKey>() {
            let name = stored.record.key.name.as_str();
            if let Some(key) = resealed(name, &stored.value) {
                writes.push(ResourceWrite::put(name, &key?)?.if_revision(stored.record.mod_revision));
            }
        }
        for stored in self.state.resources::<SealedSettings>() {
            if let Some(key) = resealed(SealedSettings::NAME, &stored.value.0) {
                let write = ResourceWrite::put(stored.record.key.name.as_str(), &SealedSettings(key?))?;
                writes.push(write.if_revision(stored.record.mod_revision));
            }
        }
        Ok(writes.chunks(RESEAL_BATCH_KEYS).map(<[_]>::to_vec).collect())
    }

    /// Returns the writes that delete the keys that no secret opens. Their certificates stay, so that gateways keep
    /// serving them from their caches.
    pub(crate) fn discard_locked(&self) -> Vec<ResourceWrite> {
        (self.state.resources::<SealedKey>())
            .filter(|stored| self.unseal(stored.record.key.name.as_str(), &stored.value).is_none())
            .filter_map(|stored| ResourceWrite::delete::<SealedKey>(stored.record.key.name.as_str()).ok())
            .collect()
    }

    fn unseal(&self, name: &str, key: &SealedKey) -> Option<(String, &PeerSecret)> {
        self.keyring.secrets().find_map(|secret| Some((key.sealed.unseal(secret.keys(), name)?, secret)))
    }

    fn sealing_secret(&self) -> Result<&PeerSecret, Invalid> {
        // A previous secret still admits peers.
        if self.keyring.secrets().any(PeerSecret::is_public) {
            let message = "`peer_secret` or `previous_peer_secret` is built in or a placeholder, so anyone could obtain \
                           private keys; first rotate to a random secret (`openssl rand -hex 32`)";
            return Err(Invalid(message.to_owned()));
        }

        let authority = AuthorityRecord::read(self.state)
            .ok_or_else(|| Invalid("the cluster has not created its CA yet; try again".to_owned()))?;
        let (_, secret) = self.keyring.unseal(&authority.value).ok_or_else(|| Invalid(LOCKED.to_owned()))?;
        Ok(secret)
    }
}

/// Unseals an application's settings in a backup, with this secret.
pub fn app_settings(secret: PeerSecret, state: &State, ns: &NamespaceName) -> Option<AppSettings> {
    Vault { keyring: &Keyring { current: secret, earlier: Vec::new() }, state }.app_settings(ns)
}

fn seal(secret: &PeerSecret, name: &str, json: &str) -> Result<SealedKey, Invalid> {
    let sealed = SealedText::new(secret.keys(), name, json).map_err(|error| Invalid(error.to_string()))?;
    Ok(SealedKey { sealed })
}
