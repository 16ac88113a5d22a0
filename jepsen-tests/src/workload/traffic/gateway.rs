//! The `kenger gateway` process.

use std::time::Duration;

use nix::sys::signal::Signal;
use tokio::time::{Instant, sleep};

use crate::actors::Clients;
use crate::harness::{Process, free_ip, http_client, kenger_command, within};
use crate::history::ProcessEvent;

/// After its start the gateway answers requests within this time.
const READY_LIMIT: Duration = Duration::from_secs(30);
/// After SIGTERM it ends within this time.
const STOP_LIMIT: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const PORT: u16 = 18_080;
const ADMIN_PORT: u16 = 8_081;

pub(in crate::workload) struct GatewayProcess {
    /// As in the history.
    name: String,
    process: Process,
    pub(in crate::workload) url: String,
}

impl GatewayProcess {
    /// Starts a gateway for one namespace, and waits until a request through it succeeds.
    pub(in crate::workload) async fn start(
        clients: &Clients,
        number: u32,
        namespace: &str,
    ) -> Result<Self, String> {
        let (ip, name) = (free_ip(), format!("gateway {number}"));
        let registry: Vec<_> = clients.apis.iter().map(|api| api.url.clone()).collect();
        let mut command = kenger_command();
        command
            .arg("gateway")
            .args(["--registry", &registry.join(",")])
            .args(["--listen", &format!("{ip}:{PORT}={namespace}"), "--admin", &format!("{ip}:{ADMIN_PORT}")])
            .args(["--health-interval", "1s", "--health-timeout", "900ms"])
            .args(["--workers", "1", "--shutdown-grace", "2s"])
            .arg("--cache-file")
            .arg(clients.directory.join(format!("gateway-{number}.cache")))
            .env("KENGER_GATEWAY_TOKEN", &clients.token);
        let log = clients.directory.join(format!("gateway-{number}.log"));
        let process = Process::start(&name, &mut command, &log, None);
        clients.recorder.note_process(&name, ProcessEvent::Started);
        let mut gateway = Self { name, process, url: format!("http://{ip}:{PORT}/") };
        let http = http_client().timeout(REQUEST_TIMEOUT).build().unwrap();
        let deadline = Instant::now() + READY_LIMIT;
        loop {
            gateway.check(clients)?;
            let response = http.get(&gateway.url).send().await;
            if response.is_ok_and(|response| response.status().as_u16() == 200) {
                clients.recorder.note_process(&gateway.name, ProcessEvent::Ready);
                return Ok(gateway);
            }
            if Instant::now() >= deadline || clients.stop.is_cancelled() {
                return Err(format!("{} does not forward requests after {READY_LIMIT:?}", gateway.name));
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// Checks that the gateway runs: no fault gives it a reason to exit.
    pub(in crate::workload) fn check(&mut self, clients: &Clients) -> Result<(), String> {
        let Some(status) = self.process.exit_status() else { return Ok(()) };
        let how = format!("{status}; {}", self.process.log_tail());
        clients.recorder.note_process(&self.name, ProcessEvent::Exited { how, is_expected: false });
        Err(format!("{} exited: {status}", self.name))
    }

    /// Stops the gateway (SIGTERM).
    pub(in crate::workload) async fn stop(mut self, clients: &Clients) -> Result<(), String> {
        self.process.signal(Signal::SIGTERM);
        let status = within(STOP_LIMIT, async || self.process.exit_status()).await;
        let status =
            status.ok_or_else(|| format!("{} still runs {STOP_LIMIT:?} after SIGTERM", self.name))?;
        let how = format!("stopped by SIGTERM: {status}");
        clients.recorder.note_process(&self.name, ProcessEvent::Exited { how, is_expected: true });
        if status.success() {
            Ok(())
        } else {
            Err(format!("{} ended with {status} after SIGTERM", self.name))
        }
    }
}
