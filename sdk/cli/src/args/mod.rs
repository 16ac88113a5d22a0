//! The definition of the command line.

mod audit;
mod bench;
mod certificate;
mod cluster;
mod config;
mod context;
mod credentials;
mod gateway;
mod groups;
mod namespace;
mod node;
mod policy;
mod resource;
mod rollout;
mod route;
mod route_access;
mod split;
mod tls;
mod token;
mod values;
mod warnings;
mod webhook;

use std::time::Duration;

use clap::builder::{EnumValueParser, TypedValueParser};
use clap::{ArgAction, Args, Parser, Subcommand};
use clap_complete::Shell;
use kenger_sdk::{Client, Credentials, Endpoint};
use kenger_types::audit::Reason;
use kenger_types::{Invalid, NamespaceName, Revision, parse, trust};

use crate::context::{Context, Contexts};
use crate::error::{CommandError, EXIT_CODES};
use crate::output::{Destination, Format, Output, Secrets};

pub(crate) use audit::{HistoryArgs, UndoArgs};
pub(crate) use bench::{
    BenchArgs, BenchCommand, BenchOptions, CONNECTIONS_MAX, ClusterBench, GrpcArgs, HeartbeatArgs, HttpArgs,
    LoadArgs, LookupArgs, RouteBenchArgs, ServerLoad, WatchBenchArgs,
};
pub(crate) use certificate::{AcmeCommand, AcmeEnableArgs, CertAddArgs, CertCommand};
pub(crate) use cluster::{BackupArgs, ClusterCommand, MemberCommand};
pub(crate) use config::{
    ConfigBatchArgs, ConfigCommand, ConfigExecArgs, ConfigImportArgs, ConfigSetArgs, ConfigWatchArgs,
};
pub(crate) use context::ContextCommand;
pub use credentials::CredentialArgs;
use credentials::variable;
pub(crate) use gateway::GatewayCommand;
pub use groups::{COMMAND_GROUPS, CommandGroup};
use groups::{GroupedHelp, HELP_WIDTH_MAX};
pub(crate) use namespace::{NsCommand, NsUpdateArgs};
pub(crate) use node::{NodeCommand, NodeListArgs, NodeRegisterArgs, NodeUpdateArgs};
pub(crate) use policy::{FieldChange, PolicyCommand, PolicySetArgs};
pub(crate) use resource::{ApplyArgs, ApplyOptions, ExportArgs};
pub(crate) use rollout::{
    RolloutCommand, RolloutPromoteArgs, RolloutStartArgs, RolloutTarget, ServiceTarget,
};
pub(crate) use route::{HeaderFlags, LimitFlags, RouteCommand, RouteDeleteArgs, RouteListArgs, RouteSetArgs};
pub(crate) use split::{SplitCommand, SplitSetArgs, StickyKey, VersionShare};
pub(crate) use tls::TlsCommand;
pub(crate) use token::{TokenCommand, TokenCreateArgs};
use values::List;
pub(crate) use values::{Address, ChangeFlags, DryRun, ForceConflicts, OrDefault, Stale, WaitOption};
use warnings::Warnings;
pub(crate) use webhook::{WebhookCommand, WebhookSetArgs};

const EXAMPLES: &str = "\
Examples:
  kengerctl context set prod --endpoints 192.0.2.1:5000,192.0.2.2:5000 --token-file prod.token
  kengerctl cluster status
  kengerctl node list web
  kengerctl node weight web 192.0.2.17:8080 10
  kengerctl watch --ns web -o json | jq .
";

