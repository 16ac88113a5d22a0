//! `kenger compose`: the services of the Compose files. Users keep copies of these, so commands, variables and paths must not change.
//!
//! Three one-shot services fill the [`volumes`]: [`join`] and [`secrets`] run before the members, and [`pin`] before their clients.
//! [`invite`] adds a machine, and [`retire`] removes one by its [`claims`].
//!
//! The [`agent`] and [`release`] are in the crate `kenger-deploy`.

mod claims;
mod invite;
mod join;
mod pin;
mod retire;
mod secrets;
mod volumes;

use std::net::IpAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Subcommand;
use kenger_deploy::containers::{agent, release};
use kenger_deploy::machine::network;
use kenger_deploy::{Result, block_on};

use crate::logging;
use crate::settings::LogConfig;

#[derive(Subcommand)]
pub(crate) enum ComposeCommand {
    /// Store the given secrets, and generate the missing ones
    Secrets {
        /// Admin token that replaces the stored one
        #[arg(long, env = "GIVEN_TOKEN", hide_env_values = true, default_value = "")]
        token: String,
        /// Peer secret that replaces the stored one
        #[arg(long, env = "GIVEN_PEER_SECRET", hide_env_values = true, default_value = "")]
        peer_secret: String,
        /// Disable the public token, and remember that
        #[arg(long, env = "NO_PUBLIC_TOKEN")]
        no_public_token: bool,
    },
    /// Copy the cluster's pin for clients, and finish a rotation of the peer secret
    Pin {
        /// Comma-separated API addresses of the members
        #[arg(long, value_name = "LIST", env = "KENGER_ENDPOINTS")]
        endpoints: String,
        /// Also issue tokens for the gateway and the agent, unless they have valid ones
        #[arg(long)]
        issue_tokens: bool,
        /// This machine's IP address, for which the tokens are recorded
        #[arg(long, value_name = "IP", env = "KENGER_ADDRESS", value_parser = network::routable_address)]
        address: Option<IpAddr>,
    },
    /// Register the labelled containers of a Docker engine
    Agent(Box<agent::AgentCommand>),
    /// Replace a service's containers, with a canary if two versions can run concurrently
    Release(Box<release::ReleaseCommand>),
    /// Copy a tar archive from standard input to standard output, without some paths
    #[command(hide = true)]
    FilterArchive {
        /// A file with one absolute path in each line
        list: PathBuf,
    },
    /// Print an invitation for another machine. The first one removes this machine's members 2 and 3
    Invite(invite::InviteCommand),
    /// Remove the member, gateway, nodes and tokens of another machine
    Retire(retire::RetireCommand),
    /// Redeem an invitation, and disable the public token
    Join {
        /// IP address at which the other machines reach this one
        #[arg(long, value_name = "IP", env = "KENGER_ADDRESS", value_parser = network::routable_address)]
        address: IpAddr,
        /// What `invite` has printed; empty on the first machine
        #[arg(long, env = "KENGER_INVITATION", hide_env_values = true, default_value = "")]
        invitation: String,
    },
}

pub(crate) fn run(command: ComposeCommand) -> ExitCode {
    match command {
        ComposeCommand::Secrets { token, peer_secret, no_public_token } => {
            block_on(secrets::store(&token, &peer_secret, !no_public_token))
        }
        ComposeCommand::Pin { endpoints, issue_tokens, address } => {
            block_on(pin::publish(&endpoints, issue_tokens, address))
        }
        ComposeCommand::Agent(command) => block_on(run_agent(&command)),
        ComposeCommand::Release(command) => release::run(&command),
        ComposeCommand::FilterArchive { list } => block_on(async { release::filter_archive(&list) }),
        ComposeCommand::Invite(command) => block_on(invite::run(&command)),
        ComposeCommand::Retire(command) => block_on(retire::run(command)),
        ComposeCommand::Join { address, invitation } => block_on(join::prepare(address, &invitation)),
    }
}

async fn run_agent(command: &agent::AgentCommand) -> Result<()> {
    let log = logging::start(&LogConfig::default());
    tokio::select! {
        result = agent::run(command) => result,
        never = log.summarize_regularly() => match never {},
    }
}
