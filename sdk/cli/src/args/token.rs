//! The command `token`.

use clap::{Args, Subcommand};
use kenger_types::token::{KeyPrefix, Role, TokenName};
use kenger_types::{Invalid, NamespaceName, parse};

use super::values::{List, Stale};

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a token and print it, once
    Create(TokenCreateArgs),
    /// List tokens, without their secrets
    #[command(visible_alias = "ls", after_help = "Example: kengerctl token list")]
    List {
        #[command(flatten)]
        stale: Stale,
    },
    /// Revoke a token, and end its streams and dashboard sessions
    #[command(visible_alias = "rm", after_help = "Example: kengerctl token revoke shop")]
    Revoke {
        /// Name of the token
        name: TokenName,
    },
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kengerctl token create ci --role admin --ns shop --ttl 90d
  kengerctl token create edge --role gateway --keys
  kengerctl token create shop --role register --ns shop --read-ns payments --read-config shop.
  kengerctl token create shop-2 --like shop")]
pub(crate) struct TokenCreateArgs {
    /// Name of the token, shown in logs and in the history
    pub(crate) name: TokenName,
    /// Role: read, register, gateway or admin
    #[arg(long, required_unless_present = "like")]
    pub(crate) role: Option<Role>,
    /// Copy the rights and the lifetime of this token, which may have ended
    #[arg(long, value_name = "NAME")]
    #[arg(conflicts_with_all = ["role", "ns", "read_ns", "read_all_ns", "read_config", "write_config", "keys"])]
    pub(crate) like: Option<String>,
    /// Limit the role to these namespaces [default: all]
    #[arg(long, value_name = "NAME,…", value_parser = parse::list::<NamespaceName>)]
    pub(crate) ns: Vec<List<NamespaceName>>,
    /// Lifetime, such as 12h or 90d [default: unlimited, or that of --like]
    #[arg(long, value_name = "TIME", value_parser = parse::seconds)]
    pub(crate) ttl: Option<u32>,
    /// Also allow reading these namespaces
    #[arg(long, requires = "ns", value_name = "NAME,…", value_parser = parse::list::<NamespaceName>)]
    pub(crate) read_ns: Vec<List<NamespaceName>>,
    /// Also allow reading all namespaces
    #[arg(long, requires = "ns", conflicts_with = "read_ns")]
    pub(crate) read_all_ns: bool,
    /// Allow reading configuration keys with these prefixes, which end with a separator or *; * for all
    #[arg(long, value_name = "PREFIX,…", value_parser = prefixes)]
    pub(crate) read_config: Vec<List<KeyPrefix>>,
    /// Allow reading and writing configuration keys with these prefixes; * for all
    #[arg(long, value_name = "PREFIX,…", value_parser = prefixes)]
    pub(crate) write_config: Vec<List<KeyPrefix>>,
    /// Allow a gateway to fetch the private keys of all certificates, which --https needs
    #[arg(long)]
    pub(crate) keys: bool,
}

fn prefixes(text: &str) -> Result<List<KeyPrefix>, Invalid> {
    parse::list::<String>(text)?.iter().map(|item| KeyPrefix::delimited(item)).collect()
}
