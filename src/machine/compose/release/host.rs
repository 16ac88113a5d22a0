//! Runs `docker` on the host, through the script `kenger-release`. So this container needs no socket, and Compose sees the user's
//! files, variables and registry logins.
//!
//! A request is a line on standard output: a mode and the arguments, each after a [`SEPARATOR`]. The script prints all other lines.
//! Its reply on standard input is the exit code and the output, each before a NUL.

use std::io::{BufRead, Read, Write, stdin, stdout};

use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::{Mutex, mpsc};
use tokio_util::sync::CancellationToken;

use crate::machine::{CommandError, Result};

/// Messages cannot contain it, because their control characters are escaped.
const SEPARATOR: &str = "\x1f";
const REPLY_MAX_BYTES: u64 = 32 << 20;

pub(super) struct Host {
    replies: Mutex<mpsc::Receiver<String>>,
    /// The script has ended.
    pub(super) closed: CancellationToken,
}

impl Host {
    pub(super) fn connect() -> Self {
        let (sender, replies) = mpsc::channel(2);
        let closed = CancellationToken::new();
        let guard = closed.clone().drop_guard();
        // A read by tokio would keep its runtime from shutting down.
        std::thread::spawn(move || {
            while read_field().is_some_and(|field| sender.blocking_send(field).is_ok()) {}
            drop(guard);
        });
        Self { replies: Mutex::new(replies), closed }
    }

    /// Returns the standard output. The user sees the standard error.
    pub(super) async fn docker(&self, arguments: &[&str]) -> Result<String> {
        self.request("show", arguments, "").await
    }

    /// Returns both outputs.
    pub(super) async fn docker_quietly(&self, arguments: &[&str]) -> Result<String> {
        self.request("capture", arguments, "").await
    }

    /// Returns both outputs, also of a command that has failed.
    pub(super) async fn docker_unchecked(&self, arguments: &[&str]) -> Result<String> {
        Ok(self.exchange("capture", arguments, "").await?.1)
    }

    /// Calls the engine's API. No command creates a container from another one's description.
    pub(super) async fn post(&self, path: &str, body: &Value) -> Result<()> {
        let body = body.to_string();
        let head =
            format!("Host: docker\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
        let request = format!("POST {path} HTTP/1.0\r\n{head}\r\n\r\n{body}");
        let response = self.request("pipe", &["system", "dial-stdio"], &request).await?;

        match response.split(' ').nth(1) {
            Some("200" | "201") => Ok(()),
            _ => Err(CommandError::Other(format!(
                "the engine rejects {path}: {}",
                response.lines().last().unwrap_or_default()
            ))),
        }
    }

    async fn request(&self, mode: &str, arguments: &[&str], input: &str) -> Result<String> {
        let (code, output) = self.exchange(mode, arguments, input).await?;
        if code != "0" {
            return Err(CommandError::Other(format!(
                "`docker {}` exited with code {code}",
                arguments.join(" ")
            )));
        }
        Ok(output)
    }

    /// Returns the exit code and the output.
    async fn exchange(&self, mode: &str, arguments: &[&str], input: &str) -> Result<(String, String)> {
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

fn read_field() -> Option<String> {
    let mut field = Vec::new();
    stdin().lock().take(REPLY_MAX_BYTES).read_until(0, &mut field).ok()?;
    Some(String::from_utf8_lossy(field.strip_suffix(&[0])?).into_owned())
}

pub(super) fn decode<T: DeserializeOwned>(json: &str) -> Result<T> {
    serde_json::from_str(json)
        .map_err(|error| CommandError::Other(format!("cannot read the output of docker: {error}")))
}
