//! Runs `kengerctl`, as an operator does.

use std::time::Duration;

use tokio::process::Command;
use tokio::time::timeout;

use crate::harness::{Api, ctl_command};

/// A command that takes longer is killed.
const COMMAND_LIMIT: Duration = Duration::from_secs(30);

#[derive(Debug, Clone)]
pub struct Ctl {
    endpoints: Vec<String>,
    token: String,
}

#[derive(Debug)]
pub struct CtlOutput {
    /// `None` if the command was killed.
    pub exit_code: Option<i32>,
    /// Standard output, then standard error.
    pub text: String,
}

impl CtlOutput {
    pub fn is_success(&self) -> bool {
        self.exit_code == Some(0)
    }

    /// Returns the text, as an error if the command failed.
    pub fn into_result(self) -> Result<String, String> {
        if self.is_success() { Ok(self.text) } else { Err(self.text) }
    }
}

impl Ctl {
    pub fn new(members: &[Api], token: &str) -> Self {
        let endpoints = members.iter().map(|api| api.url.trim_start_matches("http://").to_owned());
        Self { endpoints: endpoints.collect(), token: token.to_owned() }
    }

    /// Runs `kengerctl LINE`. Dropping the future kills the process.
    pub async fn run(&self, line: &str) -> CtlOutput {
        let mut command = Command::from(ctl_command(&self.endpoints, &self.token, line));
        let Ok(output) = timeout(COMMAND_LIMIT, command.kill_on_drop(true).output()).await else {
            return CtlOutput { exit_code: None, text: format!("killed after {COMMAND_LIMIT:?}") };
        };

        let output = output.unwrap_or_else(|error| panic!("kengerctl {line}: {error}"));
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        CtlOutput { exit_code: output.status.code(), text }
    }
}
