//! Runs member and gateway as child processes, on a machine without systemd or root. Their logs go to standard error.

use std::cell::RefCell;
use std::path::PathBuf;
use std::time::Duration;

use kenger_deploy::machine::layout::{Layout, Service};
use kenger_deploy::machine::network;
use kenger_deploy::process::signals::StopSignals;
use kenger_deploy::process::{child, exit, terminal};
use kenger_deploy::{CommandError, Result};
use kengerctl::context::Contexts;
use nix::sys::signal::Signal;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// The wait before a process that has ended is started again, and between looks at the machine's address.
const TICK: Duration = Duration::from_secs(1);

/// The running services.
pub(super) struct Children {
    layout: Layout,
    /// In the order of their start.
    running: RefCell<Vec<(CancellationToken, JoinHandle<()>)>>,
    failures: mpsc::Sender<CommandError>,
}

/// Runs `setup`, and keeps the services that it starts running until a stop signal, or until one cannot start.
pub(super) async fn run(layout: &Layout, setup: impl AsyncFnOnce(&Children) -> Result<()>) -> Result<()> {
    let mut stop = StopSignals::listen()?;
    let (failures, mut failed) = mpsc::channel(1);
    let children = Children { layout: layout.clone(), running: RefCell::default(), failures };

    let serve = async {
        setup(&children).await?;
        let _context = UserContext::add(layout)?;
        terminal::say("\nCtrl-C stops everything. The same command starts it again.");
        std::future::pending().await
    };
    let result = tokio::select! {
        result = serve => result,
        Some(error) = failed.recv() => Err(error),
        () = stop.next() => Ok(()),
    };

    // A second signal ends this program, and the kernel then signals the others.
    tokio::select! {
        () = children.stop() => {}
        () = stop.next() => {}
    }
    result
}

/// The machine's context in the user's file, where `kengerctl` finds it. It is removed when dropped, or else it would later hide the
/// context of the system.
struct UserContext(PathBuf);

impl UserContext {
    const NAME: &str = "foreground";

    fn add(layout: &Layout) -> Result<Option<Self>> {
        let (Ok(path), Some(context)) = (Contexts::user_file(), layout.context()?) else { return Ok(None) };
        let mut contexts = Contexts::read(&path)?;
        contexts.all.insert(Self::NAME.to_owned(), context);
        if contexts.current.get_or_insert_with(|| Self::NAME.to_owned()) != Self::NAME {
            terminal::say(&format!(
                "\nAnother context is the current one: add `--context {}` to kengerctl.",
                Self::NAME
            ));
        }
        contexts.write(&path)?;
        Ok(Some(Self(path)))
    }
}

impl Drop for UserContext {
    fn drop(&mut self) {
        let removed = Contexts::read(&self.0).and_then(|mut contexts| {
            contexts.all.remove(Self::NAME);
            contexts.current.take_if(|current| current == Self::NAME);
            contexts.write(&self.0)
        });
        if let Err(error) = removed {
            terminal::warn(&error.0);
        }
    }
}

impl Children {
    pub(super) fn start(&self, service: Service) {
        let stop = CancellationToken::new();
        let layout = self.layout.clone();
        let stopped = stop.clone();
        let failures = self.failures.clone();
        let task = tokio::spawn(async move {
            if let Err(error) = keep_running(&layout, service, stopped).await {
                let _ = failures.try_send(error);
            }
        });
        self.running.borrow_mut().push((stop, task));
    }

    /// Stops the gateway before the member, to which it sends its last report.
    async fn stop(&self) {
        for (stop, task) in self.running.take().into_iter().rev() {
            stop.cancel();
            let _ = task.await;
        }
    }
}

/// Restarts a service as its unit would. A member is also restarted when `kenger invite` changes the machine's address.
async fn keep_running(layout: &Layout, service: Service, stop: CancellationToken) -> Result<()> {
    let program = std::env::current_exe()?;
    let subcommand = match service {
        Service::Member => "serve",
        Service::Gateway => "gateway",
    };

    while !stop.is_cancelled() {
        let address = network::address(layout);
        let mut command = child::managed(&program, Signal::SIGTERM);
        let mut process = command.arg(subcommand).arg("--config").arg(layout.settings(service)).spawn()?;

        let moved = async {
            while service != Service::Member || network::address(layout) == address {
                tokio::time::sleep(TICK).await;
            }
        };
        let status = tokio::select! {
            biased;
            status = process.wait() => status?,
            _ = stop.run_until_cancelled(moved) => {
                child::terminate(&process)?;
                // Both services bound their graceful shutdown themselves.
                process.wait().await?;
                continue;
            }
        };

        let name = service.name();
        let is_final =
            [exit::USAGE, exit::UNAVAILABLE, exit::IO].map(i32::from).map(Some).contains(&status.code());
        if is_final {
            return Err(CommandError::Other(format!("the {name} cannot run ({status}); its log is above")));
        }
        terminal::warn(&format!("the {name} ended ({status}); starting it again"));
        stop.run_until_cancelled(tokio::time::sleep(TICK)).await;
    }
    Ok(())
}
