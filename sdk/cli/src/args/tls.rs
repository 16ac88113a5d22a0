//! The arguments of `tls`.

use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum TlsCommand {
    /// Show the pin, the mode, and the clients that still use plaintext or an old pin
    #[command(after_help = "Example: kengerctl tls status")]
    Status,
    /// Reject plaintext clients, except from loopback and for probes
    #[command(after_help = "Example: kengerctl tls require")]
    Require {
        /// Even if that locks out recent clients, this one included
        #[arg(long)]
        force: bool,
    },
    /// Accept plaintext clients again
    #[command(after_help = "Example: kengerctl tls allow-plaintext")]
    AllowPlaintext,
    /// Add a new CA; both pins work until `tls retire`
    #[command(after_help = "Example: kengerctl tls rotate")]
    Rotate {
        /// Replace a CA that cannot be unsealed even if a member does not respond
        #[arg(long)]
        force: bool,
    },
    /// Remove the old CA after a rotation; this cannot be undone
    #[command(after_help = "Example: kengerctl tls retire")]
    Retire {
        /// Even if that locks out recent clients, this one included
        #[arg(long)]
        force: bool,
    },
}
