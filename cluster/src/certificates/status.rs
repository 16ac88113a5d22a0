//! Describes certificates and ACME for `cert list`, the dashboard and metrics.

use kenger_state::{State, Typed};
use kenger_types::certificate::{
    AcmeStatus, Certificate, CertificateList, CertificateState, CertificateStatus, Source,
};
use kenger_types::gateway::{Gateway, WithDiagnostics};
use kenger_types::{GatewayName, Timestamp};

use super::host::Host;
use super::inventory::{Inventory, Upload};
use super::record::{ACCOUNT_KEY, AcmeConfig, acme_name, has_key};
use super::schedule;

const LOST_KEY: &str = "its key was sealed with another peer secret, so only gateways that have cached it can serve it; replace it";
const LOST_ACCOUNT: &str =
    "the ACME account was sealed with another peer secret; run `kengerctl acme enable` again";

type Gateways = [WithDiagnostics<Gateway>];

pub fn acme_status(state: &State) -> AcmeStatus {
    let mut status = AcmeStatus::default();
    if let Some(Typed { value: config, .. }) = AcmeConfig::read(state) {
        status.account = has_key(state, ACCOUNT_KEY).then_some(config.account);
        status.enabled = config.enabled && status.account.is_some();
        status.settings = Some(config.settings);
    }
    status
}

/// Lists all certificates, and while ACME is enabled, the routed hosts that lack one.
pub fn list(state: &State, gateways: &Gateways, now: Timestamp) -> CertificateList {
    let Inventory { config, hosts, uploads, .. } = Inventory::read(state, now);

    let mut list = CertificateList::default();
    list.certificates.extend(uploads.into_iter().map(|upload| of_upload(upload, now)));
    list.certificates.extend(hosts.values().filter_map(|host| of_host(host, config.as_ref(), gateways, now)));
    list.certificates.sort_by(|a, b| a.name.cmp(&b.name));
    for status in &mut list.certificates {
        status
            .missing_on
            .extend(status.certificate.iter().flat_map(|certificate| lacking(certificate, gateways)));
    }

    list.warnings.extend(gateways.iter().filter_map(gateway_warning));
    if config.is_none() && AcmeConfig::read(state).is_some_and(|stored| stored.value.enabled) {
        list.warnings.push(LOST_ACCOUNT.to_owned());
    }
    list
}

/// Returns the names of the uploads that need no renewal, because ACME takes over all their routed hosts.
pub fn superseded_uploads(state: &State, now: Timestamp) -> Vec<String> {
    let Inventory { config, hosts, uploads, .. } = Inventory::read(state, now);
    // The hosts of other groups are unknown.
    if config.is_none_or(|config| !config.value.settings.groups.is_empty()) {
        return Vec::new();
    }

    let is_superseded = |certificate: &Certificate| {
        let covered =
            || hosts.values().filter(|host| !host.groups.is_empty() && certificate.covers(&host.name));
        !certificate.default && covered().next().is_some() && covered().all(|host| host.obstacle.is_none())
    };
    let ending = uploads.into_iter().filter(|upload| schedule::expiry_warning(&upload.certificate) <= now);
    ending.filter(|upload| is_superseded(&upload.certificate)).map(|upload| upload.name).collect()
}

fn of_upload(Upload { name, certificate, has_key }: Upload, now: Timestamp) -> CertificateStatus {
    let mut status = CertificateStatus::new(name, Source::Uploaded, by_expiry(&certificate, now));
    if !has_key {
        status.state = CertificateState::Failing;
        status.detail = Some(LOST_KEY.to_owned());
    } else if status.state != CertificateState::Valid {
        status.detail =
            Some("it was uploaded; replace it with `kengerctl cert add`, or delete it".to_owned());
    }
    status.certificate = Some(certificate);
    status
}

fn of_host(
    host: &Host,
    config: Option<&Typed<AcmeConfig>>,
    gateways: &Gateways,
    now: Timestamp,
) -> Option<CertificateStatus> {
    let mut status = match config {
        Some(config) if host.is_wanted(now) => of_managed(host, config, gateways, now),
        _ => of_unmanaged(host, config.is_some(), now)?,
    };
    status.certificate.clone_from(&host.certificate);
    Some(status)
}

fn of_managed(
    host: &Host,
    config: &Typed<AcmeConfig>,
    gateways: &Gateways,
    now: Timestamp,
) -> CertificateStatus {
    let backoff = host.backoff(config, now);
    let next_order_at = host.next_order_at(config, now);
    let is_due = next_order_at.is_none_or(|time| time <= now);
    let is_blocked = is_due && !host.has_gateway(gateways);

    let state = match &host.certificate {
        Some(certificate) if certificate.not_after < now => CertificateState::Expired,
        _ if backoff.is_some() => CertificateState::Failing,
        Some(_) if is_due => CertificateState::Renewing,
        Some(_) => CertificateState::Valid,
        None => CertificateState::Pending,
    };

    let mut status = CertificateStatus::new(acme_name(&host.name), Source::Acme, state);
    status.next_order_at = next_order_at;
    status.failures = backoff.map_or(0, |backoff| backoff.failures);
    status.last_error = backoff.map(|backoff| backoff.error.clone());
    status.detail = (host.groups.first().filter(|_| is_blocked)).map(|group| {
        format!(
            "waiting for a gateway of the group {group:?} with `--http`, which the CA must reach on port 80"
        )
    });
    status
}

fn of_unmanaged(host: &Host, is_enabled: bool, now: Timestamp) -> Option<CertificateStatus> {
    let (state, detail) = match &host.certificate {
        None if is_enabled && host.is_needed(now) => (CertificateState::Ineligible, host.obstacle?),
        None => return None,
        Some(_) if host.groups.is_empty() => {
            (CertificateState::Unused, "no route needs it; it is deleted when it expires")
        }
        Some(_) if !host.is_needed(now) => {
            (CertificateState::Unused, "an uploaded certificate is served instead")
        }
        Some(_) if !host.has_key => (CertificateState::Failing, LOST_KEY),
        Some(certificate) => (
            by_expiry(certificate, now),
            host.obstacle.unwrap_or("not renewed until `kengerctl acme enable`"),
        ),
    };

    let mut status = CertificateStatus::new(acme_name(&host.name), Source::Acme, state);
    status.detail = Some(detail.to_owned());
    Some(status)
}

fn by_expiry(certificate: &Certificate, now: Timestamp) -> CertificateState {
    if certificate.not_after < now {
        CertificateState::Expired
    } else if schedule::expiry_warning(certificate) <= now {
        CertificateState::Expiring
    } else {
        CertificateState::Valid
    }
}

fn lacking(certificate: &Certificate, gateways: &Gateways) -> impl Iterator<Item = GatewayName> {
    gateways.iter().filter_map(|gateway| {
        let ingress = gateway.diagnostics.ingress.as_ref()?;
        let lacks_all = ingress.keys_held == 0 && ingress.keys_missing > 0;
        (lacks_all || ingress.missing.contains(&certificate.fingerprint)).then(|| gateway.name.clone())
    })
}

fn gateway_warning(gateway: &WithDiagnostics<Gateway>) -> Option<String> {
    let ingress = gateway.diagnostics.ingress.as_ref().filter(|ingress| ingress.keys_missing > 0)?;
    let total = ingress.keys_missing.saturating_add(ingress.keys_held);
    Some(format!(
        "gateway {} lacks {} of {total} keys: {}",
        gateway.name,
        ingress.keys_missing,
        ingress.key_error.as_ref()?
    ))
}
