//! `kenger compose`: the services of the Compose files. Users keep copies of these, so commands, variables and paths must not change.
//!
//! Two one-shot services fill the [`volumes`]: [`secrets`] runs before the members, and [`pin`] before their clients.
//! The [`agent`] registers labelled containers, and [`release`] replaces them. These two share their
//! [`context`], and what they know about a [`container`]: its [`labels`], its [`version`], and its node's [`metadata`].

mod agent;
mod container;
mod context;
mod labels;
mod metadata;
mod pin;
mod release;
mod secrets;
mod version;
mod volumes;

use std::process::ExitCode;

use clap::Subcommand;

use super::block_on;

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
    },
    /// Copy the cluster's pin for clients, and finish a rotation of the peer secret
    Pin {
        /// Comma-separated API addresses of the members
        #[arg(long, value_name = "LIST", env = "KENGER_ENDPOINTS")]
        endpoints: String,
        /// Also issue tokens for the gateway and the agent, unless they have valid ones
        #[arg(long)]
        issue_tokens: bool,
    },
    /// Register the labelled containers of a Docker engine
    Agent(Box<agent::AgentCommand>),
    /// Start a service's new containers beside the old ones, roll them out, and remove the losers
    Release(Box<release::ReleaseCommand>),
}

pub(crate) fn run(command: ComposeCommand) -> ExitCode {
    match command {
        ComposeCommand::Secrets { token, peer_secret } => block_on(secrets::store(&token, &peer_secret)),
        ComposeCommand::Pin { endpoints, issue_tokens } => block_on(pin::publish(&endpoints, issue_tokens)),
        ComposeCommand::Agent(command) => block_on(agent::run(&command)),
        ComposeCommand::Release(command) => block_on(release::run(&command)),
    }
}
