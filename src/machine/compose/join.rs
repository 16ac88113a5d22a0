//! Prepares a machine's volumes for a cluster of several machines. A new machine gets its secrets by an invitation.

use std::net::IpAddr;

use kenger_deploy::process::terminal::say;
use kenger_deploy::{CommandError, Result};
use kenger_sdk::{Client, Endpoint};
use kenger_types::token::{MachineRole, TokenRedeem};
use kenger_types::{parse, trust};

use super::volumes::{self, AGENT_TOKEN, ISSUED_GATEWAY_TOKEN, JOIN, PEER_SECRET};
use super::{claims, secrets};

pub(super) async fn prepare(address: IpAddr, invitation: &str) -> Result<()> {
    let _lock = volumes::lock().await?;
    let invitation = parse::trim(invitation);
    if !invitation.is_empty() && volumes::read(JOIN)?.is_none() {
        redeem(address, invitation).await?;
    }

    // The member's API is about to be published.
    secrets::disable_public_token()
}

/// Everything that can fail is checked first, because an invitation works only once.
async fn redeem(address: IpAddr, invitation: &str) -> Result<()> {
    let (token, member) = split(invitation).ok_or_else(|| {
        CommandError::Usage(
            "KENGER_INVITATION is incomplete; copy the whole line from `kenger compose invite`".to_owned(),
        )
    })?;
    if !volumes::members_with("identity.json").is_empty() {
        let message = "this machine already has a cluster's data; remove KENGER_INVITATION, or delete that data with \
                       `docker compose down --volumes`";
        return Err(CommandError::Conflict(message.to_owned()));
    }

    let client = Client::builder().endpoints([member.to_string()]).token(token).build()?;
    let mut request = TokenRedeem::new(address.to_string());
    request.dry_run = true;
    let offer = client.redeem_invitation(&request).await?;
    if offer.roles != [MachineRole::Member, MachineRole::Gateway].into() {
        return Err(CommandError::Usage("the invitation must have the roles member and gateway".to_owned()));
    }
    if parse::host_port(member.authority())?.0.address() == Some(address) {
        return Err(CommandError::Usage(format!(
            "KENGER_ADDRESS must be this machine's, but {address} has invited it"
        )));
    }

    request.dry_run = false;
    let enrollment = client.redeem_invitation(&request).await?;
    let members = enrollment.members.iter().map(|member| format!("https://{member}"));
    for (path, text) in [
        (PEER_SECRET, enrollment.peer_secret),
        (AGENT_TOKEN, enrollment.admin_token),
        (ISSUED_GATEWAY_TOKEN, enrollment.gateway_token),
        // The last one, because it marks the machine as joined.
        (JOIN, members.reduce(|all, member| format!("{all},{member}"))),
    ] {
        volumes::write(
            path,
            &text.ok_or_else(|| CommandError::Other(format!("the member has sent nothing for {path}")))?,
        )?;
    }

    // `pin` does this too, but only if the member succeeds in joining.
    claims::send(&client, address).await;
    say(&format!("joining the cluster of {}", member.authority()));
    Ok(())
}

/// Parses `TOKEN@HOST:PORT`. A token without a pin could not verify the member.
fn split(invitation: &str) -> Option<(&str, Endpoint)> {
    let (token, member) = invitation.rsplit_once('@')?;
    trust::split_token(token).ok()?.0?;
    Some((token, member.parse().ok()?))
}
