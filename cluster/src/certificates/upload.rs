//! Validates and names an uploaded certificate.

use std::collections::BTreeSet;

use kenger_state::{ResourceWrite, State};
use kenger_tls::Identity;
use kenger_types::certificate::{Certificate, CertificateAdd, CertificateAdded, Source};
use kenger_types::{Invalid, Revision, Timestamp};

use super::record::{certificate_key, remove_certificate};
use super::succession::{Rival, name_of};
use crate::error::CertificateError;
use crate::trust::Vault;

/// That of a wildcard for the longest domain.
const NAME_MAX_BYTES: usize = 255;
/// Maximum size of a chain as PEM. Sealed together with its key, it must fit into a spec.
const CHAIN_MAX_BYTES: usize = 32 << 10;

/// Returns the result of an upload, and the writes that store it.
pub(crate) fn prepare(
    state: &State,
    vault: &Vault<'_>,
    request: &CertificateAdd,
    now: Timestamp,
) -> Result<(CertificateAdded, Vec<ResourceWrite>), CertificateError> {
    let identity = read(&request.pem, now).map_err(|error| CertificateError::invalid("pem", error))?;
    let mut certificate = identity.describe(Source::Uploaded);
    let rivals = rivals(state, vault, &identity, &certificate);
    let name = match &request.name {
        Some(name) => check_name(name.as_str())?,
        None => default_name(state, &rivals, &certificate)?,
    };

    // Gateways would keep serving these. A name in the request asks to keep all other uploads.
    let (superseded, preferred): (Vec<_>, Vec<_>) = rivals
        .iter()
        .filter(|rival| rival.name != name && !rival.hosts_won(&certificate, now).is_empty())
        .partition(|rival| request.name.is_none() && rival.is_succeeded_by(&certificate));

    let previous = state.resource::<Certificate>(&name);
    let revision = previous.as_ref().map_or(Revision(0), |previous| previous.record.mod_revision);
    let was_default = previous.as_ref().is_some_and(|previous| previous.value.default)
        || superseded.iter().any(|rival| rival.certificate.default);
    certificate.default = request.default.unwrap_or(was_default);

    let is_replacement = previous.is_some() || !superseded.is_empty();
    let preferred: Vec<_> = preferred.into_iter().filter(|rival| rival.has_same_algorithm).collect();
    if request.name.is_none() && !is_replacement && !certificate.default {
        check_served(&preferred, &certificate, now)?;
    }

    let mut writes = vec![ResourceWrite::put(&name, &certificate)?.if_revision(revision)];
    // Sealing is randomized, so a job that repeats the same upload would fill the audit log.
    let key = identity.export();
    if vault.get(&certificate_key(&name)).ok().flatten().as_ref() != Some(&key) {
        writes.push(vault.put(&certificate_key(&name), &key)?);
    }
    for rival in &superseded {
        writes.extend(remove_certificate(&rival.name)?);
    }
    if certificate.default {
        writes.extend(clear_other_defaults(state, &name, &superseded)?);
    }

    let mut warnings = identity.warnings();
    warnings.extend(
        superseded.iter().map(|rival| format!("this also replaces the certificate {:?}", rival.name)),
    );
    warnings.extend(preferred.iter().map(|rival| {
        let hosts = rival.hosts_won(&certificate, now).join(", ");
        format!(
            "gateways prefer the certificate {:?} for {hosts}, until it expires or you delete it",
            rival.name
        )
    }));
    Ok((CertificateAdded::new(name, certificate, is_replacement, warnings), writes))
}

/// Returns the uploads that cover a host of the new certificate.
fn rivals(state: &State, vault: &Vault<'_>, identity: &Identity, new: &Certificate) -> Vec<Rival> {
    let algorithm = identity.certified_key().key.algorithm();
    let algorithm_of = |name: &str| {
        let key = vault.get(&certificate_key(name)).ok()??;
        Some(kenger_tls::certified_key(&key).ok()?.key.algorithm())
    };

    (state.resources::<Certificate>())
        .filter(|other| other.value.source == Source::Uploaded)
        .filter(|other| new.names.iter().any(|host| other.value.covers(host)))
        .map(|other| {
            let name = other.record.key.name.to_string();
            let has_same_algorithm = algorithm_of(&name) == Some(algorithm);
            Rival { name, certificate: other.value, has_same_algorithm }
        })
        .collect()
}

/// Fails if other uploads take precedence for every host.
fn check_served(preferred: &[&Rival], new: &Certificate, now: Timestamp) -> Result<(), CertificateError> {
    let lost: BTreeSet<_> = preferred.iter().flat_map(|rival| rival.hosts_won(new, now)).collect();
    match preferred.first().filter(|_| new.names.iter().all(|host| lost.contains(host.as_str()))) {
        None => Ok(()),
        Some(Rival { name, .. }) => Err(CertificateError::Rejected(format!(
            "gateways would keep serving the certificate {name:?}, which expires later; replace it with `--name '{name}'`, or \
             give another name to keep both"
        ))),
    }
}

fn read(pem: &str, now: Timestamp) -> Result<Identity, Invalid> {
    let identity = Identity::from_pem_at(pem, now)?;
    identity.check_usable(now)?;

    match identity.export().chain.len() {
        ..=CHAIN_MAX_BYTES => Ok(identity),
        bytes => Err(Invalid(format!(
            "the chain has {bytes} bytes, more than {CHAIN_MAX_BYTES}; use certificates with fewer names"
        ))),
    }
}

/// Names become metric labels.
fn check_name(name: &str) -> Result<String, CertificateError> {
    if name.len() > NAME_MAX_BYTES
        || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"*._-".contains(&byte))
    {
        let message =
            format!("{name:?} must have 1 to {NAME_MAX_BYTES} of the characters A-Z a-z 0-9 * . _ -");
        return Err(CertificateError::invalid("name", message));
    }
    Ok(name.to_owned())
}

/// Names a certificate as the one that it reissues, or else after its first host, unless it would then replace one that serves more
/// hosts.
fn default_name(
    state: &State,
    rivals: &[Rival],
    certificate: &Certificate,
) -> Result<String, CertificateError> {
    let name = certificate.names.first().map(|host| name_of(host)).unwrap_or_default();
    let reissued =
        rivals.iter().filter(|rival| rival.has_hosts_of(certificate) && rival.is_succeeded_by(certificate));
    if let Some(rival) = reissued.max_by_key(|rival| (rival.has_same_algorithm, rival.name == name)) {
        return Ok(rival.name.clone());
    }

    let previous = state.resource::<Certificate>(&name);

    match previous.iter().flat_map(|previous| &previous.value.names).find(|host| !certificate.covers(host)) {
        None => Ok(name),
        Some(host) => Err(CertificateError::Rejected(format!(
            "this would replace the certificate {name:?}, which also covers {host}; confirm with `--name '{name}'`, or \
             give another name to keep both"
        ))),
    }
}

fn clear_other_defaults(
    state: &State,
    name: &str,
    removed: &[&Rival],
) -> Result<Vec<ResourceWrite>, Invalid> {
    (state.resources::<Certificate>())
        .filter(|other| other.value.default && other.record.key.name.as_str() != name)
        .filter(|other| removed.iter().all(|rival| rival.name != other.record.key.name.as_str()))
        .map(|mut other| {
            other.value.default = false;
            Ok(ResourceWrite::put(other.record.key.name.as_str(), &other.value)?
                .if_revision(other.record.mod_revision))
        })
        .collect()
}
