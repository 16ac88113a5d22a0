//! Runs and replaces applications on one machine. All of it is a client of the registry, and uses no code of members or gateways.
//!
//! | module | purpose |
//! |---|---|
//! | [`units`] | `kenger deploy` and `kenger app`: the driver's back end for systemd units |
//! | [`containers`] | the label agent, and `kenger-release`: the driver's back end for Compose |
//! | `driver` | the sequence of a deployment, from its rollout to the removal of the loser |
//! | [`run`] | `kenger run`: keeps one program registered while it serves. Each unit runs it |
//! | [`machine`] | a machine's files, addresses and tokens, and its systemd |
//! | [`process`] | this process: terminal, signals, exit codes and children |
//!
//! Each module uses only those below it. The program `kenger` reads the settings, starts the log, and shares the last two modules.

pub mod containers;
mod driver;
pub mod machine;
pub mod process;
pub mod run;
pub mod units;

use std::process::ExitCode;
use std::time::Duration;

pub use kengerctl::shared::CommandError;
use tokio::time::{Instant, sleep};

use process::{exit, runtime, terminal};

pub type Result<T, E = CommandError> = std::result::Result<T, E>;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs a command, and prints its error.
pub fn block_on(command: impl Future<Output = Result<()>>) -> ExitCode {
    match runtime::block_on(command).map_err(CommandError::Io).flatten() {
        Ok(()) => exit::OK.into(),
        Err(error) => {
            let (message, code) = error.describe();
            terminal::remark(&format!("error: {message}"));
            code
        }
    }
}

/// Repeats an attempt until it succeeds. After the timeout, returns its last error.
pub async fn eventually<T>(timeout: Duration, mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + timeout;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}
