//! Runs `docker` on the host, through the script `kenger-release`. So this container needs no socket, and Compose sees the user's
//! files, variables and registry logins.
//!
//! A request is a line on standard output: a mode and the arguments, each after a [`SEPARATOR`]. The script prints all other lines.
//! Its reply on standard input is the exit code and the output, each before a NUL. The mode `input` is followed by a line, which
//! later commands get on their standard input.

use std::collections::BTreeSet;
use std::io::{BufRead, Read, Write, stdin, stdout};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::{Mutex, mpsc};
use tokio_util::sync::CancellationToken;

use crate::process::terminal::remark;
use crate::{CommandError, Result};

/// Messages cannot contain it, because their control characters are escaped.
const SEPARATOR: &str = "\x1f";
const REPLY_MAX_BYTES: u64 = 32 << 20;
/// A look at containers runs `docker` twice.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The `KENGER_SCRIPT_VERSION` of the first script that has all the modes.
const SCRIPT_VERSION_MIN: u32 = 3;

pub(crate) struct Host {
    replies: Mutex<mpsc::Receiver<String>>,
    /// The script has ended.
    pub(crate) closed: CancellationToken,
    is_deferring: AtomicBool,
    /// The topics of the warnings that the user has seen.
    warnings: Mutex<BTreeSet<String>>,
}

impl Host {
    pub(crate) fn connect(script_version: u32) -> Result<Self> {
        if script_version < SCRIPT_VERSION_MIN {
            return Err(CommandError::Usage(
                "the script kenger-release is older than Kenger's image; update your clone of Kenger"
                    .to_owned(),
            ));
        }

        let (sender, replies) = mpsc::channel(2);
        let closed = CancellationToken::new();
        let guard = closed.clone().drop_guard();
        // A read by tokio would keep its runtime from shutting down.
        std::thread::spawn(move || {
            while read_field().is_some_and(|field| sender.blocking_send(field).is_ok()) {}
            drop(guard);
        });
        Ok(Self {
            replies: Mutex::new(replies),
            closed,
            is_deferring: AtomicBool::new(false),
            warnings: Mutex::default(),
        })
    }

    /// Sets the standard input of later commands. Unlike an argument or a file, it stays secret.
    pub(crate) async fn set_input(&self, input: &Value) -> Result<()> {
        self.request("input", &[], &format!("{input}\n")).await.map(drop)
    }

    /// Sets a variable of later commands, from `NAME=VALUE`.
    pub(crate) async fn export(&self, assignment: &str) -> Result<()> {
        // For the `%b` of `printf`.
        let escaped = String::from_iter(assignment.bytes().map(|byte| format!("\\0{byte:03o}")));
        match self.exchange("export", &[&escaped], "").await?.0.as_str() {
            "0" => Ok(()),
            _ => Err(CommandError::Other("the script cannot set a variable".to_owned())),
        }
    }

    /// From now on, neither Ctrl-C nor a lost terminal ends the command.
    pub(crate) async fn defer_signals(&self) -> Result<()> {
        if !self.is_deferring.swap(true, Ordering::Relaxed) {
            self.request("defer", &[], "").await?;
        }
        Ok(())
    }

    pub(crate) fn is_deferring(&self) -> bool {
        self.is_deferring.load(Ordering::Relaxed)
    }

    /// As [`Self::docker_unchecked`], but ends the command once the container exists.
    pub(crate) async fn docker_until_created(&self, container: &str, arguments: &[&str]) -> Result<String> {
        Ok(self.exchange("create", &[&[container], arguments].concat(), "").await?.1)
    }

    /// Makes an image of a container's files, without its volumes. Returns the image's id. `filter` is a command of `docker` that
    /// edits the archive.
    pub(crate) async fn snapshot(&self, container: &str, filter: &[&str]) -> Result<String> {
        let failed =
            |_| CommandError::Other(format!("`docker export {container} | docker import -` has failed"));
        self.request("snapshot", &[&[container], filter].concat(), "").await.map_err(failed)
    }

    /// Returns the standard output. The user sees the standard error.
    pub(crate) async fn docker(&self, arguments: &[&str]) -> Result<String> {
        self.request("show", arguments, "").await
    }

    /// Shows both outputs. Compose repeats its warnings with each command, as about orphans, so the user sees only the first of each.
    pub(crate) async fn compose(&self, arguments: &[&str]) -> Result<()> {
        let (code, output) = self.exchange("capture", arguments, "").await?;
        let mut seen = self.warnings.lock().await;
        let is_new = |line: &&str| topic_of_warning(line).is_none_or(|topic| seen.insert(topic.to_owned()));
        output.lines().filter(is_new).for_each(remark);
        // Most of the arguments only select the model.
        check_exit(&code, &["compose"])
    }

    /// Returns the JSON that a command prints after its warnings, or fails with its output.
    pub(crate) async fn compose_json(&self, arguments: &[&str]) -> Result<Value> {
        let (code, output) = self.exchange("capture", arguments, "").await?;
        match output.find("{\n").filter(|_| code == "0") {
            Some(start) => decode(&output[start..]),
            None => {
                Err(CommandError::Other(format!("`docker {}` has failed: {output}", arguments.join(" "))))
            }
        }
    }

    /// Returns both outputs.
    pub(crate) async fn docker_quietly(&self, arguments: &[&str]) -> Result<String> {
        self.request("capture", arguments, "").await
    }

    /// Returns both outputs, also of a command that has failed.
    pub(crate) async fn docker_unchecked(&self, arguments: &[&str]) -> Result<String> {
        Ok(self.exchange("capture", arguments, "").await?.1)
    }

    pub(crate) async fn request(&self, mode: &str, arguments: &[&str], input: &str) -> Result<String> {
        let (code, output) = self.exchange(mode, arguments, input).await?;
        check_exit(&code, arguments).map(|()| output)
    }

    /// Returns the exit code and the output.
    pub(crate) async fn exchange(
        &self,
        mode: &str,
        arguments: &[&str],
        input: &str,
    ) -> Result<(String, String)> {
        if let Some(argument) = arguments.iter().find(|argument| argument.contains(char::is_control)) {
            return Err(CommandError::Usage(format!("{argument:?} must not contain control characters")));
        }

        let mut replies = self.replies.lock().await;
        write!(stdout(), "{SEPARATOR}{mode}{SEPARATOR}{}\n{input}", arguments.join(SEPARATOR))?;
        stdout().flush()?;
        match (replies.recv().await, replies.recv().await) {
            (Some(code), Some(output)) => Ok((code, output)),
            // The command ends without taking this for a failure of the version.
            _ => std::future::pending().await,
        }
    }
}

fn check_exit(code: &str, arguments: &[&str]) -> Result<()> {
    match code {
        "0" => Ok(()),
        _ => Err(CommandError::Other(format!("`docker {}` exited with code {code}", arguments.join(" ")))),
    }
}

/// Leaves out the time, and a list in parentheses, whose order varies.
fn topic_of_warning(line: &str) -> Option<&str> {
    line.split_once("level=warning msg=")?.1.split('(').next()
}

fn read_field() -> Option<String> {
    let mut field = Vec::new();
    stdin().lock().take(REPLY_MAX_BYTES).read_until(0, &mut field).ok()?;
    Some(String::from_utf8_lossy(field.strip_suffix(&[0])?).into_owned())
}

pub(crate) fn decode<T: DeserializeOwned>(json: &str) -> Result<T> {
    serde_json::from_str(json).map_err(|error| unreadable(&error))
}

pub(super) fn unreadable(error: &serde_json::Error) -> CommandError {
    CommandError::Other(format!("cannot read the output of docker: {error}"))
}
