//! Prints the settings with which another machine joins.

use std::net::IpAddr;
use std::time::Duration;

use clap::Args;
use kenger_deploy::process::terminal::{remark, say};
use kenger_deploy::{CommandError, Result, eventually};
use kenger_sdk::Client;
use kenger_types::cluster::MemberStep;
use kenger_types::token::{MachineRole, Rights, Role};
use kenger_types::{parse, text};
use tokio::time::timeout;

use crate::machine::invite::create_invitation;

/// The member may have just restarted at its new address.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Args)]
pub(crate) struct InviteCommand {
    /// Time until the invitation expires, at most a day
    #[arg(long, value_name = "TIME", default_value = "15m", value_parser = parse::seconds)]
    ttl: u32,
    #[arg(long, env = "KENGER_ADVERTISE", hide = true)]
    address: Option<IpAddr>,
}

pub(super) async fn run(command: &InviteCommand) -> Result<()> {
    let Some(address) = command.address else {
        let message = "other machines cannot reach this member; set KENGER_ADDRESS in .env, add docker-compose.machines.yml to \
                       COMPOSE_FILE, and run `docker compose up -d`";
        return Err(CommandError::Usage(message.to_owned()));
    };
    let api = std::net::SocketAddr::new(address, 5000).to_string();
    let admin = local_admin()?;
    eventually(READY_TIMEOUT, async || check_reachable(&admin, &api).await).await?;

    let mut rights = Rights::new(Role::Read);
    rights.invites.extend([MachineRole::Member, MachineRole::Gateway]);
    let invitation = create_invitation(&admin, rights, command.ttl).await?;
    remove_neighbors(&admin).await?;

    remark(&format!(
        "Within {}, add this line to .env on the new machine, and run `docker compose up -d` there. It works once.\n",
        text::age(command.ttl.into())
    ));
    say(&format!("KENGER_INVITATION={invitation}@{api}"));
    Ok(())
}

/// Returns a client of the member in whose container this runs.
pub(super) fn local_admin() -> Result<Client> {
    let builder = Client::builder().endpoints(["127.0.0.1:5000"]);
    Ok(builder.token_file("/run/kenger/token").pin_file("/var/lib/kenger/pin").build()?)
}

async fn check_reachable(admin: &Client, api: &str) -> Result<()> {
    let status = admin.cluster_status().await?.data;
    let is_advertised = status
        .members
        .iter()
        .any(|member| member.id == status.member_id && member.api == api && member.voter);
    if is_advertised
        && status.leader_id.is_some()
        && matches!(timeout(CONNECT_TIMEOUT, kenger_net::connect(api)).await, Ok(Ok(_)))
    {
        return Ok(());
    }
    Err(CommandError::Unavailable(format!(
        "this machine's containers do not reach the member at {api}; check KENGER_ADDRESS, and that the firewall allows the \
         ports 5000 and 5001, also from this machine"
    )))
}

/// Removes the other members of `docker-compose.yml`. No other machine can reach them, and with them, this machine would keep
/// the majority. Their volumes stay.
async fn remove_neighbors(admin: &Client) -> Result<()> {
    let status = admin.cluster_status().await?.data;
    let mut neighbors = status.members;
    neighbors.retain(|member| {
        member.id != status.member_id && member.peer == format!("member-{}:5001", member.id)
    });
    // One that is down goes first, or no majority would be left.
    neighbors.sort_by_key(kenger_types::cluster::MemberStatus::is_reachable);

    for id in neighbors.iter().map(|member| member.id) {
        let removal = eventually(READY_TIMEOUT, async || match admin.member_remove(id).await?.data.step {
            MemberStep::Done => Ok(()),
            _ => Err(CommandError::Unavailable(format!(
                "member {id} is not removed yet; run this command again"
            ))),
        });
        removal.await?;
        remark(&format!(
            "member {id} has left the cluster; remove its container: docker compose rm --stop --force member-{id}"
        ));
    }
    Ok(())
}
