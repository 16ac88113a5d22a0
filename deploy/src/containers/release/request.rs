//! The command line: what the operator asks for, and the flags that select a project as they do for `docker compose`.

use std::time::Duration;

use clap::Args;
use kenger_types::text::shell_word;
use kenger_types::{ServiceVersion, parse};

use crate::driver;

#[derive(Args)]
pub(super) struct Request {
    /// A labelled service of the Compose project in the current directory
    pub(super) service: String,
    /// Print the plan, and pull, start, stop and record nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Give the version all requests once it is ready, without a canary phase or checks
    #[arg(long)]
    pub(super) now: bool,
    /// Release a version that was rolled back or replaced before
    #[arg(long)]
    pub(super) again: bool,
    /// Abort the rollout of another version, if there is one
    #[arg(long)]
    pub(super) replace: bool,
    /// Return to the version before the last release now. During a rollout, abort it
    #[arg(long, conflicts_with_all = ["now", "again", "replace"])]
    pub(super) rollback: bool,
    /// Confirm the version to roll back to
    #[arg(long, requires = "rollback", conflicts_with_all = ["now", "again", "replace"], value_parser = driver::version)]
    pub(super) version: Option<ServiceVersion>,
    /// Time for the new containers to become ready [default: what their health check allows, at least 60s]
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    pub(super) start_timeout: Option<Duration>,
    /// Time for the losing containers to finish their requests [default: 5m; when stopping first, their stop_grace_period, at least 10s, but 2s for streams]
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    pub(super) drain_timeout: Option<Duration>,
    #[command(flatten)]
    pub(super) compose: ComposeFlags,
}

fn seconds(text: &str) -> Result<Duration, String> {
    Ok(Duration::from_secs(parse::seconds(text)?.into()))
}

#[derive(Args)]
#[command(next_help_heading = "Options of docker compose")]
pub(super) struct ComposeFlags {
    /// A Compose file; can be repeated
    #[arg(short, long, value_name = "FILE")]
    pub(super) file: Vec<String>,
    /// The project's name
    #[arg(short, long, value_name = "NAME")]
    project_name: Option<String>,
    /// The project's directory
    #[arg(long, value_name = "DIR")]
    pub(super) project_directory: Option<String>,
    /// A file to read instead of .env; can be repeated
    #[arg(long, value_name = "FILE")]
    pub(super) env_file: Vec<String>,
}

impl ComposeFlags {
    /// Returns the arguments of `docker` for a command of Compose that reads the user's files.
    pub(super) fn command<'a>(&'a self, arguments: &[&'a str]) -> Vec<&'a str> {
        [&["compose"], self.words().as_slice(), arguments].concat()
    }

    /// Returns a command of Compose for the operator to copy.
    pub(super) fn compose_line(&self, arguments: &[&str]) -> String {
        line("docker", &self.command(arguments))
    }

    /// Returns a command of `kenger-release` for the operator to copy.
    pub(super) fn release_line(&self, arguments: &[&str]) -> String {
        line("kenger-release", &[arguments, &self.words()].concat())
    }

    fn words(&self) -> Vec<&str> {
        let mut words = Vec::new();
        for (flag, values) in [
            ("--file", self.file.as_slice()),
            ("--project-name", self.project_name.as_slice()),
            ("--project-directory", self.project_directory.as_slice()),
            ("--env-file", self.env_file.as_slice()),
        ] {
            words.extend(values.iter().flat_map(|value| [flag, value]));
        }
        words
    }
}

fn line(program: &str, arguments: &[&str]) -> String {
    format!("{program} {}", Vec::from_iter(arguments.iter().map(|word| shell_word(word))).join(" "))
}
