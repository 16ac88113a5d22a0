//! Keeps the listening sockets in systemd's file descriptor store, see `FileDescriptorStoreMax=` in `systemd.service(5)`.

use std::io::{ErrorKind, Read};
use std::net::TcpListener;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::parent_id;

use kenger_deploy::process::notify::send_with_files;
use kenger_gateway::{STORED_NAME, SocketStore};
use parking_lot::Mutex;

const SOCKETS_PER_MESSAGE: usize = 200;

#[derive(Debug, Default)]
pub(super) struct FdStore {
    /// Its other end is stored after the sockets. systemd sends no response, but closes what it does not store.
    receipt: Mutex<Option<UnixStream>>,
}

impl SocketStore for FdStore {
    fn replace(&self, sockets: &[TcpListener]) {
        send_with_files(&format!("FDSTOREREMOVE=1\nFDNAME={STORED_NAME}"), &[]);
        let sockets: Vec<_> = sockets.iter().map(AsRawFd::as_raw_fd).collect();
        for part in sockets.chunks(SOCKETS_PER_MESSAGE) {
            send_with_files(&format!("FDSTORE=1\nFDNAME={STORED_NAME}"), part);
        }

        // With another name, it stays when a successor replaces the sockets. systemd drops it once this end is closed.
        let receipt = UnixStream::pair().and_then(|(own, other)| {
            own.set_nonblocking(true)?;
            send_with_files(&format!("FDSTORE=1\nFDNAME={STORED_NAME}-receipt"), &[other.as_raw_fd()]);
            Ok(own)
        });
        *self.receipt.lock() = receipt.ok();
    }

    fn has_sockets(&self) -> bool {
        let mut receipt = self.receipt.lock();
        let is_open = |own: &mut UnixStream| {
            own.read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
        };
        receipt.as_mut().is_some_and(is_open) || is_socket_activated()
    }
}

/// Returns whether systemd has passed sockets to this process, or to the one whose successor it is.
fn is_socket_activated() -> bool {
    let receiver = std::env::var("LISTEN_PID").ok().and_then(|pid| pid.parse().ok());
    receiver.is_some_and(|pid| [std::process::id(), parent_id()].contains(&pid))
}
