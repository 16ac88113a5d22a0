//! Reports to systemd that a service is ready, for units with `Type=notify`. The protocol is in `sd_notify(3)`.

use std::ffi::OsStr;
use std::io::{self, IoSlice};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixDatagram;

use nix::libc::ENOTCONN;
use nix::sys::socket::{ControlMessage, MsgFlags, UnixAddr, sendmsg};

/// The variable that names the supervisor's socket.
pub(crate) const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";

pub fn ready() {
    send("READY=1\nERRNO=0\nSTATUS=");
}

/// Reports a service that runs, but is not known to the registry. The unit's `StatusErrno` says so until [`ready`].
pub(crate) fn ready_but_unregistered(problem: &str) {
    send(&format!("READY=1\nERRNO={ENOTCONN}\nSTATUS=not registered: {}", problem.replace('\n', " ")));
}

/// Announces a shutdown that systemd has not requested.
pub fn stopping() {
    send("STOPPING=1");
}

/// Makes systemd wait for the shutdown for at least its default of 90 seconds from now.
pub(crate) fn extend_stop_timeout() {
    send("EXTEND_TIMEOUT_USEC=90000000");
}

/// Sets the line that `systemctl status` shows.
pub fn status(text: &str) {
    send(&format!("STATUS={}", text.replace('\n', " ")));
}

fn send(message: &str) {
    send_with_files(message, &[]);
}

/// The kernel allows at most 253 files in one message.
pub fn send_with_files(message: &str, files: &[RawFd]) {
    if let Some(socket) = std::env::var_os(SOCKET_VARIABLE)
        && let Err(error) = send_to(&socket, message, files)
    {
        tracing::warn!(%error, "cannot notify the supervisor at {}", socket.display());
    }
}

fn send_to(socket: &OsStr, message: &str, files: &[RawFd]) -> io::Result<()> {
    let address = match socket.as_bytes() {
        [b'@', name @ ..] => UnixAddr::new_abstract(name),
        _ => UnixAddr::new(socket),
    }?;
    let rights = [ControlMessage::ScmRights(files)];
    let control = if files.is_empty() { &[][..] } else { &rights };

    let sender = UnixDatagram::unbound()?;
    sendmsg(
        sender.as_raw_fd(),
        &[IoSlice::new(message.as_bytes())],
        control,
        MsgFlags::empty(),
        Some(&address),
    )?;
    Ok(())
}
