//! Runs the commands.

pub(crate) mod acme;
mod audit;
mod backup;
mod certificate;
mod change;
mod cluster;
mod config;
mod context;
mod file;
mod gateway;
mod member;
mod namespace;
mod node;
mod policy;
mod resource;
pub(crate) mod rollout;
mod route;
mod split;
mod tls;
mod token;
mod top;
mod watch;
mod webhook;

use std::io::{Write, stdout};

use kenger_sdk::{Answer, Client, Consistency};
use kenger_types::{ErrorCode, Namespace, NamespaceName, Revision};

use crate::args::{Cli, Command, ConfigCommand};
use crate::error::CommandError;
use crate::output::Output;

/// An attempt fails only because another writer has succeeded, so this many concurrent commands all succeed.
const UPDATE_ATTEMPTS_MAX: usize = 16;

/// Runs one command.
pub(crate) async fn run(mut cli: Cli, mut program: clap::Command) -> Result<(), CommandError> {
    let output = cli.global.output();
    for warning in &cli.warnings.0 {
        output.remark(&format!("warning: {warning}"));
    }

    if matches!(cli.command, Command::Config(ConfigCommand::Exec(_))) {
        cli.global.follow_kenger_run();
    }
    let client = cli.global.client().map(|client| match cli.command {
        // A benchmark acts as services do, and must not fill the audit log.
        Command::Bench(_) => client,
        _ => client.with_reason(&cli.global.reason.clone().unwrap_or_default()),
    });

    match cli.command {
        Command::Completions { shell } => {
            let mut script = Vec::new();
            let name = program.get_name().to_owned();
            clap_complete::generate(shell, &mut program, name, &mut script);
            Ok(stdout().lock().write_all(&script)?)
        }
        Command::Context(command) => context::run(&cli.global, command, output),
        Command::Cluster(command) => cluster::run(&client?, command, output).await,
        Command::Member(command) => member::run(&client?, command, output).await,
        Command::Tls(command) => tls::run(&client?, command, output).await,
        Command::Route(command) => route::run(&client?, command, output).await,
        Command::Cert(command) => certificate::run(&client?, command, output).await,
        Command::Acme(command) => acme::run(&client?, command, output).await,
        Command::Ns(command) => namespace::run(&client?, command, output).await,
        Command::Node(command) => node::run(&client?, command, output).await,
        Command::Rollout(command) => rollout::run(&client?, command, output).await,
        Command::Policy(command) => policy::run(&client?, command, output).await,
        Command::Split(command) => split::run(&client?, command, output).await,
        Command::Gateway(command) => gateway::run(&client?, command, output).await,
        Command::Config(command) => config::run(&client?, command, output).await,
        Command::Token(command) => token::run(&client?, command, output).await,
        Command::Webhook(command) => webhook::run(&client?, command, output).await,
        Command::Backup(args) => backup::run(&client?, args, output).await,
        Command::History(args) => audit::history(&client?, args, output).await,
        Command::Undo(args) => audit::undo(&client?, args, output).await,
        Command::Export(args) => resource::export(&client?, args, output).await,
        Command::Apply(args) => resource::apply(&client?, args.kind, args.options, output).await,
        Command::Top(args) => top::run(&client?, args, output).await,
        Command::Watch(args) => watch::run(&client?, args, output).await,
        Command::Bench(args) => crate::bench::run(&client?, cli.global.credentials()?, args, output).await,
    }
}

/// Retries a read-modify-write that lost a race, unless the user has named the revision to change.
///
/// # Errors
/// The last error of `update`.
pub async fn retry_on_conflict<T>(
    if_revision: Option<Revision>,
    update: impl AsyncFn() -> Result<T, CommandError>,
) -> Result<T, CommandError> {
    let mut retries = if if_revision.is_some() { 0 } else { UPDATE_ATTEMPTS_MAX - 1 };
    loop {
        match update().await {
            Err(CommandError::Registry(error))
                if error.code() == Some(ErrorCode::RevisionMismatch) && retries > 0 =>
            {
                retries -= 1;
            }
            result => return result,
        }
    }
}

fn consistency(stale: bool) -> Consistency {
    if stale { Consistency::Stale } else { Consistency::Linearizable }
}

/// Fails if this namespace is not among all.
fn expect_namespace(name: &NamespaceName, all: &[Namespace]) -> Result<(), CommandError> {
    if all.iter().any(|namespace| namespace.name == *name) {
        return Ok(());
    }
    Err(CommandError::NotFound(format!(
        "there is no namespace {name:?}; `kengerctl ns list` shows all namespaces"
    )))
}

/// Fails if this namespace does not exist.
async fn find_namespace(client: &Client, name: &NamespaceName, stale: bool) -> Result<(), CommandError> {
    expect_namespace(name, &client.namespaces(consistency(stale)).await?.data)
}

/// Warns that a stale answer may be outdated.
fn remark_staleness<T>(answer: &Answer<T>, stale: bool, output: Output) {
    if !stale {
        return;
    }
    let revision = answer.revision.map_or_else(String::new, |revision| format!(" at revision {revision}"));
    let heard = match answer.leader_lag {
        Some(lag) => format!(", whose last contact with a leader was {} ms ago", lag.as_millis()),
        None => String::new(),
    };
    output.remark(&format!("possibly outdated response from {}{revision}{heard}", answer.endpoint));
}
