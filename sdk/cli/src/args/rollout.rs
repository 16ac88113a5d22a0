//! The command `rollout`.

use std::str::FromStr;
use std::time::Duration;

use clap::{Args, Subcommand};
use kenger_types::rollout::Steps;
use kenger_types::rollout_options::{AllowedChange, MetricQuery, PageText};
use kenger_types::{HealthPath, Invalid, NamespaceName, Revision, ServiceVersion, parse};

use super::values::{self, Condition, DryRun, List, Stale, Switch, one_or_none};

#[derive(Debug, Subcommand)]
pub(crate) enum RolloutCommand {
    /// Shift traffic to a new version in steps, and roll back if it fails
    Start(Box<RolloutStartArgs>),
    /// Show the rollout of a namespace with its stats and verdict
    #[command(after_help = "Example: kengerctl rollout status web")]
    Status {
        /// Name of the namespace
        ns: NamespaceName,
        #[command(flatten)]
        stale: Stale,
    },
    /// Wait for the end of a rollout; exits with code 76 if it was rolled back or aborted
    #[command(after_help = "Example: kengerctl rollout wait web --deadline 1h")]
    Wait {
        /// Name of the namespace
        ns: NamespaceName,
        /// Give up after this time, with exit code 75; the rollout continues
        #[arg(long, value_name = "TIME", value_parser = parse::duration)]
        deadline: Option<Duration>,
    },
    /// Pause a rollout at its current share; failures still roll it back
    #[command(after_help = "Example: kengerctl rollout pause web")]
    Pause(RolloutTarget),
    /// Resume a paused rollout
    #[command(after_help = "Example: kengerctl rollout resume web")]
    Resume(RolloutTarget),
    /// Advance to the next step now; in the last step, finish the rollout
    Promote(RolloutPromoteArgs),
    /// Accept the changed paths that block a rollout, such as moved or removed pages
    #[command(
        after_help = "Examples:\n  kengerctl rollout accept web\n  kengerctl rollout accept web /old 'POST /orders/*'"
    )]
    Accept {
        #[command(flatten)]
        target: RolloutTarget,
        /// Paths as `rollout status` names them, or examples such as /orders/17 [default: all changed paths]
        #[arg(value_name = "PATH")]
        paths: Vec<String>,
    },
    /// Abort a rollout, and return all traffic to the old version
    #[command(visible_alias = "rollback", after_help = "Example: kengerctl rollout abort web")]
    Abort(RolloutTarget),
    /// List recent rollouts
    #[command(visible_alias = "ls", after_help = "Example: kengerctl rollout list web")]
    List {
        /// Name of the namespace [default: all]
        ns: Option<NamespaceName>,
        #[command(flatten)]
        stale: Stale,
    },
}

/// The rollout that an action changes.
#[derive(Debug, Args)]
pub(crate) struct RolloutTarget {
    /// Name of the namespace
    pub(crate) ns: NamespaceName,
    /// Fail unless the rollout has this id
    #[arg(long, value_name = "ID")]
    pub(crate) rollout: Option<Revision>,
    #[command(flatten)]
    pub(crate) dry_run: DryRun,
}

const PROMOTE_HELP: &str = "\
If the response is lost, the command retries without skipping a step. If it is interrupted or
exits with code 75, run it again: on the same machine, it completes the same promotion.
With --from-step, it is safe to retry anywhere.

Examples:
  kengerctl rollout promote web
  kengerctl rollout promote web --from-step 2
";

#[derive(Debug, Args)]
#[command(after_help = PROMOTE_HELP)]
pub(crate) struct RolloutPromoteArgs {
    #[command(flatten)]
    pub(crate) target: RolloutTarget,
    /// Skip all steps but the last
    #[arg(long)]
    pub(crate) full: bool,
    /// End only this step; if it has already ended, succeed without a change
    #[arg(long, value_name = "STEP")]
    pub(crate) from_step: Option<u8>,
}

const START_HELP: &str = "\
Start the rollout first, then the nodes of the new version: they get no requests before.
If they are already running, their traffic returns to the old version until the first step.

Services that need each other's new version are released together: each request gets either
only new or only old versions, and if one of them fails, all are rolled back.

The namespace's policy may set other defaults; see `kengerctl policy show`. Flags override it,
also `--manual=false`, and `none` for a list, as in `--check none`.

Examples:
  kengerctl rollout start web --to v2
  kengerctl rollout start web --to v2 --check / --check /api/items
  kengerctl rollout start web --to v2 --require-text '/cart Your cart' --forbid-text Traceback
  kengerctl rollout start web=v2,orders=v7
  kengerctl rollout start web --to v2 --steps 10,100 --step-time 5m --wait
";

