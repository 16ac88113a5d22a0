//! `kengerctl bench`: measures a running cluster from outside.
//!
//! Benchmarks use a dedicated namespace and change no other nodes. The load generator runs in one thread,
//! with one task for each connection. It prepares requests in advance, so that it takes as little CPU time as
//! possible from the members.

mod any_server;
mod context;
mod generator;
mod heartbeat;
mod load;
mod lookup;
mod register;
mod route;
mod watch;
mod workload;

use kenger_sdk::{Client, Consistency, Credentials};

use crate::args::{BenchArgs, BenchCommand, BenchOptions, ClusterBench, HeartbeatArgs, LoadArgs};
use crate::error::CommandError;
use crate::output::{self, Output};
use context::Bench;
use generator::{Members, Report};

/// Runs one benchmark and writes its report.
pub(crate) async fn run(
    client: &Client,
    credentials: Credentials,
    args: BenchArgs,
    output: Output,
) -> Result<(), CommandError> {
    let BenchOptions { ns, keep, pids } = args.options;
    let show_progress = output.wants_progress();
    let command = match args.command {
        BenchCommand::Http(args) => {
            let members = Members::new(client, pids.concat())?;
            return show(&any_server::http(args, &members, show_progress).await?, output);
        }
        BenchCommand::Grpc(args) => {
            let members = Members::new(client, pids.concat())?;
            return show(&any_server::grpc(args, &members, show_progress).await?, output);
        }
        BenchCommand::Cluster(command) => command,
    };
    let bench = Bench { client, credentials, ns, output, show_progress };
    if matches!(command, ClusterBench::Load(LoadArgs { cleanup: true, .. })) {
        let deleted = bench.clean_up().await?;
        let what_happened = if deleted { "deleted" } else { "does not exist; nothing to delete" };
        return output.done(&serde_json::json!({ "ns": bench.ns, "deleted": deleted }), || {
            format!("namespace {:?} {what_happened}", bench.ns)
        });
    }
    let members = Members::new(client, pids.concat())?;
    // The first request, so that a wrong token or a missing leader is one error and not thousands of failed
    // operations.
    let created = match command {
        ClusterBench::Heartbeat(HeartbeatArgs { registered: true, .. }) => {
            client.namespaces(Consistency::Linearizable).await?;
            None
        }
        ClusterBench::Lookup(ref args) if args.existing => None,
        ClusterBench::Load(_) => bench.create_namespace(true).await?,
        // The namespace must be new, also with `--keep`: existing nodes would falsify the result.
        ClusterBench::Register { .. } | ClusterBench::Lookup(_) | ClusterBench::Route(_) => {
            bench.create_namespace(false).await?
        }
        ClusterBench::Heartbeat(_) | ClusterBench::Watch(_) => bench.create_namespace(keep).await?,
    };
    let keeps_nodes = keep || matches!(command, ClusterBench::Load(_));
    let report = match command {
        ClusterBench::Register { clients, duration } => {
            register::run(&bench, &members, clients, duration).await
        }
        ClusterBench::Heartbeat(args) => heartbeat::run(&bench, &members, args).await,
        ClusterBench::Lookup(args) => lookup::run(&bench, &members, args).await,
        ClusterBench::Watch(args) => watch::run(&bench, &members, args).await,
        ClusterBench::Route(args) => route::run(&bench, &members, args).await,
        ClusterBench::Load(args) => load::run(&bench, &members, args).await,
    };
    if let Some(created) = created
        && !keeps_nodes
        && let Err(error) = bench.delete_namespace(created).await
    {
        output.remark(&format!("namespace {:?} could not be deleted", bench.ns));
        output::print_error(&error);
    }
    show(&report?, output)
}

/// Writes the report. Fails if operations have failed.
fn show(report: &Report, output: Output) -> Result<(), CommandError> {
    output.answer(report, || report.to_string())?;
    match report.failed.values().sum::<u64>() {
        0 => Ok(()),
        failed => Err(CommandError::Other(format!(
            "{failed} operations failed; the report covers only the successful ones"
        ))),
    }
}
