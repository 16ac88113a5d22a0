//! Restarts a gateway under a stand-in for systemd's file descriptor store.

use std::io::IoSliceMut;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use nix::cmsg_space;
use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::sys::signal::Signal;
use nix::sys::socket::{ControlMessageOwned, MsgFlags, recvmsg};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use super::{configure, get, registry, request, serves};
use crate::run::Running;
use crate::support::{Cluster, PATIENCE, eventually, free_address, text};

/// Moves the descriptors in `$1` to where `sd_listen_fds(3)` expects them, and runs the rest.
const PASS: &str = "\
import fcntl, os, sys
files = [fcntl.fcntl(int(file), fcntl.F_DUPFD_CLOEXEC, 100) for file in sys.argv[1].split()]
os.closerange(3, 100)
for number, file in enumerate(files, 3): os.dup2(file, number)
for file in map(int, sys.argv[1].split()):
    if file >= 100: os.close(file)
if files: os.environ.update(LISTEN_FDS=str(len(files)), LISTEN_PID=str(os.getpid()))
os.execv(sys.argv[2], sys.argv[2:])
";

struct Systemd {
    registry: Cluster,
    admin: SocketAddr,
    stored: Arc<Mutex<Vec<(String, OwnedFd)>>>,
    is_ready: Arc<AtomicBool>,
}

impl Systemd {
    async fn new(has_store: bool) -> Self {
        let systemd = Self {
            registry: registry().await,
            admin: free_address(),
            stored: Arc::default(),
            is_ready: Arc::default(),
        };
        let socket = UnixDatagram::bind(systemd.path("notify")).unwrap();
        socket.set_read_timeout(Some(2 * PATIENCE)).unwrap();

        let stored = Arc::clone(&systemd.stored);
        let is_ready = Arc::clone(&systemd.is_ready);
        std::thread::spawn(move || {
            while let Some((message, files)) = receive(&socket) {
                is_ready.fetch_or(message.starts_with("READY=1"), Ordering::Relaxed);
                let name = message.lines().find_map(|line| line.strip_prefix("FDNAME=")).unwrap_or_default();
                let mut stored = stored.lock().unwrap();
                if message.starts_with("FDSTOREREMOVE=1") {
                    stored.retain(|(other, _)| other != name);
                } else if has_store && message.starts_with("FDSTORE=1") {
                    stored.extend(files.into_iter().map(|file| (name.to_owned(), file)));
                }
            }
        });
        systemd
    }

    fn path(&self, name: &str) -> PathBuf {
        self.registry.directory().join(name)
    }

    fn configure(&self, listeners: &[SocketAddr]) {
        configure(
            &self.path("gateway.toml"),
            self.registry.api_address(1).parse().unwrap(),
            self.admin,
            listeners,
        );
    }

    fn start(&self, grace: &str) -> Running {
        let stored = self.stored.lock().unwrap();
        let names: Vec<_> = stored.iter().map(|(name, _)| name.as_str()).collect();
        let files: Vec<_> = stored.iter().map(|(_, file)| file.try_clone().unwrap()).collect();
        let numbers: Vec<_> = files.iter().map(|file| file.as_raw_fd().to_string()).collect();

        let mut command = Command::new("python3");
        command.args([
            "-c",
            PASS,
            &numbers.join(" "),
            env!("CARGO_BIN_EXE_kenger"),
            "gateway",
            "--shutdown-grace",
            grace,
        ]);
        command.arg("--config").arg(self.path("gateway.toml"));
        command.env("NOTIFY_SOCKET", self.path("notify")).env("LISTEN_FDNAMES", names.join(":"));
        // SAFETY: `fcntl` is safe between fork and exec.
        unsafe {
            command.pre_exec(move || {
                Ok(files
                    .iter()
                    .try_for_each(|file| fcntl(file, FcntlArg::F_SETFD(FdFlag::empty())).map(drop))?)
            });
        }
        Running::start(command)
    }

    /// Waits until this many processes have stored their sockets. Unlike systemd, this store keeps the receipts of all.
    async fn has_receipts(&self, count: usize) {
        let receipts =
            || self.stored.lock().unwrap().iter().filter(|(name, _)| name.ends_with("receipt")).count();
        eventually("the sockets are stored", async || receipts() >= count).await;
    }
}