#[derive(Debug, Args)]
#[command(after_help = START_HELP)]
pub(crate) struct RolloutStartArgs {
    /// Name of the namespace, or names of several ones with their new versions
    #[arg(required = true, value_parser = parse::list::<ServiceTarget>, value_name = "NS|NS=VERSION,…")]
    pub(crate) services: Vec<List<ServiceTarget>>,
    /// New version, as in the metadata `version` of its nodes
    #[arg(long, value_name = "VERSION", value_parser = values::version)]
    pub(crate) to: Option<ServiceVersion>,
    /// Old version, if there are nodes of several versions
    #[arg(long, value_name = "VERSION|NS=VERSION,…", value_parser = parse::list::<OldVersion>)]
    pub(crate) from: Vec<List<OldVersion>>,
    /// Traffic share of the new version at each step, in percent, ascending to 100
    /// [default: 1,5,25,50,100; at low traffic and without --manual, it may start at 5 or 25]
    #[arg(long, value_name = "PERCENT,…")]
    pub(crate) steps: Option<Steps>,
    /// Minimum duration of each step but the last [default: 1m]
    #[arg(long, value_name = "TIME", value_parser = parse::seconds)]
    pub(crate) step_time: Option<u32>,
    /// Minimum duration of the last step, in which the old version still gets some requests as a baseline [default: 10m]
    #[arg(long, value_name = "TIME", value_parser = parse::seconds)]
    pub(crate) bake_time: Option<u32>,
    /// Ignore slow responses for this time after the beginning of a step [default: 20s]
    #[arg(long, value_name = "TIME", value_parser = parse::seconds)]
    pub(crate) warm_up: Option<u32>,
    /// Send synthetic GET requests for this path to both versions; repeatable, up to 8 paths
    #[arg(long = "check", value_name = "PATH", value_parser = one_or_none::<HealthPath>)]
    pub(crate) checks: Option<Vec<List<HealthPath>>>,
    /// Fail a check whose page lacks this text, as in '/cart Your cart'; without a path, every page; repeatable
    #[arg(long, value_name = "[PATH ]TEXT", value_parser = one_or_none::<PageText>)]
    pub(crate) require_text: Option<Vec<List<PageText>>>,
    /// Fail a check whose page has this text; repeatable
    #[arg(long, value_name = "[PATH ]TEXT", value_parser = one_or_none::<PageText>)]
    pub(crate) forbid_text: Option<Vec<List<PageText>>>,
    /// Prometheus query and the threshold to meet, as in 'errors{version="{{canary}}"} < 0.01'; repeatable
    #[arg(long = "query", value_name = "QUERY", value_parser = one_or_none::<MetricQuery>)]
    pub(crate) queries: Option<Vec<List<MetricQuery>>>,
    /// Accept an intended difference from the old version: redirects, 4xx or latency
    #[arg(long, value_name = "CHANGE,…", value_parser = allowed_changes)]
    pub(crate) allow: Option<Vec<List<AllowedChange>>>,
    /// Do not retry on the old version a GET or HEAD that the new one fails with 5xx
    #[arg(long, switch = parse::boolean)]
    pub(crate) no_retry: Option<bool>,
    /// Do not set the cookie that keeps a page and its assets on one version
    #[arg(long, switch = parse::boolean)]
    pub(crate) no_cookie: Option<bool>,
    /// Begin step 1, then wait for `rollout promote` to end each step
    #[arg(long, switch = parse::boolean)]
    pub(crate) manual: Option<bool>,
    /// Continue even without traffic if the new version passes its health checks
    #[arg(long, switch = parse::boolean)]
    pub(crate) quiet_ok: Option<bool>,
    /// After this rollout, keep later versions on standby: they get no requests until their rollout
    #[arg(long, switch = parse::boolean)]
    pub(crate) hold_new: Option<bool>,
    /// Retry a version that was rolled back or aborted
    #[arg(long)]
    pub(crate) again: bool,
    /// Abort the current rollout first
    #[arg(long)]
    pub(crate) replace: bool,
    #[command(flatten)]
    pub(crate) condition: Condition,
    /// Wait for the end, as `rollout wait` does
    #[arg(long)]
    pub(crate) wait: bool,
    #[command(flatten)]
    pub(crate) dry_run: DryRun,
}

fn allowed_changes(text: &str) -> Result<List<AllowedChange>, Invalid> {
    if parse::is_keyword(text, "none") { Ok(Vec::new()) } else { parse::list(text) }
}

/// A namespace, perhaps with its new version: `web` or `web=v2`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServiceTarget {
    pub(crate) ns: NamespaceName,
    pub(crate) to: Option<ServiceVersion>,
}

impl FromStr for ServiceTarget {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let (ns, to) = text.split_once('=').map_or((text, None), |(ns, to)| (ns, Some(to)));
        Ok(Self { ns: parse::trim(ns).parse()?, to: to.map(values::version).transpose()? })
    }
}

/// A version, perhaps only of one namespace: `v1` or `web=v1`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OldVersion {
    pub(crate) ns: Option<NamespaceName>,
    pub(crate) version: ServiceVersion,
}

impl FromStr for OldVersion {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let (ns, version) = text.split_once('=').map_or((None, text), |(ns, version)| (Some(ns), version));
        Ok(Self { ns: ns.map(|ns| parse::trim(ns).parse()).transpose()?, version: values::version(version)? })
    }
}
