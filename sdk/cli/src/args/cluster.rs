//! The commands `cluster` and `member`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use kenger_types::{ClusterId, MemberId};

use super::Stale;

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show the leader, the state of each member, and all current problems; exits with code 69 unless a test write is committed
    #[command(after_help = "Example: kengerctl cluster status -o wide")]
    Status,
    /// Make the gateways of an earlier cluster follow this one
    #[command(after_help = "\
For a cluster that was created again because all data directories were lost. Gateways ignore the
new cluster until this command names their old one. Their log shows its id. Wait until the services
have registered: the gateways then forward only to the nodes of the new cluster.

Example: kengerctl cluster replaces 5f0c6d1e9a7b4c3d8e2f1a0b9c8d7e6f")]
    Replaces {
        /// Id of the earlier cluster
        #[arg(value_name = "OLD_ID")]
        cluster_id: ClusterId,
        /// Do not ask for confirmation if this cluster has no nodes
        #[arg(long, short)]
        yes: bool,
    },
    /// Transfer leadership to another member, for example before maintenance of the leader's machine
    #[command(after_help = "Example: kengerctl cluster transfer-leader 2")]
    TransferLeader {
        /// Id of the next leader [default: the member with the best links and disk]
        to: Option<MemberId>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    /// File to write; `-` for standard output. An existing file is replaced when the new one is complete
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) stale: Stale,
}

#[derive(Debug, Subcommand)]
pub(crate) enum MemberCommand {
    /// List the members with their addresses
    #[command(visible_alias = "ls", after_help = "Example: kengerctl member list")]
    List,
    /// Add a member, and make it a voter once it has caught up
    ///
    /// First start the member with an empty data directory, and with a `--members` list of three: itself and two others,
    /// of which at least one is in the cluster. It then waits for this command. A member that is started with `--join`
    /// adds itself instead. If the command is interrupted, run it again.
    #[command(after_help = "Example: kengerctl member add 4 192.0.2.4:5001")]
    Add {
        /// Id that the member was started with
        id: MemberId,
        /// Its peer address
        #[arg(value_name = "HOST:PORT")]
        peer: String,
        /// Add it as a learner, which replicates the data but does not vote until `member promote`
        #[arg(long)]
        learner: bool,
    },
    /// Make a learner a voter once it has caught up
    #[command(after_help = "Example: kengerctl member promote 4")]
    Promote {
        /// Id of the member
        id: MemberId,
    },
    /// Remove a member from the cluster, whether it is running or not
    #[command(after_help = "\
The member cannot return with its data directory. It can be added again with an empty one.

Example: kengerctl member remove 3")]
    #[command(visible_alias = "rm")]
    Remove {
        /// Id of the member
        id: MemberId,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
    /// Give a member a new data directory after the old one was lost or rejected
    ///
    /// First start the member with its usual configuration and an empty data directory: it then waits for
    /// this command. The command removes the old directory from the cluster, copies all data to the new one,
    /// and lets the member vote again. A majority of the members must be running. If the command is
    /// interrupted, run it again.
    #[command(after_help = "Example: kengerctl member replace 3")]
    Replace {
        /// Id of the member
        id: MemberId,
        /// New peer address, if it has changed
        #[arg(long, value_name = "HOST:PORT")]
        peer: Option<String>,
    },
}
