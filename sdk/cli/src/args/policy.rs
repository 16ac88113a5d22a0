//! The command `policy`. Its flags have the names of the gateway settings and rollout flags that they stand for.

use clap::{Args, Subcommand};
use kenger_types::policy::{
    Affinity, BalanceMethod, CaBundle, GrpcService, HostHeader, Period, Protocol, ReplayPattern, StatusSet,
};
use kenger_types::rollout::Steps;
use kenger_types::rollout_options::{AllowedChange, MetricQuery, PageText};
use kenger_types::{HealthPath, Host, Invalid, NamespaceName, parse};
use serde::Serialize;
use serde_json::{Value, json};

use super::values::{Condition, DryRun, OrDefault, Switch, WaitOption, one_or_none};
use crate::error::CommandError;

#[derive(Debug, Subcommand)]
pub(crate) enum PolicyCommand {
    /// Change fields of a namespace's policy
    Set(Box<PolicySetArgs>),
    /// Show the fields that policies set
    #[command(visible_aliases = ["list", "ls"], after_help = "Example: kengerctl policy show web")]
    Show {
        /// Name of the namespace [default: all]
        ns: Option<NamespaceName>,
    },
    /// Remove a namespace's policy
    #[command(visible_alias = "rm", after_help = "Example: kengerctl policy clear web")]
    Clear {
        /// Name of the namespace
        ns: NamespaceName,
        #[command(flatten)]
        condition: Condition,
        #[command(flatten)]
        wait: WaitOption,
        #[command(flatten)]
        dry_run: DryRun,
    },
}

const SET_HELP: &str = "\
Only the named fields change. The value `default` removes a field, so that the gateway's setting
or the built-in rollout default applies again.

Examples:
  kengerctl policy set web --health-host shop.example --health-statuses 2xx --wait
  kengerctl policy set web --auto-rollout
  kengerctl policy set api --protocol h2c --health-grpc --balance least-requests
  kengerctl policy set web --response-timeout 5m --steps 10,50,100 --manual
  kengerctl policy set web --response-timeout default --manual=default
";