/// Manages the nodes, namespaces and members of a Kenger cluster.
#[derive(Debug, Parser)]
#[command(name = "kengerctl", version, max_term_width = HELP_WIDTH_MAX, arg_required_else_help = true)]
#[command(after_help = format!("{EXAMPLES}\n{EXIT_CODES}"), disable_help_subcommand = true)]
#[command(grouped_help = COMMAND_GROUPS)]
pub struct Cli {
    #[command(flatten)]
    pub(crate) warnings: Warnings,
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

const ENDPOINTS_VARIABLE: &str = "KENGER_ENDPOINTS";
const CONTEXT_VARIABLE: &str = "KENGER_CONTEXT";
const ENDPOINT_DEFAULT: &str = "http://127.0.0.1:5000";

/// The options of all commands. Their variables are not read by clap, which would then show them as arguments
/// in the usage line of every error.
#[derive(Debug, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Global {
    /// Use the endpoints and credentials of this context, and ignore their variables [env: KENGER_CONTEXT]
    #[arg(long, global = true, value_name = "NAME")]
    context: Option<String>,
    /// API addresses of members, separated by commas; if one does not respond, the next one is tried
    /// [env: KENGER_ENDPOINTS] [default: those of the current context, or http://127.0.0.1:5000]
    #[arg(short, long, global = true, value_name = "URL,…", value_parser = parse::list::<String>)]
    endpoints: Vec<List<String>>,
    #[command(flatten)]
    credentials: CredentialArgs,
    /// Output format: table, wide (a table with more columns) or json
    #[arg(
        short,
        long,
        global = true,
        value_parser = EnumValueParser::<Format>::new().map(Destination::Format),
        ignore_case = true,
        default_value = "table",
        value_name = "FORMAT",
        hide_possible_values = true
    )]
    output: Destination,
    /// Timeout of a request, including retries on other members; does not end `watch`
    #[arg(long, global = true, default_value = "10s", value_name = "TIME", value_parser = parse::duration)]
    timeout: Duration,
    /// Reason for a change, which `kengerctl history` shows
    #[arg(long, global = true, value_name = "TEXT")]
    pub(crate) reason: Option<Reason>,
    /// Print only the result, without status messages
    #[arg(short, long, global = true, action = ArgAction::SetTrue)]
    quiet: bool,
    /// Print secrets: secret entries, password hashes and request headers of routes, and values of rules for testers
    #[arg(long, global = true, conflicts_with = "hide_secrets")]
    show_secrets: bool,
    /// Leave secrets out of an export or a list as JSON, which need one of these two flags if there are any
    #[arg(long, global = true)]
    hide_secrets: bool,
}

impl Global {
    /// Builds a client for the members.
    pub(crate) fn client(&self) -> Result<Client, CommandError> {
        if self.timeout.is_zero() {
            return Err(CommandError::Usage("--timeout must be greater than 0".to_owned()));
        }
        let (endpoints, credentials) = self.connection()?;
        let client =
            Client::builder().endpoints(endpoints).credentials(credentials).timeout(self.timeout).build()?;

        for warning in self.credentials.warnings(client.uses_tls()) {
            self.output().remark(&format!("warning: {warning}"));
        }
        Ok(client)
    }

    /// Turns to the cluster of a surrounding `kenger run`, unless an option or a named context says otherwise, or it is the chosen one anyway.
    pub(crate) fn follow_kenger_run(&mut self) {
        let Some(listed) = variable(trust::variable::RUN_REGISTRY) else { return };
        let of_run = Vec::from_iter(parse::items(&listed).map(str::to_owned));
        let is_of_run =
            |text: &String| text.parse::<Endpoint>().is_ok_and(|it| of_run.contains(&it.to_string()));
        let is_chosen = self.connection().is_ok_and(|(endpoints, _)| endpoints.iter().any(is_of_run));
        if self.endpoints.is_empty() && self.context_name().is_none() && !is_chosen {
            self.endpoints = vec![of_run];
        }
    }

    pub(crate) fn credentials(&self) -> Result<Credentials, CommandError> {
        Ok(self.connection()?.1)
    }

