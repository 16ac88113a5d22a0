//! The command `split`.

use std::str::FromStr;

use clap::{Args, Subcommand};
use kenger_types::split::{RequestKey, SplitRule};
use kenger_types::{Invalid, NamespaceName, ServiceVersion, Share, parse};

use super::values::{self, ChangeFlags, Condition, List, Stale, WaitOption};

#[derive(Debug, Subcommand)]
pub(crate) enum SplitCommand {
    /// Split the traffic of a namespace among versions
    Set(SplitSetArgs),
    /// Show the shares of the versions and their nodes
    #[command(visible_aliases = ["list", "ls"], after_help = "Example: kengerctl split show web")]
    Show {
        /// Name of the namespace [default: all]
        ns: Option<NamespaceName>,
        #[command(flatten)]
        stale: Stale,
    },
    /// Remove the split: all nodes get requests by their weights again
    #[command(visible_alias = "rm", after_help = "Example: kengerctl split clear web")]
    Clear {
        /// Name of the namespace
        ns: NamespaceName,
        #[command(flatten)]
        condition: Condition,
        #[command(flatten)]
        wait: WaitOption,
        #[command(flatten)]
        change: ChangeFlags,
    },
}

const SET_HELP: &str = "\
Nodes of versions that are not listed are on standby: they get no requests.

Examples:
  kengerctl split set web v1=95% v2=5%
  kengerctl split set web v1 v2=0.5% --sticky cookie:user --wait
  kengerctl split set web '*' v2=5% --rule header:x-canary=always=v2
";

#[derive(Debug, Args)]
#[command(after_help = SET_HELP)]
pub(crate) struct SplitSetArgs {
    /// Name of the namespace
    pub(crate) ns: NamespaceName,
    /// Versions, as in the metadata `version` of the nodes, with their traffic shares. One version without a share
    /// gets the rest. `*` stands for all versions that are not listed
    #[arg(required = true, value_parser = parse::list::<VersionShare>, value_name = "VERSION=PERCENT")]
    pub(crate) shares: Vec<List<VersionShare>>,
    /// Send requests with the same value to the same version: header:NAME, cookie:NAME, address, or none
    /// [default: unchanged]
    #[arg(long, value_name = "KEY")]
    pub(crate) sticky: Option<StickyKey>,
    /// Send requests with this value to this version, such as header:x-canary=always=v2; can be repeated, and replaces
    /// all earlier rules
    #[arg(long = "rule", value_name = "KEY=VALUE=VERSION", conflicts_with = "no_rules")]
    pub(crate) rules: Vec<SplitRule>,
    /// Remove all rules
    #[arg(long)]
    pub(crate) no_rules: bool,
    #[command(flatten)]
    pub(crate) condition: Condition,
    #[command(flatten)]
    pub(crate) wait: WaitOption,
    #[command(flatten)]
    pub(crate) change: ChangeFlags,
}

/// A version with its share; `None` is the rest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct VersionShare {
    pub(crate) version: ServiceVersion,
    pub(crate) share: Option<Share>,
}

impl FromStr for VersionShare {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let (version, share) = match text.rsplit_once('=') {
            Some((version, share)) => (version, Some(share.parse()?)),
            // `v2:5%`, or the second half of `v2=0,5%`, would otherwise be a version that gets the rest.
            None if text.ends_with(['%', '％']) => {
                return Err(Invalid(format!("{text:?} is not VERSION=PERCENT, such as v2=0.5%")));
            }
            None => (text, None),
        };
        Ok(Self { version: values::version(version)?, share })
    }
}

/// `None` stands for the word `none`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StickyKey(pub(crate) Option<RequestKey>);

impl FromStr for StickyKey {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        if parse::is_keyword(text, "none") { Ok(Self(None)) } else { text.parse().map(Some).map(Self) }
    }
}
