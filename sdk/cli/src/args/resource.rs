//! The commands `export` and `apply`.

use std::path::PathBuf;

use clap::Args;
use kenger_types::resource::KindName;
use kenger_types::{NamespaceName, parse};

use super::values::{ChangeFlags, ForceConflicts, List, Stale, WaitOption};

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kengerctl export --ns web,shop
  kengerctl export --hide-secrets > resources.toml")]
pub(crate) struct ExportArgs {
    /// Only resources of this kind: policy or route
    #[arg(long)]
    pub(crate) kind: Option<KindName>,
    /// Only the resources of these namespaces, separated by commas
    #[arg(long, value_name = "NAME,…", value_parser = parse::list::<NamespaceName>)]
    pub(crate) ns: Vec<List<NamespaceName>>,
    #[command(flatten)]
    pub(crate) stale: Stale,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kengerctl apply resources.toml --dry-run
  kengerctl apply resources.toml --prune")]
pub(crate) struct ApplyArgs {
    /// Accept and prune only resources of this kind: policy or route
    #[arg(long)]
    pub(crate) kind: Option<KindName>,
    #[command(flatten)]
    pub(crate) options: ApplyOptions,
}

#[derive(Debug, Args)]
pub(crate) struct ApplyOptions {
    /// TOML or JSON file in the format of `export`, or - for standard input
    pub(crate) file: PathBuf,
    /// Delete resources that are not in the file; with an empty file, that is a hazard
    #[arg(long)]
    pub(crate) prune: bool,
    /// Prune only in these namespaces, separated by commas
    #[arg(long, requires = "prune", value_name = "NAME,…", value_parser = parse::list::<NamespaceName>)]
    pub(crate) prune_ns: Vec<List<NamespaceName>>,
    #[command(flatten)]
    pub(crate) force: ForceConflicts,
    #[command(flatten)]
    pub(crate) change: ChangeFlags,
    #[command(flatten)]
    pub(crate) wait: WaitOption,
}
