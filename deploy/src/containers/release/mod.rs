//! `kenger compose release`: the program behind the script `kenger-release`. It looks, decides and acts.
//!
//! | step | from | to |
//! |---|---|---|
//! | [`look`] | Compose, the engine, the registry and the records | a [`snapshot`] |
//! | [`decide`](mod@decide) | the [`request`] and that snapshot | a [`plan`] or a refusal, without I/O |
//! | [`act`] | that plan | new containers, or the old ones again |
//!
//! The three do not use each other. The first and the last share a [`session`], the [`records`] and the way to [`docker`], and all
//! know the user's [`project`].
//!
//! The agent registers the containers, and the leader decides the rollout. A snapshot shows how far a release has come, so an
//! interrupted one continues when it is run again.

mod act;
mod decide;
mod docker;
mod look;
mod plan;
mod project;
mod records;
mod request;
mod session;
mod snapshot;

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;

use super::context::Context;
use crate::process::signals::StopSignals;
use crate::process::terminal::{say, warn};
use crate::{CommandError, Result, block_on, driver};
use act::{Holds, interrupted};
use decide::decide;
use docker::host::Host;
use plan::{Decision, Note};
use records::Records;
pub use records::archive::filter_archive;
use request::Request;
use session::Session;

/// After the script was killed, time to give the requests back to containers that it has not stopped.
const UNDRAIN_TIME: Duration = Duration::from_secs(1);

const EXIT_CODES: &str = "\
Exit codes: 0 the version serves, or its rollout waits for other machines · 76 it has failed and
was withdrawn · 75 you must decide: it has failed after it or its job has run, or was interrupted
or blocked · 64 invalid command line or file · 73 not possible now
";

#[derive(Args)]
#[command(override_usage = "kenger-release SERVICE [OPTIONS]", after_help = EXIT_CODES)]
pub struct ReleaseCommand {
    #[command(flatten)]
    request: Request,
    #[arg(long, env = "KENGER_SCRIPT_VERSION", default_value = "1", hide = true)]
    script_version: u32,
    #[command(flatten)]
    context: Context,
}

pub fn run(command: &ReleaseCommand) -> ExitCode {
    block_on(run_until_interrupted(command))
}

async fn run_until_interrupted(command: &ReleaseCommand) -> Result<()> {
    let mut stop = StopSignals::listen()?;
    let host = Host::connect(command.script_version)?;
    let signalled = async {
        stop.next().await;
        if host.is_deferring() {
            std::future::pending::<()>().await;
        }
    };
    let abandoned = async {
        host.closed.cancelled().await;
        if host.is_deferring() {
            tokio::time::sleep(UNDRAIN_TIME).await;
        }
    };

    let mut holds = None;
    let result = tokio::select! {
        biased;
        () = signalled => Err(interrupted()),
        () = abandoned => Err(interrupted()),
        result = Box::pin(run_session(command, &host, &mut holds)) => result,
    };
    if let Some(holds) = holds.filter(|_| !command.request.dry_run) {
        holds.restore().await;
    }
    result
}

/// `holds` outlasts an interruption.
async fn run_session<'a>(
    command: &'a ReleaseCommand,
    host: &Host,
    holds: &mut Option<Holds<'a>>,
) -> Result<()> {
    let ReleaseCommand { request, context, .. } = command;
    let session = Session::open(host, request, context).await?;
    let holds = holds.insert(Holds::lock(context, session.registry.namespace.clone()).await?);
    let mut records = Records::open(context, &session.service.project.name, &request.service)?;
    if request.dry_run {
        return dry_run(&session, &records).await;
    }

    if !request.rollback {
        records.failed.set(true)?;
    }
    let result = release(&session, holds, &mut records).await;
    if records.unfinished.get().is_none() && matches!(result, Ok(()) | Err(CommandError::RolloutFailed(_))) {
        driver::retract_pause(&session.registry).await;
    }
    act::tidy_up(&session.service, &mut records).await;
    if !request.rollback && matches!(result, Err(CommandError::RolloutFailed(_))) {
        warn(&format!(
            "while the Compose file still names this version, `docker compose up` starts it without a rollout; {}",
            session.service.undo_advice()
        ));
    }
    result
}

async fn dry_run(session: &Session<'_>, records: &Records) -> Result<()> {
    let seen = look::look(session, records, None).await?;
    print(&decide(session.request, &seen.snapshot)?);
    say("This was a dry run, so nothing was changed");
    Ok(())
}

async fn release(session: &Session<'_>, holds: &Holds<'_>, records: &mut Records) -> Result<()> {
    let mut seen = look::look(session, records, None).await?;
    let mut decision = decide(session.request, &seen.snapshot)?;
    if let Some(preparation) = decision.preparation() {
        let sample = act::prepare(&session.service, preparation, &seen).await?;
        seen = look::look(session, records, sample).await?;
        decision = decide(session.request, &seen.snapshot)?;
    }

    print(&decision);
    match decision {
        Decision::Act(plan) => act::carry_out(&plan, &seen, session, holds, records).await,
        Decision::Nothing(_) => Ok(()),
    }
}

fn print(decision: &Decision) {
    for note in decision.text() {
        match note {
            Note::Plain(text) => say(&text),
            Note::Warning(text) => warn(&text),
        }
    }
}
