//! The command `gateway`.

use clap::Subcommand;
use kenger_types::GatewayName;

#[derive(Debug, Subcommand)]
pub(crate) enum GatewayCommand {
    /// List the gateways with the revision that each has applied
    #[command(
        visible_alias = "ls",
        after_help = "\
LAG is the number of changes in the registry that the gateway has not applied yet. A gateway that is
unable to report has a token with the role read, needs an upgrade, or polls the registry.

Example: kengerctl gateway list"
    )]
    List,
    /// Remove a dead gateway, so that --wait and `node drain` no longer wait for it
    #[command(after_help = "\
A gateway that was killed stays in the list for ten minutes, because the registry cannot tell it
from one that is partitioned and still forwards requests. Make sure that it has stopped. A gateway
that responds to the registry is not removed, and one that reports again reappears.

Example: kengerctl gateway forget edge-1:8081")]
    #[command(visible_alias = "rm")]
    Forget {
        /// The name in `kengerctl gateway list`
        name: GatewayName,
        /// Also remove a running gateway that members reject, although it may still forward requests. Revoke its token first
        #[arg(long)]
        force: bool,
    },
}