    /// Returns the endpoints and credentials. The current context applies only if no endpoints are given, so that its token
    /// never goes to another cluster.
    fn connection(&self) -> Result<(Vec<String>, Credentials), Invalid> {
        if let Some(name) = self.context_name() {
            let mut context = Contexts::load()?.find(&name)?.clone();
            self.apply_flags(&mut context)?;
            return context.into_parts();
        }

        let credentials = self.credentials.resolve()?;
        if !self.endpoints.is_empty() {
            return Ok((self.endpoints.concat(), credentials));
        }
        if let Some(listed) = variable(ENDPOINTS_VARIABLE) {
            return Ok((parse::items(&listed).map(str::to_owned).collect(), credentials));
        }

        let contexts = Contexts::load()?;
        let Some(name) = &contexts.current else {
            return Ok((vec![ENDPOINT_DEFAULT.to_owned()], credentials));
        };
        let mut context = contexts.find(name)?.clone();
        context.override_with(credentials);
        context.into_parts()
    }

    fn context_name(&self) -> Option<String> {
        self.context.clone().or_else(|| variable(CONTEXT_VARIABLE))
    }

    /// Overrides a context with the options on the command line.
    pub(crate) fn apply_flags(&self, context: &mut Context) -> Result<(), Invalid> {
        if !self.endpoints.is_empty() {
            context.endpoints = self.endpoints.concat();
        }
        context.override_with(self.credentials.flags()?);
        Ok(())
    }

