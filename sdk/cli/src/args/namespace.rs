//! The command `ns`.

use clap::{Args, Subcommand};
use kenger_types::{Description, HealthPath, NamespaceName};

use super::values::{ChangeFlags, Condition, DryRun, Stale, WaitOption};

#[derive(Debug, Subcommand)]
pub(crate) enum NsCommand {
    /// List all namespaces
    #[command(visible_alias = "ls", after_help = "Example: kengerctl ns list")]
    List {
        #[command(flatten)]
        stale: Stale,
    },
    /// Create a namespace
    #[command(after_help = "Example: kengerctl ns add web --health-path /healthz")]
    Add {
        /// 1 to 64 characters: A-Z a-z 0-9 . _ -
        name: NamespaceName,
        /// Purpose of the namespace
        #[arg(long, value_name = "TEXT")]
        description: Option<Description>,
        /// Health check path for nodes that do not set one [default: /api/status]
        #[arg(long, value_name = "PATH")]
        health_path: Option<HealthPath>,
        #[command(flatten)]
        wait: WaitOption,
        #[command(flatten)]
        dry_run: DryRun,
    },
    /// Change the given properties of a namespace
    Update(NsUpdateArgs),
    /// Delete a namespace and all its nodes
    #[command(visible_alias = "rm", after_help = "Example: kengerctl ns delete web")]
    Delete {
        /// Name of the namespace
        name: NamespaceName,
        #[command(flatten)]
        condition: Condition,
        #[command(flatten)]
        wait: WaitOption,
        #[command(flatten)]
        change: ChangeFlags,
    },
}

#[derive(Debug, Args)]
#[command(after_help = "Example: kengerctl ns update web --health-path /healthz")]
#[group(id = "changes", required = true, multiple = true, args = ["rename", "description", "health_path"])]
pub(crate) struct NsUpdateArgs {
    /// Name of the namespace
    pub(crate) name: NamespaceName,
    /// New name
    #[arg(long, value_name = "NAME")]
    pub(crate) rename: Option<NamespaceName>,
    /// Purpose of the namespace
    #[arg(long, value_name = "TEXT")]
    pub(crate) description: Option<Description>,
    /// Health check path for nodes that do not set one
    #[arg(long, value_name = "PATH")]
    pub(crate) health_path: Option<HealthPath>,
    #[command(flatten)]
    pub(crate) condition: Condition,
    #[command(flatten)]
    pub(crate) wait: WaitOption,
    #[command(flatten)]
    pub(crate) change: ChangeFlags,
}
