//! `kenger compose`: the one-shot services of `docker-compose.yml`. [`secrets`] runs before the members and [`pin`] before their
//! clients. Both work on the [`volumes`]. Users keep copies of that file, so commands, variables and paths must not change.

mod pin;
mod secrets;
mod volumes;

use std::process::ExitCode;

use clap::Subcommand;

#[derive(Subcommand)]
pub(crate) enum OneShot {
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
    },
}

pub(crate) fn run(service: OneShot) -> ExitCode {
    match service {
        OneShot::Secrets { token, peer_secret } => super::block_on(secrets::store(&token, &peer_secret)),
        OneShot::Pin { endpoints } => super::block_on(pin::publish(&endpoints)),
    }
}