#[derive(Debug, Args)]
#[command(after_help = SET_HELP)]
pub(crate) struct PolicySetArgs {
    /// Name of the namespace
    pub(crate) ns: NamespaceName,
    #[command(flatten)]
    pub(crate) condition: Condition,
    #[command(flatten)]
    pub(crate) wait: WaitOption,
    #[command(flatten)]
    pub(crate) dry_run: DryRun,
    #[command(flatten)]
    upstream: UpstreamFlags,
    #[command(flatten)]
    health: HealthFlags,
    #[command(flatten)]
    timeouts: TimeoutFlags,
    #[command(flatten)]
    rollout: RolloutFlags,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Protocol and load balancing")]
struct UpstreamFlags {
    /// Protocol of the nodes: http, https, h2c, h2 or tcp; gRPC needs h2c or h2
    #[arg(long, value_parser = field(str::parse::<Protocol>))]
    protocol: Option<Value>,
    /// Name that the nodes' certificates must have, instead of each node's host
    #[arg(long, value_name = "HOST", value_parser = field(str::parse::<Host>))]
    server_name: Option<Value>,
    /// PEM file with the CAs of the nodes' certificates, instead of the system's
    #[arg(long, value_name = "FILE", value_parser = field(ca_bundle))]
    node_ca_file: Option<Value>,
    /// Load balancing method: weighted or least-requests
    #[arg(long, value_name = "METHOD", value_parser = field(str::parse::<BalanceMethod>))]
    balance: Option<Value>,
    /// Session affinity: keep each client on one node, by cookie or address
    #[arg(long, value_name = "KEY", value_parser = field(str::parse::<Affinity>))]
    affinity: Option<Value>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Health check")]
struct HealthFlags {
    /// Host header of checks, instead of the node's address
    #[arg(long, value_name = "HOST", value_parser = field(str::parse::<HostHeader>))]
    health_host: Option<Value>,
    /// The only statuses that pass, such as 200, 2xx or 200-204,401
    #[arg(long, value_name = "STATUS,…", value_parser = field(str::parse::<StatusSet>))]
    health_statuses: Option<Value>,
    /// Use the gRPC health protocol, for the whole server or one service; or off
    #[arg(long, switch = grpc_service, value_name = "SERVICE")]
    health_grpc: Option<Value>,
    /// Interval between checks of a node
    #[arg(long, value_name = "TIME", value_parser = field(str::parse::<Period>))]
    health_interval: Option<Value>,
    /// Timeout of a check
    #[arg(long, value_name = "TIME", value_parser = field(str::parse::<Period>))]
    health_timeout: Option<Value>,
    /// Consecutive successful checks that mark a node healthy
    #[arg(long, value_name = "NUMBER", value_parser = field(number))]
    health_rise: Option<Value>,
    /// Consecutive failed checks that mark a node unhealthy
    #[arg(long, value_name = "NUMBER", value_parser = field(number))]
    health_fall: Option<Value>,
    /// Percentage of healthy weight below which unhealthy nodes also receive requests
    #[arg(long, value_name = "PERCENT", value_parser = field(percent))]
    health_panic_percent: Option<Value>,
    /// Let only gateways act on their checks; lookups also return the nodes that fail them
    #[arg(long, switch = field(parse::boolean))]
    health_gateways_only: Option<Value>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Timeouts")]
struct TimeoutFlags {
    /// Timeout for connecting to a node
    #[arg(long, value_name = "TIME", value_parser = field(str::parse::<Period>))]
    connect_timeout: Option<Value>,
    /// Timeout for an exchange with a node that makes no progress
    #[arg(long, value_name = "TIME", value_parser = field(str::parse::<Period>))]
    response_timeout: Option<Value>,
    /// Idle timeout of WebSockets and other tunnels
    #[arg(long, value_name = "TIME", value_parser = field(str::parse::<Period>))]
    tunnel_idle_timeout: Option<Value>,
    /// While no node is ready, for example during a restart, let requests wait for up to this time
    #[arg(long, value_name = "TIME", value_parser = field(str::parse::<Period>))]
    hold_timeout: Option<Value>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Rollouts, and defaults for `rollout start`")]
struct RolloutFlags {
    /// Put each new version on standby when it registers, and roll it out automatically
    #[arg(long, switch = field(parse::boolean))]
    auto_rollout: Option<Value>,
    /// Traffic share of the new version at each step, in percent, ascending to 100
    #[arg(long, value_name = "PERCENT,…", value_parser = field(str::parse::<Steps>))]
    steps: Option<Value>,
    /// Minimum duration of each step but the last
    #[arg(long, value_name = "TIME", value_parser = field(parse::seconds))]
    step_time: Option<Value>,
    /// Minimum duration of the last step
    #[arg(long, value_name = "TIME", value_parser = field(parse::seconds))]
    bake_time: Option<Value>,
    /// Ignore slow responses for this time after the beginning of a step
    #[arg(long, value_name = "TIME", value_parser = field(parse::seconds))]
    warm_up: Option<Value>,
    /// Path for synthetic checks; repeatable, and replaces all earlier paths
    #[arg(long = "check", value_name = "PATH", value_parser = field(one_or_none::<HealthPath>))]
    checks: Vec<Value>,
    /// Fail a check whose page lacks this text, as in '/cart Your cart'; without a path, every page; repeatable
    #[arg(long, value_name = "[PATH ]TEXT", value_parser = field(one_or_none::<PageText>))]
    require_text: Vec<Value>,
    /// Fail a check whose page has this text; repeatable
    #[arg(long, value_name = "[PATH ]TEXT", value_parser = field(one_or_none::<PageText>))]
    forbid_text: Vec<Value>,
    /// Prometheus query and the threshold to meet, as in 'errors{version="{{canary}}"} < 0.01'; repeatable
    #[arg(long = "query", value_name = "QUERY", value_parser = field(one_or_none::<MetricQuery>))]
    queries: Vec<Value>,
    /// Intended differences from the old version: redirects, 4xx or latency
    #[arg(long, value_name = "CHANGE,…", value_parser = field(parse::list::<AllowedChange>))]
    allow: Option<Value>,
    /// Do not retry on the old version a GET or HEAD that the new one fails with 5xx
    #[arg(long, switch = field(parse::boolean))]
    no_retry: Option<Value>,
    /// Do not set the cookie that keeps a page and its assets on one version
    #[arg(long, switch = field(parse::boolean))]
    no_cookie: Option<Value>,
    /// Let checks replay the GETs of visitors that match, as in '/posts/*'; or all, or none. Repeatable, and replaces earlier patterns
    #[arg(long, value_name = "PATTERN,…", value_parser = field(ReplayPattern::parse_list), conflicts_with = "no_replay")]
    replay: Vec<Value>,
    /// Forget the URLs of visitors and replay none, until the next --replay
    #[arg(long, switch = field(parse::boolean))]
    no_replay: Option<Value>,
    /// Begin step 1, then wait for `rollout promote` to end each step
    #[arg(long, switch = field(parse::boolean))]
    manual: Option<Value>,
    /// Continue even without traffic if the new version passes its health checks
    #[arg(long, switch = field(parse::boolean))]
    quiet_ok: Option<Value>,
    /// After a rollout, keep later versions on standby: they get no requests until their rollout
    #[arg(long, switch = field(parse::boolean))]
    hold_new: Option<Value>,
}

/// A change of one field of a policy.
#[derive(Debug)]
pub(crate) struct FieldChange {
    pub(crate) section: &'static str,
    pub(crate) field: &'static str,
    /// `null` removes the field.
    pub(crate) value: Value,
}

impl PolicySetArgs {
    /// Returns the changes that the flags name, at least one.
    pub(crate) fn changes(&self) -> Result<Vec<FieldChange>, CommandError> {
        let Self { upstream, health, timeouts, rollout, .. } = self;
        let replay = joined("--replay", &rollout.replay)?;
        let no_replay = if replay.as_ref().is_some_and(Value::is_array) {
            &Some(Value::Null)
        } else {
            &rollout.no_replay
        };
        let flags = [
            ("upstream", "protocol", &upstream.protocol),
            ("upstream", "server_name", &upstream.server_name),
            ("upstream", "ca", &upstream.node_ca_file),
            ("balance", "method", &upstream.balance),
            ("balance", "affinity", &upstream.affinity),
            ("health", "grpc", &health.health_grpc),
            ("health", "host", &health.health_host),
            ("health", "statuses", &health.health_statuses),
            ("health", "interval", &health.health_interval),
            ("health", "timeout", &health.health_timeout),
            ("health", "rise", &health.health_rise),
            ("health", "fall", &health.health_fall),
            ("health", "panic_percent", &health.health_panic_percent),
            ("health", "gateways_only", &health.health_gateways_only),
            ("timeouts", "connect", &timeouts.connect_timeout),
            ("timeouts", "response", &timeouts.response_timeout),
            ("timeouts", "tunnel_idle", &timeouts.tunnel_idle_timeout),
            ("timeouts", "hold", &timeouts.hold_timeout),
            ("rollout", "auto", &rollout.auto_rollout),
            ("rollout", "steps", &rollout.steps),
            ("rollout", "step_seconds", &rollout.step_time),
            ("rollout", "bake_seconds", &rollout.bake_time),
            ("rollout", "warm_up_seconds", &rollout.warm_up),
            ("rollout", "checks", &joined("--check", &rollout.checks)?),
            ("rollout", "require_text", &joined("--require-text", &rollout.require_text)?),
            ("rollout", "forbid_text", &joined("--forbid-text", &rollout.forbid_text)?),
            ("rollout", "queries", &joined("--query", &rollout.queries)?),
            ("rollout", "allow", &rollout.allow),
            ("rollout", "no_retry", &rollout.no_retry),
            ("rollout", "no_cookie", &rollout.no_cookie),
            ("rollout", "replay", &replay),
            ("rollout", "no_replay", no_replay),
            ("rollout", "manual", &rollout.manual),
            ("rollout", "quiet_ok", &rollout.quiet_ok),
            ("rollout", "hold_new", &rollout.hold_new),
        ];
        let changes: Vec<_> = flags
            .into_iter()
            .filter_map(|(section, field, value)| Some(FieldChange { section, field, value: value.clone()? }))
            .collect();

        if changes.is_empty() {
            let message =
                "name at least one field, such as --health-host; `kengerctl policy set --help` lists all";
            return Err(CommandError::Usage(message.to_owned()));
        }
        Ok(changes)
    }
}

/// Joins the lists of a repeatable flag.
fn joined(flag: &str, lists: &[Value]) -> Result<Option<Value>, CommandError> {
    match lists {
        [] | [_] => Ok(lists.first().cloned()),
        _ if lists.contains(&Value::Null) => {
            Err(CommandError::Usage(format!("`{flag} default` cannot be combined with other values")))
        }
        _ => Ok(Some(lists.iter().filter_map(Value::as_array).flatten().cloned().collect())),
    }
}

/// Returns a parser that yields the JSON of a field, or `null` for the word `default`.
fn field<T: Serialize>(
    parse: fn(&str) -> Result<T, Invalid>,
) -> impl Fn(&str) -> Result<Value, Invalid> + Clone {
    move |text| Ok(json!(OrDefault::parse_with(text, parse)?.value()))
}

/// `on` is the whole server, whose name is empty.
fn grpc_service(text: &str) -> Result<Value, Invalid> {
    match parse::boolean(text) {
        Ok(is_on) => Ok(json!(is_on.then_some(""))),
        Err(_) => field(str::parse::<GrpcService>)(text),
    }
}

fn ca_bundle(file: &str) -> Result<CaBundle, Invalid> {
    parse::read_pem(file)?.parse()
}

fn number(text: &str) -> Result<u16, Invalid> {
    parse::integer(text).ok_or_else(|| Invalid(format!("{text:?} is not an integer up to 100")))
}

fn percent(text: &str) -> Result<u16, Invalid> {
    number(parse::trim(text).trim_end_matches(['%', '％']))
}
