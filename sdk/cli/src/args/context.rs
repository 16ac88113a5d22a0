//! The arguments of `context`.

use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum ContextCommand {
    /// Create or change a context from --endpoints, --token and the other connection options
    #[command(after_help = "\
Example: kengerctl context set prod --endpoints 192.0.2.1:5000 --token-file prod.token")]
    Set {
        /// Name of the context
        name: String,
    },
    /// Make a context the current one
    #[command(after_help = "Example: kengerctl context use prod")]
    Use {
        /// Name of the context
        name: String,
    },
    /// List the contexts of this user and this machine
    #[command(visible_alias = "ls", after_help = "Example: kengerctl context list")]
    List,
    /// Delete a context of this user
    #[command(visible_alias = "rm", after_help = "Example: kengerctl context delete prod")]
    Delete {
        /// Name of the context
        name: String,
    },
}
