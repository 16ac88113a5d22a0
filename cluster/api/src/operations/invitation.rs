//! Exchanges an invitation for the credentials of a new machine.

use kenger_cluster::certificates;
use kenger_cluster::state::{Command, Typed};
use kenger_types::ErrorCode;
use kenger_types::token::{Enrollment, MachineRole, Rights, Role, TokenName, TokenRedeem};

use super::token::{Issuer, put};
use super::{At, Authorized, Result, current_state, propose, role};
use crate::access::issued::IssuedToken;
use crate::api::Api;
use crate::error::HttpError;

/// Revokes the caller's invitation and creates the machine's tokens in one write, so only one caller gets them.
pub(crate) async fn redeem(
    api: &Api,
    caller: &Authorized<role::Read>,
    request: TokenRedeem,
) -> Result<At<Enrollment>> {
    let state = current_state(api, caller).await?;
    let invitation = state
        .resource::<IssuedToken>(caller.name())
        .filter(|it| caller.token_hash() == Some(it.value.hash) && !it.value.terms.rights.invites.is_empty());
    let Some(Typed { value: mut invitation, record }) = invitation else {
        let message =
            format!("the token {:?} is not an invitation; get one from `kenger invite`", caller.name());
        return Err(HttpError::new(ErrorCode::PermissionDenied, message));
    };
    caller.check_confidential()?;

    let Rights { invites, namespaces, .. } = invitation.terms.rights.clone();
    let peer_secret = invites.contains(&MachineRole::Member).then(|| peer_secret(api)).transpose()?;
    let now = api.member().cluster_time();

    let mut enrollment = Enrollment::default();
    enrollment.roles.clone_from(&invites);
    enrollment.members = api.member().cluster_status().await.members.into_iter().map(|it| it.api).collect();
    enrollment.https = certificates::acme_status(&state).enabled
        || !certificates::list(&state, &[], now).certificates.is_empty();
    if request.dry_run {
        return Ok(At::new(state.revision(), enrollment));
    }

    let mut issuer = Issuer::new(api, caller).await?;
    let mut issue = |purpose: &str, rights| {
        let name = TokenName::for_machine(purpose, &request.machine, api.member().random_u128());
        issuer.issue(&name, rights, None).map(|created| created.token)
    };
    if invites.contains(&MachineRole::Member) || invites.contains(&MachineRole::App) {
        let mut rights = Rights::new(Role::Admin);
        rights.namespaces.clone_from(&namespaces);
        enrollment.admin_token = Some(issue("admin", rights)?);
    }
    if invites.contains(&MachineRole::Gateway) {
        enrollment.gateway_token = Some(issue("gateway", Rights::of_gateway())?);
    }
    for ns in namespaces {
        let token = issue(ns.as_str(), Rights::of_application(ns.clone()))?;
        enrollment.register_tokens.insert(ns, token);
    }
    enrollment.peer_secret = peer_secret;

    invitation.terms.revoked_at = Some(now);
    let revocation = put(caller.name(), &invitation, record.mod_revision)?;
    let writes = issuer.into_writes().into_iter().chain([revocation]);
    let committed = propose(api, caller, Command::write_resources(writes)).await?;

    tracing::info!(token = caller.name(), machine = ?request.machine, roles = ?invites, "redeemed an invitation");
    Ok(At::new(committed.revision, enrollment))
}

/// The secret outlasts any revocation, so an admin token alone must not be enough to get it.
fn peer_secret(api: &Api) -> Result<String> {
    let secret = api.config().invite_members.then(|| api.member().shareable_peer_secret()).flatten();
    secret.ok_or_else(|| {
        let message = "this member does not share its peer secret with invited machines; that needs the setting \
                       `invite_members` and a peer secret that is not a placeholder";
        HttpError::new(ErrorCode::Conflict, message)
    })
}
