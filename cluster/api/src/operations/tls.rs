//! The TLS mode of the API, and the rotation of its CA.

use std::collections::BTreeSet;

use kenger_cluster::TrustError;
use kenger_cluster::state::{Command, ResourceWrite};
use kenger_types::ErrorCode;
use kenger_types::api::tls::{CLIENT_MEMORY_SECONDS, MemberTls, RecentClient, TlsChange, TlsStatus};
use kenger_types::trust::Pin;

use super::{At, Authorized, Consistency, Result, current_state, propose, read, role};
use crate::access::issued::IssuedToken;
use crate::api::Api;
use crate::error::HttpError;
use crate::problems::API_CERTIFICATE_WARNING_MS;
use crate::tls::TlsMode;

/// Maximum number of clients that an error names.
const CLIENTS_NAMED_MAX: usize = 5;

type Admin = Authorized<role::ClusterAdmin>;

pub(crate) async fn status(api: &Api, _: &Admin, (): ()) -> Result<At<TlsStatus>> {
    let state = read(api, Consistency::Linearizable).await?;
    let member = api.member();

    let mut status = TlsStatus::default();
    status.required = TlsMode::of(&state.value).required;
    status.pins = member.api_authorities().borrow().iter().rev().map(|authority| authority.pin()).collect();
    (status.members, status.warnings) = tokio::join!(reports(api), member.trust_warnings());

    status.warnings.extend(status.members.iter().filter_map(|report| warning(api, report)));
    Ok(At::new(state.revision, status))
}

pub(crate) async fn require(api: &Api, caller: &Admin, request: TlsChange) -> Result<At<TlsMode>> {
    let state = current_state(api, caller).await?;
    if !request.force && !TlsMode::of(&state).required {
        check_lockout(api, "plaintext", |member| &member.plaintext_clients).await?;
    }
    set_mode(api, caller, TlsMode { required: true }).await
}

pub(crate) async fn allow_plaintext(api: &Api, caller: &Admin, _: TlsChange) -> Result<At<TlsMode>> {
    // Tokens of the settings must also work on a member that cannot catch up.
    if caller.is_revocable() {
        current_state(api, caller).await?;
    }
    set_mode(api, caller, TlsMode { required: false }).await
}

pub(crate) async fn rotate(api: &Api, caller: &Admin, request: TlsChange) -> Result<Pin> {
    current_state(api, caller).await?;
    api.member().rotate_api_authority(caller.actor(), request.force).await.map_err(trust_error)
}

pub(crate) async fn retire(api: &Api, caller: &Admin, request: TlsChange) -> Result<Pin> {
    current_state(api, caller).await?;
    let is_rotating = api.member().api_authorities().borrow().len() > 1;
    if !request.force && is_rotating {
        check_lockout(api, "the old pin", |member| &member.old_pin_clients).await?;
    }
    api.member().retire_api_authority(caller.actor()).await.map_err(trust_error)
}

async fn set_mode(api: &Api, caller: &Admin, mode: TlsMode) -> Result<At<TlsMode>> {
    let write =
        ResourceWrite::put(TlsMode::RESOURCE, &mode).map_err(|error| HttpError::unexpected(&error))?;
    let committed = propose(api, caller, Command::write_resources([write])).await?;
    Ok(At::new(committed.revision, mode))
}

/// Asks all members for their clients, and omits those that a revoked or expired token has locked out already.
async fn reports(api: &Api) -> Vec<MemberTls> {
    let mut reports = api.member().tls_reports().await;

    let (state, now) = (api.member().state(), api.member().wall_clock());
    let tokens = api.authenticator.tokens();
    let has_ended = |name: &str| {
        state.resource::<IssuedToken>(name).is_some_and(|token| token.value.end(now).is_some())
            && tokens.configured().all(|token| token.name != name)
    };
    for report in &mut reports {
        for clients in [&mut report.plaintext_clients, &mut report.old_pin_clients] {
            clients.retain(|client| !client.token.as_deref().is_some_and(has_ended));
        }
    }
    reports
}

/// Fails unless every member serves TLS and has no `affected` client. Admission has recorded the caller, too.
async fn check_lockout(api: &Api, cause: &str, affected: fn(&MemberTls) -> &[RecentClient]) -> Result<()> {
    let conflict = |problem: String| {
        Err(HttpError::new(
            ErrorCode::Conflict,
            format!("{problem}; see `kengerctl tls status`, or use `force` (--force)"),
        ))
    };
    let members = reports(api).await;

    let clients: BTreeSet<_> = members.iter().flat_map(affected).map(ToString::to_string).collect();
    if !clients.is_empty() {
        let mut names: Vec<_> = clients.iter().take(CLIENTS_NAMED_MAX).cloned().collect();
        if clients.len() > CLIENTS_NAMED_MAX {
            names.push(format!("and {} more", clients.len() - CLIENTS_NAMED_MAX));
        }
        return conflict(format!(
            "this would lock out clients that used {cause} in the last {} minutes: {}",
            CLIENT_MEMORY_SECONDS / 60,
            names.join(", ")
        ));
    }
    members.iter().find_map(obstacle).map_or(Ok(()), conflict)
}

fn obstacle(MemberTls { id, reported, has_ca, .. }: &MemberTls) -> Option<String> {
    if !reported {
        return Some(format!("member {id} does not respond, so its clients are unknown"));
    }
    (!has_ca).then(|| format!("member {id} cannot serve pinned clients"))
}

fn warning(api: &Api, report: &MemberTls) -> Option<String> {
    let id = report.id;
    if let Some(error) = &report.certificate_error {
        return Some(format!("member {id} keeps its previous certificate: {error}"));
    }
    let soon_ms = api.member().wall_clock().unix_ms() + API_CERTIFICATE_WARNING_MS;
    match report.certificate_expires_at {
        Some(expiry) if expiry.unix_ms() < soon_ms => {
            Some(format!("member {id}: renew tls_cert_file, whose validity ends at {expiry}"))
        }
        _ => obstacle(report),
    }
}

fn trust_error(error: TrustError) -> HttpError {
    match error {
        TrustError::Rejected(message) => HttpError::new(ErrorCode::Conflict, message),
        TrustError::Read(error) => error.into(),
        TrustError::Propose(error) => error.into(),
    }
}
