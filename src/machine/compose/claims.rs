//! Tells the cluster which tokens and which gateway this machine has, so that it can be retired once it is lost.

use std::net::IpAddr;
use std::path::Path;

use kenger_deploy::Result;
use kenger_deploy::machine::layout::{Layout, Service};
use kenger_deploy::machine::settings_file::SettingsFile;
use kenger_deploy::machine::token::client_with;
use kenger_deploy::process::env::host_name;
use kenger_deploy::process::terminal::warn;
use kenger_sdk::Client;
use kenger_types::GatewayName;
use kenger_types::inventory::TokenClaim;

use super::volumes::{AGENT_TOKEN, GATEWAY_SECRETS, ISSUED_GATEWAY_TOKEN};

/// Returns the name in the gateway's settings, and chooses it on the first call. The default would change with each container.
pub(super) fn name_gateway(address: Option<IpAddr>) -> Result<GatewayName> {
    let layout = Layout::Directory(GATEWAY_SECRETS.into());
    let mut settings = SettingsFile::open(&layout, Service::Gateway)?;
    if let Some(name) = settings.get("name") {
        return Ok(name.parse()?);
    }

    let machine = address.map_or_else(host_name, |address| address.to_string());
    let name: GatewayName = format!("compose-{machine}").parse()?;
    settings.set("name", name.as_str());
    settings.save(&layout)?;
    Ok(name)
}

/// A failure keeps no service from starting.
pub(super) async fn send(cluster: &Client, address: IpAddr) {
    if let Err(error) = try_send(cluster, address).await {
        warn(&format!(
            "retiring this machine may miss its tokens, until the next `docker compose up`: {}",
            error.describe().0
        ));
    }
}

async fn try_send(cluster: &Client, address: IpAddr) -> Result<()> {
    for (path, gateway) in [(AGENT_TOKEN, None), (ISSUED_GATEWAY_TOKEN, Some(name_gateway(Some(address))?))] {
        let mut claim = TokenClaim::new(address.to_string().parse()?);
        claim.gateway = gateway;
        client_with(cluster, Path::new(path))?.claim_token(&claim).await?;
    }
    Ok(())
}
