//! The command `config`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use kenger_types::config::ValueType;
use kenger_types::{ConfigKey, Description, Revision};

use super::values::{Condition, Stale};

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Print the value of an entry
    #[command(after_help = "Example: kengerctl config get shop.timeout")]
    Get {
        /// Key of the entry
        key: ConfigKey,
        #[command(flatten)]
        stale: Stale,
    },
    /// Add an entry, or change its value
    Set(ConfigSetArgs),
    /// List entries
    #[command(visible_alias = "ls", after_help = "Example: kengerctl config list shop.")]
    List {
        /// Only keys that contain this text
        #[arg(value_name = "TEXT")]
        key: Option<String>,
        #[command(flatten)]
        stale: Stale,
    },
    /// Delete an entry
    #[command(visible_alias = "rm", after_help = "Example: kengerctl config delete shop.timeout")]
    Delete {
        /// Key of the entry
        key: ConfigKey,
        #[command(flatten)]
        condition: Condition,
    },
    /// Import the export of a Nacos console, or the output of `consul kv export`
    Import(ConfigImportArgs),
    /// Show changes of entries as they happen
    #[command(after_help = "Example: kengerctl config watch")]
    Watch {
        /// Start with the changes after this revision instead of the current state
        #[arg(long, value_name = "REVISION")]
        since: Option<Revision>,
        /// Exit after this many changes
        #[arg(long, value_name = "NUMBER")]
        count: Option<u64>,
        #[command(flatten)]
        stale: Stale,
    },
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kengerctl config set shop.timeout 30 --type int
  kengerctl config set shop.limits --type json --file limits.json
  date | kengerctl config set shop.deployed --file -")]
// clap would put the key last.
#[command(override_usage = "kengerctl config set [OPTIONS] <KEY> <VALUE|--file <FILE>>")]
#[group(id = "source", required = true, multiple = false, args = ["value", "file"])]
pub(crate) struct ConfigSetArgs {
    /// Key of the entry
    pub(crate) key: ConfigKey,
    /// New value
    #[arg(allow_hyphen_values = true)]
    pub(crate) value: Option<String>,
    /// Read the value from a file, or from standard input if FILE is -
    #[arg(long, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// Type of the value: str, int, float, bool or json [default: that of the entry; str for a new entry]
    #[arg(long = "type", value_name = "TYPE")]
    pub(crate) value_type: Option<ValueType>,
    /// Purpose of the entry
    #[arg(long, value_name = "TEXT")]
    pub(crate) description: Option<Description>,
    #[command(flatten)]
    pub(crate) condition: Condition,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kengerctl config import nacos_config_export.zip --dry-run
  kengerctl config import consul.json --overwrite")]
pub(crate) struct ConfigImportArgs {
    /// Zip file of Nacos or JSON file of Consul, or - for standard input
    pub(crate) file: PathBuf,
    /// Id of the Nacos namespace, which the export does not contain [default: public]
    #[arg(long, value_name = "ID")]
    pub(crate) nacos_namespace: Option<String>,
    /// Validate the file and list the changes, but change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Replace entries that differ from the file
    #[arg(long)]
    pub(crate) overwrite: bool,
}
