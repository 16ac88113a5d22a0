//! One running instance of a program.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;
use tokio::net::TcpStream;

use super::front::Front;
use super::program::{PORT, Program, Site};
use crate::harness::{Process, free_ip, within};

/// A program must serve within this time after its start, also on a busy machine.
const START_LIMIT: Duration = Duration::from_secs(60);
/// A program must end within this time after SIGTERM. It drains for at most 5 s.
const STOP_LIMIT: Duration = Duration::from_secs(30);

pub(super) struct Instance {
    program: Program,
    name: String,
    host: String,
    log: PathBuf,
    process: Option<Process>,
}

impl Instance {
    pub(super) fn new(program: Program, number: usize, front: &Front) -> Self {
        let name = format!("{program} {number} behind {}", front.name());
        let log = front.directory().join(format!("{}.log", name.replace(' ', "-")));
        Self { program, name, host: free_ip().to_string(), log, process: None }
    }

    /// Starts the program, and waits until the proxy knows that it serves.
    pub(super) async fn start(&mut self, front: &Front) -> Result<(), String> {
        let site = Site { host: &self.host, registry: front.registry(), directory: front.directory() };
        let mut command: Command = self.program.command(&site)?;
        let mut process = Process::start(&self.name, &mut command, &self.log, None);
        let is_open = within(START_LIMIT, async || {
            if let Some(status) = process.exit_status() {
                return Some(Err(format!("{} ended with {status}: {}", self.name, process.log_tail())));
            }
            TcpStream::connect((self.host.as_str(), PORT)).await.ok().map(|_| Ok(()))
        });
        is_open.await.unwrap_or_else(|| Err(format!("{} does not listen", self.name)))?;
        let in_service =
            within(START_LIMIT, async || front.has(self.program, &self.host).await.then_some(()));
        let in_service = in_service.await;
        if in_service.is_none() {
            return Err(format!("{} is not in service: {}", self.name, process.log_tail()));
        }
        self.process = Some(process);
        Ok(())
    }

    /// Stops the program as systemd and Docker do.
    pub(super) async fn stop(&mut self, front: &Front) -> Result<(), String> {
        let Some(mut process) = self.process.take() else { return Ok(()) };
        front.remove(self.program, &self.host).await?;
        process.signal(Signal::SIGTERM);
        let ended = within(STOP_LIMIT, async || process.exit_status()).await;
        ended.ok_or_else(|| format!("{} does not stop: {}", self.name, process.log_tail()))?;

        match TcpStream::connect((self.host.as_str(), PORT)).await {
            Ok(_) => {
                Err(format!("{} has exited, but its port is still open: {}", self.name, process.log_tail()))
            }
            Err(_) => Ok(()),
        }
    }
}
