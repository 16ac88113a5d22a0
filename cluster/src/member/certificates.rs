//! The part of a [`Member`]'s interface that changes certificates and hands out their keys. Callers pass a
//! [`Member::read_barrier`] first, and each write is conditional on what was read.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use kenger_state::{Actor, Command, Proposal, ResourceWrite, State};
use kenger_types::Revision;
use kenger_types::certificate::{
    ACME_PREFIX, AcmeChallenge, AcmeEnable, AcmeStatus, Certificate, CertificateAdd, CertificateAdded,
    CertificateKey, CertificateStatus, Fingerprint,
};

use super::Member;
use crate::acme;
use crate::certificates::inventory::Inventory;
use crate::certificates::record::{
    AcmeConfig, HostRecord, PROBE, acme_name, certificate_key, remove_certificate,
};
use crate::certificates::{acme_status, list, upload};
use crate::error::CertificateError::{self, Rejected};
use crate::trust::Vault;

impl Member {
    /// Stores an uploaded certificate, and seals its key.
    pub async fn add_certificate(
        &self,
        request: &CertificateAdd,
        actor: Actor,
    ) -> Result<(Revision, CertificateAdded), CertificateError> {
        let state = self.state();
        let (added, writes) = upload::prepare(&state, &self.vault(&state), request, self.wall_clock())?;
        Ok((self.write(writes, actor).await?, added))
    }

    /// Deletes a certificate and its key, and returns its last status.
    pub async fn delete_certificate(
        &self,
        name: &str,
        actor: Actor,
    ) -> Result<(Revision, CertificateStatus), CertificateError> {
        let state = self.state();
        let now = self.wall_clock();
        let all = list(&state, &[], now);
        let status = (all.find(name).filter(|status| status.certificate.is_some())).ok_or_else(|| {
            Rejected(format!("there is no certificate {name:?}; see `kengerctl cert list`"))
        })?;

        let hosts = Inventory::read(&state, now).hosts;
        let writes = match status.name.strip_prefix(ACME_PREFIX).and_then(|host| hosts.get(host)) {
            Some(host) => host.remove()?,
            None => remove_certificate(&status.name)?,
        };
        Ok((self.write(writes, actor).await?, status.clone()))
    }

    /// Has the leader order a host's certificate now, even during a backoff or while an upload covers the host. An
    /// order that has failed before is replaced unless it can be completed. Returns the status before the attempt.
    pub async fn renew_certificate(
        &self,
        name: &str,
        actor: Actor,
    ) -> Result<CertificateStatus, CertificateError> {
        let now = self.wall_clock();
        let state = self.state();
        let inventory = Inventory::read(&state, now);
        let name = name.trim_start_matches(ACME_PREFIX).trim_end_matches('.').to_ascii_lowercase();
        if inventory.config.is_none() {
            return Err(Rejected(
                "ACME is off; run `kengerctl acme enable`, or upload a certificate with `kengerctl cert add`"
                    .to_owned(),
            ));
        }

        let unrouted = || {
            Rejected(format!(
                "no route has the host {name:?}; see `kengerctl route list` and `kengerctl acme status`"
            ))
        };
        let host = inventory.hosts.get(&name).filter(|host| !host.groups.is_empty()).ok_or_else(unrouted)?;
        if let Some(obstacle) = host.obstacle {
            return Err(Rejected(format!("{name}: {obstacle}")));
        }

        let gateways = self.gateways().await.unwrap_or_default();
        let writes = host.put(&HostRecord { is_requested: true, ..host.expedited_record() })?;
        let (_, requested) = self.write_and_apply(&state, writes, actor).await?;
        list(&requested, &gateways, now).find(&acme_name(&name)).cloned().ok_or_else(unrouted)
    }

    /// Unseals chains and keys. Leaves out those that the cluster does not have.
    pub fn certificate_keys(
        &self,
        fingerprints: &[Fingerprint],
    ) -> Result<Vec<CertificateKey>, CertificateError> {
        let state = self.state();
        let mut keys = BTreeMap::new();
        for stored in
            state.resources::<Certificate>().filter(|stored| fingerprints.contains(&stored.value.fingerprint))
        {
            let key = self.vault(&state).get(&certificate_key(stored.record.key.name.as_str()))?;
            keys.extend(key.map(|key| (stored.value.fingerprint, key)));
        }
        Ok(keys.into_values().collect())
    }

    /// Registers with a CA from this member, and lets the leader order from it.
    pub fn enable_acme<'a>(
        &'a self,
        request: &'a AcmeEnable,
        actor: Actor,
    ) -> BoxFuture<'a, Result<(Revision, AcmeStatus), CertificateError>> {
        Box::pin(async move {
            let (settings, external) = acme::settings::check(request)?;
            let state = self.state();
            let env = &self.parts().leader.env;
            let writes =
                acme::account::enable(env, &state, &self.vault(&state), settings, external.as_ref()).await?;

            let (revision, enabled) = self.write_and_apply(&state, writes, actor).await?;
            Ok((revision, acme_status(&enabled)))
        })
    }

    /// Stops orders and renewals. Certificates and the account stay.
    pub async fn disable_acme(&self, actor: Actor) -> Result<(Revision, AcmeStatus), CertificateError> {
        let state = self.state();
        let Some(stored) = AcmeConfig::read(&state) else {
            return Ok((state.revision(), AcmeStatus::default()));
        };

        let config = AcmeConfig { enabled: false, ..stored.value };
        let writes = vec![config.put(&state)?, ResourceWrite::delete::<AcmeChallenge>(PROBE)?];
        let (revision, disabled) = self.write_and_apply(&state, writes, actor).await?;
        Ok((revision, acme_status(&disabled)))
    }

    /// Encrypts a string that every member can open under the same name. Returns base64; `None` without a usable CA.
    pub fn seal_text(&self, name: &str, text: &str) -> Option<String> {
        self.vault(&self.state()).seal_text(name, text)
    }

    /// Opens the result of [`Member::seal_text`].
    pub fn unseal_text(&self, name: &str, sealed: String) -> Option<String> {
        self.vault(&self.state()).unseal_text(name, sealed)
    }

    fn vault<'a>(&'a self, state: &'a State) -> Vault<'a> {
        self.parts().replica.authorities.vault(state)
    }

    /// Also returns `seen` with the writes applied. This member's state may still lack them, or already have later ones.
    async fn write_and_apply(
        &self,
        seen: &State,
        writes: Vec<ResourceWrite>,
        actor: Actor,
    ) -> Result<(Revision, State), CertificateError> {
        let mut after = seen.clone();
        after.apply(&Proposal::new(self.wall_clock().unix_ms(), Command::write_resources(writes.clone())));
        Ok((self.write(writes, actor).await?, after))
    }

    async fn write(&self, writes: Vec<ResourceWrite>, actor: Actor) -> Result<Revision, CertificateError> {
        Ok(self.propose(Command::write_resources(writes), actor).await?.revision)
    }
}
