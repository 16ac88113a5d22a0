//! `kenger run`: reads the settings and starts the log. [`kenger_deploy::run`] does the rest.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Args;
use kenger_deploy::process::exit;
use kenger_deploy::process::terminal::remark;
use kenger_deploy::run;

use crate::settings::{self, Arguments, Loaded};
use crate::{logging, process};

#[derive(Args)]
#[command(override_usage = "kenger run [OPTIONS] -- PROGRAM [ARGUMENT]...
       kenger run [OPTIONS] --sidecar --host HOST --port PORT")]
pub(crate) struct RunCommand {
    #[command(flatten)]
    settings: Arguments<settings::Run>,
    /// The program and its arguments
    #[arg(value_name = "PROGRAM", trailing_var_arg = true, hide = true)]
    program: Vec<OsString>,
}

/// Runs the program, and returns its exit code.
pub(crate) fn run(command: &RunCommand) -> ExitCode {
    let (config, log, warnings) = match command.settings.load_or_exit("kenger run") {
        Ok(Loaded { config: Some(config), log, warnings, .. }) => (config, log, warnings),
        Ok(_) => return exit::USAGE.into(),
        Err(code) => return code,
    };
    if config.is_sidecar != command.program.is_empty() {
        remark(match config.is_sidecar {
            true => "kenger run: --sidecar starts no program; remove one of them",
            false => "kenger run: PROGRAM is missing; name it after `--`, or use --sidecar",
        });
        return exit::USAGE.into();
    }
    if config.is_sidecar {
        return process::run(&log, &warnings, |control| run::as_sidecar(config, control.stop)).into();
    }

    logging::start(&log);
    warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    run::with_program(&command.program, config)
}
