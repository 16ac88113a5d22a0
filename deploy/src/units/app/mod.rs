//! `kenger app`: the commands for an application between its deployments. They act on this machine.

mod logs;
mod remove;
mod restart;
mod set;
mod status;
mod stopped;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Subcommand;
use kenger_types::{NamespaceName, ServiceVersion};

use super::{DeployCommand, directories, installed, one_off, repair, resolve, resumption};
use crate::driver::registry::Registry;
use crate::machine::systemd;
use crate::{Result, block_on};

#[derive(Subcommand)]
pub enum AppCommand {
    /// List the applications, with their versions and health.
    #[command(visible_alias = "ls", after_help = "Example: kenger app list")]
    List,
    /// Show an application's versions, command, variable names, health and rollback target.
    #[command(after_help = "Example: kenger app status shop")]
    Status {
        /// The namespace of the application
        namespace: NamespaceName,
    },
    /// Show the log of an application and its workers.
    #[command(after_help = "Example: kenger app logs shop --follow")]
    Logs(logs::LogsCommand),
    /// Restart an application and its workers without a failed request, or start a stopped one.
    #[command(visible_alias = "start", after_help = "Example: kenger app restart shop")]
    Restart(restart::RestartCommand),
    /// Stop an application and its workers, also for later boots.
    #[command(after_help = "Example: kenger app stop shop")]
    Stop {
        /// The namespace of the application
        namespace: NamespaceName,
    },
    /// Change variables, and roll the result out as a new version.
    #[command(after_help = "Example: kenger app set shop LOG_LEVEL=info --unset DEBUG")]
    Set(Box<set::SetCommand>),
    /// Roll back to the previous version, or abort a rollout. `kenger deploy --rollback` does the same.
    #[command(after_help = "Example: kenger app rollback shop")]
    Rollback {
        /// The namespace of the application
        namespace: NamespaceName,
        /// The version to return to [default: the previous one]
        #[arg(long, value_parser = crate::driver::version)]
        version: Option<ServiceVersion>,
        /// Roll back even if the files of that version have changed
        #[arg(long)]
        force: bool,
    },
    /// Run a command with an application's user, directory and variables, and exit with its code.
    #[command(after_help = "Example: kenger app run shop -- .venv/bin/python manage.py createsuperuser")]
    Run {
        /// The namespace of the application
        namespace: NamespaceName,
        /// Directory in which the command runs [default: that of the current version]
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
        /// The program and its arguments
        #[arg(value_name = "PROGRAM", trailing_var_arg = true, required = true)]
        program: Vec<String>,
    },
    /// Stop an application, delete its units and variables, and revoke its token.
    #[command(visible_alias = "rm", after_help = "Example: kenger app remove shop")]
    Remove(remove::RemoveCommand),
    /// Only repair the units of earlier releases, as each command does first. The package runs it.
    #[command(hide = true)]
    Repair,
    /// Continue a deployment whose version has become healthy after the command has ended. Its unit runs this.
    #[command(hide = true)]
    Resume {
        /// The namespace of the application
        namespace: NamespaceName,
    },
}

pub fn run(command: AppCommand) -> ExitCode {
    let mut program_code = None;
    let code = block_on(async {
        systemd::require("use the commands of your own supervisor")?;
        repair::repair_units().await;
        match command {
            AppCommand::List => status::list().await,
            AppCommand::Status { namespace } => status::show(&namespace).await,
            AppCommand::Logs(command) => logs::show(&command).await,
            AppCommand::Restart(command) => restart::restart(&command).await,
            AppCommand::Stop { namespace } => restart::stop(&namespace).await,
            AppCommand::Set(command) => Box::pin(set::release(*command)).await,
            AppCommand::Rollback { namespace, version, force } => {
                DeployCommand::rollback(namespace, version, force).execute().await
            }
            AppCommand::Run { namespace, dir, program } => {
                program_code = Some(run_program(&namespace, dir, program).await?);
                Ok(())
            }
            AppCommand::Remove(command) => remove::remove(&command).await,
            AppCommand::Repair => Ok(()),
            AppCommand::Resume { namespace } => Box::pin(resumption::resume(&namespace)).await,
        }
    });
    program_code.unwrap_or(code)
}

async fn run_program(
    namespace: &NamespaceName,
    dir: Option<PathBuf>,
    program: Vec<String>,
) -> Result<ExitCode> {
    let registry = Registry::new(namespace)?;
    let mut definition = installed::definition(&installed::current(&registry).await?, &registry)?;
    definition.directory = resolve::directory(Some(&dir.unwrap_or(definition.directory)))?;
    directories::check(&definition).await?;
    one_off::run_attached(&definition, program).await
}
