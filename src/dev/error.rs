//! Errors of `kenger dev`, for the person at the terminal.

use std::fmt::Display;
use std::io;
use std::process::ExitStatus;
use std::time::Duration;

use kenger_deploy::process::exit;

#[derive(Debug, thiserror::Error)]
pub(super) enum DevError {
    #[error(
        "these addresses are in use:\n  {}\nStop the other programs (another `kenger dev`?), or choose other ports with \
         --port-base (now {base})",
        lines.join("\n  ")
    )]
    PortsTaken { lines: Vec<String>, base: u16 },
    #[error("{0}")]
    Directory(String),
    #[error("{doing}: {error}")]
    Io { doing: String, error: io::Error },
    #[error("{name} ended during the start ({status}). The end of {log}:\n{log_tail}")]
    EndedEarly { name: String, status: ExitStatus, log: String, log_tail: String },
    #[error("timed out after {} seconds, waiting for {goal}", after.as_secs())]
    NotReady { goal: &'static str, after: Duration },
}

impl DevError {
    pub(super) fn io(doing: impl Display) -> impl Fn(io::Error) -> Self {
        move |error| Self::Io { doing: doing.to_string(), error }
    }

    pub(super) fn exit_code(&self) -> u8 {
        match self {
            Self::PortsTaken { .. } => exit::UNAVAILABLE,
            Self::Directory(_) | Self::Io { .. } => exit::IO,
            Self::EndedEarly { .. } | Self::NotReady { .. } => exit::SOFTWARE,
        }
    }
}
