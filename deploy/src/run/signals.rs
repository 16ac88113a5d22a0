//! The signals that `kenger run` gets for the program.

use std::io;

use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use procfs::FromRead;
use procfs::process::Status;
use tokio::io::unix::AsyncFd;

use super::descendant::has_signal;

/// Lets a deployment end a drain, and has no effect at any other time. A second SIGTERM would reach the program if the drain has
/// ended already. By default, processes ignore this signal.
pub(crate) const END_DRAIN: Signal = Signal::SIGURG;

/// Signals that programs handle, and two for `kenger run`. gunicorn starts and ends workers at SIGTTIN and SIGTTOU. Ctrl-Z (SIGTSTP) is
/// not among them: it stops `kenger run` only, and the program continues to serve.
const HANDLED: [Signal; 11] = [
    Signal::SIGCHLD,
    END_DRAIN,
    Signal::SIGTERM,
    Signal::SIGINT,
    Signal::SIGHUP,
    Signal::SIGQUIT,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
    Signal::SIGWINCH,
    Signal::SIGTTIN,
    Signal::SIGTTOU,
];

pub(super) struct Signals(AsyncFd<SignalFd>);

impl Signals {
    /// Blocks the signals and reads them from a file instead. Must be called before there are other threads.
    pub(super) fn listen() -> io::Result<Self> {
        let ignored = ignored()?;
        // `nohup` ignores SIGHUP, and a shell ignores SIGINT for a job in the background.
        let handled = HANDLED.into_iter().filter(|signal| !has_signal(ignored, *signal));
        let handled: SigSet = handled.collect();
        handled.thread_block()?;
        let file = SignalFd::with_flags(&handled, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?;
        // SAFETY: `SignalFd` owns its file descriptor, and nothing replaces or closes it.
        Ok(Self(unsafe { AsyncFd::register(file)? }))
    }

    pub(super) async fn next(&mut self) -> Signal {
        loop {
            // This fails only while the runtime shuts down.
            let Ok(mut ready) = self.0.readable().await else { return std::future::pending().await };
            match ready.get_inner().read_signal() {
                Ok(Some(info)) => {
                    if let Ok(signal) = Signal::try_from(info.ssi_signo.cast_signed()) {
                        return signal;
                    }
                }
                Ok(None) | Err(_) => ready.clear_ready(),
            }
        }
    }
}

/// Returns the mask of the signals that this process has ignored since its start.
fn ignored() -> io::Result<u64> {
    Status::from_file("/proc/self/status").map(|status| status.sigign).map_err(io::Error::other)
}
