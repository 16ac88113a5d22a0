//! The command `config`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use kenger_types::config::ValueType;
use kenger_types::token::KeyPrefix;
use kenger_types::{ConfigKey, Description, Invalid, Revision, parse};

use super::values::{Condition, ForceConflicts, List, Stale, Switch};
use crate::output::Destination;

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
    /// Set and delete several entries atomically
    Batch(ConfigBatchArgs),
    /// Print entries as a TOML file, which `config import` reads
    #[command(after_help = "Example: kengerctl config export shop. --hide-secrets")]
    Export {
        /// Only keys that start with this text
        prefix: Option<KeyPrefix>,
        #[command(flatten)]
        stale: Stale,
    },
    /// Import a .env file, or an export of Kenger, Consul or Nacos
    Import(ConfigImportArgs),
    /// Run a program with entries as its environment variables
    Exec(ConfigExecArgs),
    /// Show changes of entries as they happen, or keep their values in a file
    Watch(ConfigWatchArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kengerctl config set shop.timeout 30 --type int
  kengerctl config set shop.limits --type json --file limits.json
  kengerctl config set shop.db.password --secret --file - < password.txt
  kengerctl config set shop.api_key --secret")]
// clap would put the key last.
#[command(override_usage = "kengerctl config set [OPTIONS] <KEY> <VALUE|--file <FILE>|--secret>")]
#[group(id = "source", required = true, multiple = true, args = ["value", "file", "secret"])]
pub(crate) struct ConfigSetArgs {
    /// Key of the entry
    pub(crate) key: ConfigKey,
    /// New value
    #[arg(allow_hyphen_values = true)]
    pub(crate) value: Option<String>,
    /// Read the value from a file, or from standard input if FILE is -
    #[arg(long, value_name = "FILE", conflicts_with = "value")]
    pub(crate) file: Option<PathBuf>,
    /// Hide the value from screens and files, until --secret=false. Without a value, the stored one stays
    #[arg(long, switch = parse::boolean)]
    pub(crate) secret: Option<bool>,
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
  kengerctl config batch shop.db.user=shop2 shop.db.password=s3cret --secret --delete shop.db.url
  kengerctl config batch shop.limit=30 shop.burst=60 --if-revision shop.limit=1767323045678
  kengerctl config batch --file batch.json")]
#[command(arg_required_else_help = true)]
pub(crate) struct ConfigBatchArgs {
    /// Set a value. An entry keeps its type, and a new one is a str
    #[arg(value_name = "KEY=VALUE", value_parser = assignment)]
    pub(crate) set: Vec<(ConfigKey, String)>,
    /// Make the entries that are set secret, or public with --secret=false [default: as they are]
    #[arg(long, switch = parse::boolean, requires = "set")]
    pub(crate) secret: Option<bool>,
    /// Delete an entry if it exists; repeatable
    #[arg(long, value_name = "KEY")]
    pub(crate) delete: Vec<ConfigKey>,
    /// Change nothing unless this key of the batch has this revision; 0 if it must not exist; repeatable
    #[arg(long, value_name = "KEY=REVISION", value_parser = condition)]
    pub(crate) if_revision: Vec<(ConfigKey, Revision)>,
    /// Read the batch as the JSON of the API's config/batch, from standard input if FILE is -
    #[arg(long, value_name = "FILE", conflicts_with_all = ["set", "secret", "delete", "if_revision"])]
    pub(crate) file: Option<PathBuf>,
}

fn assignment(text: &str) -> Result<(ConfigKey, String), Invalid> {
    let (key, value) = text.split_once('=').ok_or_else(|| Invalid("expected KEY=VALUE".to_owned()))?;
    Ok((parse::trim(key).parse()?, value.to_owned()))
}

fn condition(text: &str) -> Result<(ConfigKey, Revision), Invalid> {
    let pair = text.rsplit_once('=').and_then(|(key, revision)| Some((key, parse::integer(revision)?)));
    let (key, revision) = pair.ok_or_else(|| Invalid("expected KEY=REVISION".to_owned()))?;
    Ok((parse::trim(key).parse()?, Revision(revision)))
}

/// Parses a prefix that the names of variables follow. `shop` would also select `shopping.url`, and turn `URL` into `shopURL`.
fn variable_prefix(text: &str) -> Result<KeyPrefix, Invalid> {
    let prefix: KeyPrefix = parse::trim(text).parse()?;
    if prefix.as_str().ends_with(char::is_alphanumeric) {
        return Err(Invalid(format!(
            "the prefix must end with a separator, as in \"{0}.\" or \"{0}/\"",
            prefix.as_str()
        )));
    }
    Ok(prefix)
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kengerctl config exec shop. -- node server.js
  kenger run --ns shop --port auto -- kengerctl config exec shop. -- node server.js")]
pub(crate) struct ConfigExecArgs {
    /// Start of the keys. With shop., the entry shop.db.url becomes the variable DB_URL. A later prefix overrides an earlier one
    #[arg(value_name = "PREFIX", required = true, value_parser = variable_prefix)]
    pub(crate) prefixes: Vec<KeyPrefix>,
    /// Program and arguments, which replace this process
    #[arg(last = true, required = true, value_name = "PROGRAM")]
    pub(crate) command: Vec<OsString>,
    #[command(flatten)]
    pub(crate) stale: Stale,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kengerctl config watch
  kengerctl config watch shop. --output /var/lib/shop/values.json --then 'systemctl reload shop'")]
pub(crate) struct ConfigWatchArgs {
    /// Only keys that start with this text
    pub(crate) prefix: Option<KeyPrefix>,
    // It has the id of the global option, and so replaces it.
    /// Keep the values in this JSON file; or the output format: table, wide or json
    #[arg(short, long, value_name = "FILE|FORMAT", value_parser = Destination::parse)]
    pub(crate) output: Option<Destination>,
    /// Run this shell command once the file is current, and after each change
    #[arg(long, value_name = "COMMAND")]
    pub(crate) then: Option<String>,
    /// Start with the changes after this revision instead of the current state
    #[arg(long, value_name = "REVISION")]
    pub(crate) since: Option<Revision>,
    /// Exit after this many changes
    #[arg(long, value_name = "NUMBER")]
    pub(crate) count: Option<u64>,
    #[command(flatten)]
    pub(crate) stale: Stale,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kengerctl config import shop.toml --overwrite
  kengerctl config import .env --prefix shop. --public DEBUG,ALLOWED_HOSTS
  kengerctl config import shop.toml --replace-prefix shop.=staging.
  kengerctl config import nacos_config_export.zip --dry-run")]
pub(crate) struct ConfigImportArgs {
    /// Output of `config export`, `config list -o json` or `consul kv export`, zip file of Nacos, or .env file; - for standard input
    pub(crate) file: PathBuf,
    /// Read a .env file, and put this text before its names
    #[arg(long, value_parser = variable_prefix, conflicts_with = "nacos_namespace")]
    pub(crate) prefix: Option<KeyPrefix>,
    /// Variables of the .env file that are no secrets; * for all [default: each new entry is secret]
    #[arg(long, requires = "prefix", value_name = "NAME,…", value_parser = parse::list::<String>)]
    pub(crate) public: Vec<List<String>>,
    /// Put the entries under another prefix. All keys of the file must start with OLD
    #[arg(long, conflicts_with = "prefix", value_name = "OLD=NEW", value_parser = replacement)]
    pub(crate) replace_prefix: Option<(KeyPrefix, KeyPrefix)>,
    /// Delete the keys with this prefix that are not in the file
    #[arg(long, value_name = "PREFIX", value_parser = KeyPrefix::delimited)]
    pub(crate) prune: Option<KeyPrefix>,
    /// Id of the Nacos namespace, which the export does not contain [default: public]
    #[arg(long, value_name = "ID")]
    pub(crate) nacos_namespace: Option<String>,
    /// Validate the file and list the changes, but change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Replace entries that differ from the file
    #[arg(long)]
    pub(crate) overwrite: bool,
    #[command(flatten)]
    pub(crate) force: ForceConflicts,
    /// Let --prune delete secrets, or all keys with its prefix, without asking
    #[arg(short, long)]
    pub(crate) yes: bool,
}

fn replacement(text: &str) -> Result<(KeyPrefix, KeyPrefix), Invalid> {
    let (old, new) =
        text.split_once('=').ok_or_else(|| Invalid("expected OLD=NEW, such as shop.=staging.".to_owned()))?;
    Ok((variable_prefix(old)?, variable_prefix(new)?))
}
