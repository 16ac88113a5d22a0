//! `kengerctl`, the command line of a Kenger cluster. It uses the HTTP API as any other client does.
//!
//! This is a library, shared by the `kengerctl` binary and `kenger ctl`.
//!
//! [`args`] defines the command line, [`command`] and [`mod@bench`] run the commands, [`output`] formats the
//! answers, and [`error`] has the messages and exit codes.

mod args;
mod bench;
mod clock;
mod command;
mod confirm;
pub mod context;
mod document;
mod error;
mod guesses;
mod input;
mod output;
mod password_file;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue};
use clap::{ArgMatches, CommandFactory, FromArgMatches};
use kenger_types::parse;

pub use args::{COMMAND_GROUPS, Cli, CommandGroup, CredentialArgs};
pub use confirm::ask;
use error::{CommandError, Exit};

/// What `kenger init`, `join` and `deploy` share with the commands of this crate.
pub mod shared {
    pub use kenger_manifest::idn::to_ascii as host_to_ascii;

    pub use crate::command::acme::{directory as acme_directory, read_roots as acme_roots};
    pub use crate::command::retry_on_conflict;
    pub use crate::command::rollout::Progress as RolloutProgress;
    pub use crate::error::CommandError;
    pub use crate::output::{Table, plain};

    /// The commands that only `kenger` has.
    pub const MACHINE_COMMANDS: &[&str] = &[
        "app", "deploy", "dev", "doctor", "files", "init", "invite", "join", "pin", "recover", "restore",
        "retire", "run", "serve",
    ];
}

/// Parses the process's arguments as `kengerctl` and runs the command.
pub fn main() -> ExitCode {
    match matches(Cli::command()).and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => run(cli, Cli::command()),
        Err(error) => {
            // Fails if the reader has closed the pipe.
            let _ = error.print();
            if error.use_stderr() { Exit::Usage } else { Exit::Ok }.into()
        }
    }
}

/// Parses the process's arguments. A value that is rejected with whitespace around it is tried without.
///
/// # Errors
/// The arguments are invalid, or ask for help or the version.
pub fn matches(mut program: clap::Command) -> Result<ArgMatches, clap::Error> {
    let mut arguments = Vec::from_iter(std::env::args_os());
    loop {
        let error = match program.try_get_matches_from_mut(&arguments) {
            Ok(matches) => return Ok(matches),
            Err(error) => error,
        };
        let Some(ContextValue::String(value)) = error.get(ContextKind::InvalidValue) else {
            return Err(guesses::explain(&error, &arguments).unwrap_or(error));
        };

        // Each turn shortens an argument.
        let trim = |(index, argument): (usize, &OsString)| {
            let flag = argument.to_str()?.strip_suffix(value.as_str())?;
            let is_value = flag.is_empty() || (flag.starts_with('-') && flag.ends_with('='));
            (is_value && parse::trim(value) != value)
                .then(|| (index, format!("{flag}{}", parse::trim(value))))
        };
        let Some((index, trimmed)) = arguments.iter().enumerate().find_map(trim) else { return Err(error) };
        arguments[index] = trimmed.into();
    }
}

/// Runs a command and returns its exit code. `program` is the definition of the whole program, for the
/// command that generates shell completions.
pub fn run(cli: Cli, program: clap::Command) -> ExitCode {
    output::set_program(program.get_name());
    match block_on(cli, program) {
        Ok(()) => Exit::Ok.into(),
        Err(error) => {
            output::print_error(&error);
            error.exit().into()
        }
    }
}

/// Replaces `kengerctl` in the examples of the help by the name under which the user has started the program.
pub fn name_examples(command: clap::Command, name: &str) -> clap::Command {
    let help =
        command.get_after_help().map(|help| help.to_string().replace("kengerctl ", &format!("{name} ")));
    let command = match help {
        Some(help) => command.after_help(help),
        None => command,
    };
    command.mut_subcommands(|command| name_examples(command, name))
}

fn block_on(cli: Cli, program: clap::Command) -> Result<(), CommandError> {
    // A single thread, so that `bench` leaves the other processors of the machine to the members.
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(CommandError::Io)?;
    runtime.block_on(command::run(cli, program))
}
