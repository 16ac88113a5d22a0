//! `kenger retire ADDRESS` for a member's container, which has neither systemd nor a context.

use std::net::IpAddr;

use clap::Args;
use kenger_deploy::{CommandError, Result};

use super::invite::local_admin;
use crate::machine::retire;

#[derive(Args)]
pub(crate) struct RetireCommand {
    /// The other machine's address
    address: IpAddr,
    /// Retire it although it still runs
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    #[arg(long, env = "KENGER_ADVERTISE", hide = true)]
    own_address: Option<IpAddr>,
}

pub(super) async fn run(RetireCommand { address, force, yes, own_address }: RetireCommand) -> Result<()> {
    if own_address == Some(address) {
        return Err(CommandError::Usage(format!(
            "{address} is this machine; run the command on one that stays"
        )));
    }

    let command = retire::RetireCommand { address: Some(address), force, yes };
    retire::retire_lost(&command, &local_admin()?, address, "stop its containers and wait a minute").await
}
