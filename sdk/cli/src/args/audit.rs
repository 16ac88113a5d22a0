//! The arguments of `history` and `undo`.

use std::num::NonZeroUsize;

use clap::Args;
use kenger_types::audit::Since;
use kenger_types::{ConfigKey, NamespaceName, Revision};

use super::values::{ChangeFlags, Stale, WaitOption};

#[derive(Debug, Args)]
pub(crate) struct HistoryArgs {
    /// Name of a namespace, also of a deleted one [default: everything that the token may see]
    pub(crate) ns: Option<NamespaceName>,
    /// Show only the changes of this configuration entry
    #[arg(long, conflicts_with = "ns")]
    pub(crate) key: Option<ConfigKey>,
    /// Show changes since this long ago (1h), or since a date or time in UTC (2026-01-02T03:04:05Z)
    #[arg(long, value_name = "TIME")]
    pub(crate) since: Option<Since>,
    /// Show only this revision
    #[arg(long)]
    pub(crate) revision: Option<Revision>,
    /// Maximum number of entries [default: 100; with --since, all]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) limit: Option<NonZeroUsize>,
    /// Continue a listing with the entries before this one
    #[arg(long, value_name = "ID")]
    pub(crate) before: Option<u64>,
    #[command(flatten)]
    pub(crate) stale: Stale,
}

#[derive(Debug, Args)]
pub(crate) struct UndoArgs {
    /// Revision of the change, as `kengerctl history` shows it
    pub(crate) revision: Revision,
    #[command(flatten)]
    pub(crate) change: ChangeFlags,
    #[command(flatten)]
    pub(crate) wait: WaitOption,
}
