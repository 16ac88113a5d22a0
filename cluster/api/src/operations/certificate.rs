//! The certificates of gateways, their private keys, and ACME.

use kenger_cluster::{CertificateError, certificates};
use kenger_types::ErrorCode;
use kenger_types::certificate::{
    AcmeEnable, AcmeStatus, CertificateAdd, CertificateAdded, CertificateKey, CertificateList,
    CertificateRef, CertificateStatus, KeyRequest,
};
use schemars::JsonSchema;
use serde::Deserialize;

use super::{At, Authorized, Consistency, Result, current_state, gateway, read, role};
use crate::api::Api;
use crate::error::HttpError;

type Admin = Authorized<role::ClusterAdmin>;

/// Stops orders and renewals.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct AcmeDisable {}

pub(crate) async fn list(api: &Api, caller: &Authorized<role::Read>, (): ()) -> Result<At<CertificateList>> {
    let state = read(api, Consistency::Linearizable).await?;
    let gateways = gateway::list(api, caller, gateway::ListQuery { refresh: false }).await?;
    Ok(state.map(|state| certificates::list(&state, &gateways, api.member().wall_clock())))
}

pub(crate) async fn add(api: &Api, caller: &Admin, request: CertificateAdd) -> Result<At<CertificateAdded>> {
    caller.check_confidential()?;
    prepare_sealing(api, caller).await?;
    let (revision, added) = api.member().add_certificate(&request, caller.actor()).await?;
    Ok(At::new(revision, added))
}

pub(crate) async fn delete(
    api: &Api,
    caller: &Admin,
    request: CertificateRef,
) -> Result<At<CertificateStatus>> {
    current_state(api, caller).await?;
    let (revision, deleted) = api.member().delete_certificate(request.name.as_str(), caller.actor()).await?;
    Ok(At::new(revision, deleted))
}

pub(crate) async fn renew(api: &Api, caller: &Admin, request: CertificateRef) -> Result<CertificateStatus> {
    current_state(api, caller).await?;
    Ok(api.member().renew_certificate(request.name.as_str(), caller.actor()).await?)
}

pub(crate) async fn keys(
    api: &Api,
    caller: &Authorized<role::Read>,
    KeyRequest { fingerprints, .. }: KeyRequest,
) -> Result<Vec<CertificateKey>> {
    caller.check_keys()?;
    caller.check_confidential()?;
    if fingerprints.len() > KeyRequest::FINGERPRINTS_MAX {
        let message =
            format!("must not have more than {} entries; split the request", KeyRequest::FINGERPRINTS_MAX);
        return Err(HttpError::invalid("fingerprints", message));
    }

    // Without a quorum, a token of the settings still gets the keys that this member has. Others may have been revoked.
    if caller.is_revocable() || api.member().is_ready() {
        current_state(api, caller).await?;
    }
    // Another member may have the secret.
    let keys = (api.member().certificate_keys(&fingerprints))
        .map_err(|error| HttpError::new(ErrorCode::NotReady, error.to_string()))?;
    if !keys.is_empty() {
        tracing::info!(token = caller.name(), count = keys.len(), "sent private keys");
    }
    Ok(keys)
}

pub(crate) async fn acme_status(api: &Api, _: &Admin, (): ()) -> Result<At<AcmeStatus>> {
    Ok(read(api, Consistency::Linearizable).await?.map(|state| certificates::acme_status(&state)))
}

pub(crate) async fn acme_enable(api: &Api, caller: &Admin, request: AcmeEnable) -> Result<At<AcmeStatus>> {
    if request.eab.is_some() {
        caller.check_confidential()?;
    }
    prepare_sealing(api, caller).await?;
    let (revision, status) = api.member().enable_acme(&request, caller.actor()).await?;
    Ok(At::new(revision, status))
}

pub(crate) async fn acme_disable(api: &Api, caller: &Admin, _: AcmeDisable) -> Result<At<AcmeStatus>> {
    current_state(api, caller).await?;
    let (revision, status) = api.member().disable_acme(caller.actor()).await?;
    Ok(At::new(revision, status))
}

/// A new cluster can seal keys only once it has its CA.
async fn prepare_sealing(api: &Api, caller: &Admin) -> Result<()> {
    api.member().wait_for_first_revision().await;
    current_state(api, caller).await.map(drop)
}

impl From<CertificateError> for HttpError {
    fn from(error: CertificateError) -> Self {
        match error {
            CertificateError::Invalid { field, message } => Self::invalid(field, message),
            CertificateError::Rejected(message) => Self::new(ErrorCode::Conflict, message),
            CertificateError::Propose(error) => error.into(),
        }
    }
}