    pub(crate) fn output(&self) -> Output {
        let secrets = match (self.hide_secrets, self.show_secrets) {
            (true, _) => Secrets::Hide,
            (false, true) => Secrets::Show,
            (false, false) => Secrets::Unsaid,
        };
        Output::new(self.output.format(), self.quiet).with_secrets(secrets)
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show the state of the cluster
    #[command(subcommand, arg_required_else_help = true)]
    Cluster(ClusterCommand),
    /// Show and change the members
    #[command(subcommand)]
    Member(MemberCommand),
    /// Require TLS for clients, and rotate the cluster's CA
    #[command(subcommand, arg_required_else_help = true)]
    Tls(TlsCommand),
    /// Route requests to namespaces by host and path
    #[command(subcommand, arg_required_else_help = true)]
    Route(RouteCommand),
    /// Manage the certificates that gateways serve
    #[command(subcommand, visible_alias = "certificate", arg_required_else_help = true)]
    Cert(CertCommand),
    /// Get certificates automatically from Let's Encrypt or another ACME CA
    #[command(subcommand, arg_required_else_help = true)]
    Acme(AcmeCommand),
    /// Manage namespaces, one for each service
    #[command(subcommand, visible_aliases = ["namespace", "service"], arg_required_else_help = true)]
    Ns(NsCommand),
    /// Manage nodes, which are instances of services
    #[command(subcommand, arg_required_else_help = true)]
    Node(NodeCommand),
    /// Split traffic among versions of a service
    #[command(subcommand, arg_required_else_help = true)]
    Split(SplitCommand),
    /// Run a canary release, with automatic rollback if the new version fails
    #[command(subcommand, arg_required_else_help = true)]
    Rollout(RolloutCommand),
    /// Set the protocol, load balancing, health check, timeouts and rollout defaults of a namespace
    #[command(subcommand, arg_required_else_help = true)]
    Policy(PolicyCommand),
    /// Show the gateways
    #[command(subcommand, arg_required_else_help = true)]
    Gateway(GatewayCommand),
    /// Manage the configuration, which is a store of keys with typed values
    #[command(subcommand, arg_required_else_help = true)]
    Config(ConfigCommand),
    /// Create, list and revoke API tokens
    #[command(subcommand, arg_required_else_help = true)]
    Token(TokenCommand),
    /// Send notifications about rollouts and problems to a chat or any URL
    #[command(subcommand, arg_required_else_help = true)]
    Webhook(WebhookCommand),
    /// Save the endpoints and credentials of clusters, and choose one
    #[command(subcommand, arg_required_else_help = true)]
    Context(ContextCommand),
    /// Show requests, failures and response times by version, live
    #[command(after_help = "Example: kengerctl top web")]
    Top(TopArgs),
    /// Show changes of nodes and namespaces as they happen
    #[command(after_help = "Example: kengerctl watch --ns web,shop")]
    Watch(WatchArgs),
    /// Show who changed what, when and why
    #[command(after_help = "Example: kengerctl history web --since 1h")]
    History(HistoryArgs),
    /// Undo a change of a weight, a split, policies, routes or the configuration
    #[command(after_help = "Example: kengerctl undo 1767323045678")]
    Undo(UndoArgs),
    /// Print all non-secret resources, such as routes and policies, as TOML
    Export(ExportArgs),
    /// Create and update resources from a TOML or JSON file
    Apply(ApplyArgs),
    /// Back up the registry to a file, from which `kenger restore` creates a new cluster
    #[command(after_help = "Example: kengerctl backup kenger.backup")]
    Backup(BackupArgs),
    /// Measure the performance of a running cluster
    #[command(arg_required_else_help = true)]
    Bench(BenchArgs),
    /// Print a completion script for a shell
    #[command(after_help = "Example, in ~/.bashrc: source <(kengerctl completions bash)")]
    Completions {
        /// Name of the shell
        #[arg(ignore_case = true)]
        shell: Shell,
    },
}

#[derive(Debug, Args)]
pub(crate) struct TopArgs {
    /// Names of namespaces [default: all]
    #[arg(value_parser = parse::list::<NamespaceName>)]
    pub(crate) ns: Vec<List<NamespaceName>>,
    /// Refresh interval
    #[arg(long, default_value = "1s", value_name = "TIME", value_parser = interval)]
    pub(crate) interval: Duration,
    /// Exit after printing this many tables
    #[arg(long, value_name = "NUMBER")]
    pub(crate) count: Option<u64>,
}

/// Reads a time of at least a second: gateways report only as often.
fn interval(text: &str) -> Result<Duration, String> {
    let time = parse::duration(text)?;
    if time < Duration::from_secs(1) { Err("the shortest interval is 1s".to_owned()) } else { Ok(time) }
}

#[derive(Debug, Args)]
pub(crate) struct WatchArgs {
    /// Show only these namespaces, separated by commas
    #[arg(long, value_name = "NAME,…", value_parser = parse::list::<NamespaceName>)]
    pub(crate) ns: Vec<List<NamespaceName>>,
    /// Start with the changes after this revision instead of the current state
    #[arg(long, value_name = "REVISION")]
    pub(crate) since: Option<Revision>,
    /// Read from the leader, which sends changes first
    #[arg(long)]
    pub(crate) from_leader: bool,
    /// Exit after the changes of this many revisions
    #[arg(long, value_name = "NUMBER")]
    pub(crate) count: Option<u64>,
    #[command(flatten)]
    pub(crate) stale: Stale,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_defined_consistently() {
        Cli::command().debug_assert();
    }

    /// Returns all commands without subcommands: the words to type, and the text after the help.
    fn leaves(command: &clap::Command, path: &str) -> Vec<(String, String)> {
        let path = format!("{path}{} ", command.get_name());
        if command.has_subcommands() {
            return command.get_subcommands().flat_map(|command| leaves(command, &path)).collect();
        }
        vec![(path, command.get_after_help().map(ToString::to_string).unwrap_or_default())]
    }

    #[test]
    fn the_help_of_each_command_has_a_valid_example() {
        for (path, help) in leaves(&Cli::command(), "") {
            assert!(
                help.lines().all(|line| line.chars().count() <= 100),
                "a line in the help of {path:?} is too long: {help}"
            );
            let at =
                help.find(path.trim_end()).unwrap_or_else(|| panic!("no example of {path:?} in {help:?}"));
            let example = help[at..].lines().next().unwrap().trim_end_matches(')');
            Cli::try_parse_from(example.split_whitespace()).unwrap();
        }
    }
}
