//! The flags that steer a release, and those that select a project as they do for `docker compose`.

use clap::Args;
use kenger_types::text::shell_word;

#[derive(Args)]
pub(super) struct RolloutFlags {
    /// Give the version all requests once it is ready, without a canary phase or checks
    #[arg(long)]
    pub(super) now: bool,
    /// Release a version that was rolled back or replaced before
    #[arg(long)]
    pub(super) again: bool,
    /// Abort the rollout of another version, if there is one
    #[arg(long)]
    pub(super) replace: bool,
}

#[derive(Args)]
#[command(next_help_heading = "Options of docker compose")]
pub(super) struct ComposeFlags {
    /// A Compose file; can be repeated
    #[arg(short, long, value_name = "FILE")]
    file: Vec<String>,
    /// The project's name
    #[arg(short, long, value_name = "NAME")]
    project_name: Option<String>,
    /// The project's directory
    #[arg(long, value_name = "DIR")]
    project_directory: Option<String>,
    /// A file to read instead of .env; can be repeated
    #[arg(long, value_name = "FILE")]
    env_file: Vec<String>,
}

impl ComposeFlags {
    /// Returns the arguments of `docker` for a command of Compose.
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
