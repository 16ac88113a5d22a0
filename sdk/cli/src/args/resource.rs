//! The commands `export` and `apply`.

use std::path::PathBuf;

use clap::Args;
use kenger_types::resource::KindName;
use kenger_types::{NamespaceName, parse};

use super::values::{List, Stale, WaitOption};

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kengerctl export --ns web,shop
  kengerctl export > resources.toml")]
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
    /// Validate the file and show the differences, but change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Delete resources that are not in the file
    #[arg(long)]
    pub(crate) prune: bool,
    /// Prune only in these namespaces, separated by commas
    #[arg(long, requires = "prune", value_name = "NAME,…", value_parser = parse::list::<NamespaceName>)]
    pub(crate) prune_ns: Vec<List<NamespaceName>>,
    /// Do not ask before opening a path that has a password or an allow list, pruning with an empty file, or moving a serving route to a new namespace
    #[arg(short, long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) wait: WaitOption,
}