fn receive(socket: &UnixDatagram) -> Option<(String, Vec<OwnedFd>)> {
    let mut bytes = [0; 512];
    let mut space = cmsg_space!([RawFd; 253]);
    let mut parts = [IoSliceMut::new(&mut bytes)];
    let message =
        recvmsg::<()>(socket.as_raw_fd(), &mut parts, Some(&mut space), MsgFlags::MSG_CMSG_CLOEXEC).ok()?;

    let mut files = Vec::new();
    for part in message.cmsgs().unwrap() {
        if let ControlMessageOwned::ScmRights(numbers) = part {
            // SAFETY: the kernel has just created these descriptors.
            files.extend(numbers.into_iter().map(|number| unsafe { OwnedFd::from_raw_fd(number) }));
        }
    }
    let length = message.bytes;
    Some((text(&bytes[..length]), files))
}

/// Returns a connection whose response never ends.
async fn begin_request(listener: SocketAddr) -> TcpStream {
    eventually("the gateway serves", async || serves(listener, "ok").await).await;
    let mut stream = TcpStream::connect(listener).await.unwrap();
    stream.write_all(b"GET /stream HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
    stream.read_exact(&mut [0; 12]).await.unwrap();
    stream
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_refuses_no_connection_and_serves_while_a_stream_is_open() {
    for reloads in [0, 2] {
        let systemd = Systemd::new(true).await;
        let listener = free_address();
        systemd.configure(&[listener]);
        let mut gateway = systemd.start("10m");
        systemd.has_receipts(1).await;
        let mut streams = vec![begin_request(listener).await];
        for reload in 1..=reloads {
            gateway.signal(Signal::SIGHUP);
            systemd.has_receipts(1 + reload).await;
            if reload < reloads {
                streams.push(begin_request(listener).await);
            }
        }

        gateway.signal(Signal::SIGTERM);
        if reloads == 0 {
            gateway.line("accepting connections until");
            eventually("it is not ready", async || {
                get(systemd.admin, "/readyz").await.unwrap().contains("stopping")
            })
            .await;
        }
        for _ in 0..50 {
            assert!(serves(listener, "ok").await, "after {reloads} reloads");
        }
        drop(streams);
        assert_eq!(gateway.exit_code(), Some(0));

        let mut waiting = TcpStream::connect(listener).await.unwrap();
        let _gateway = systemd.start("10m");
        assert!(request(&mut waiting, "GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap().ends_with("ok"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_ends_with_the_grace_period_and_a_restart_applies_new_addresses() {
    let systemd = Systemd::new(true).await;
    let removed = free_address();
    // It does not listen, so the gateway can bind the port too, but no other test is given it.
    let reservation = TcpSocket::new_v4().unwrap();
    reservation.set_reuseaddr(true).unwrap();
    reservation.bind(([0, 0, 0, 0], 0).into()).unwrap();
    let narrowed = reservation.local_addr().unwrap();
    systemd.configure(&[removed, narrowed]);
    let mut gateway = systemd.start("1s");
    systemd.has_receipts(1).await;
    let _stream = begin_request(removed).await;
    gateway.signal(Signal::SIGTERM);
    assert_eq!(gateway.exit_code(), Some(0));

    let narrowed = SocketAddr::new(removed.ip(), narrowed.port());
    systemd.configure(&[narrowed]);
    let _gateway = systemd.start("1s");
    systemd.has_receipts(3).await;
    assert!(serves(narrowed, "ok").await);
    assert!(TcpStream::connect(removed).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_store_a_stopping_gateway_closes_its_port() {
    let systemd = Systemd::new(false).await;
    let listener = free_address();
    systemd.configure(&[listener]);
    let gateway = systemd.start("10m");
    eventually("it is ready", async || systemd.is_ready.load(Ordering::Relaxed)).await;
    let _stream = begin_request(listener).await;

    gateway.signal(Signal::SIGTERM);
    eventually("the port is closed", async || TcpStream::connect(listener).await.is_err()).await;
}
