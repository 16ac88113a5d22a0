//! Members and clients reach a host name whose first address drops all packets.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;

use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::join::{Place, SECRET};
use crate::run::Running;
use crate::support::{TOKEN, eventually, free_address, kenger, skip, text};

/// A port of 127.0.0.1 whose accept queue is full, so that the kernel ignores connection attempts.
struct SilentPort {
    number: u16,
    _listener: TcpListener,
    _queued: TcpStream,
}

impl SilentPort {
    async fn new() -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let listener = socket.listen(0).unwrap();
        let address = listener.local_addr().unwrap();
        let queued = TcpStream::connect(address).await.unwrap();
        Self { number: address.port(), _listener: listener, _queued: queued }
    }
}

/// Wraps a command in a private mount namespace, in which `hosts` is its `/etc/hosts`.
pub(crate) fn with_hosts(hosts: &Path, inner: &Command) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--mount", "sh", "-ec", r#"mount --bind "$0" /etc/hosts; exec "$@""#]);
    command.arg(hosts).arg(inner.get_program()).args(inner.get_args());
    for (name, value) in inner.get_envs() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    command.env("RESOLV_MULTI", "on");
    command
}

#[tokio::test]
async fn members_and_clients_connect_through_the_second_address() {
    let silent = [SilentPort::new().await, SilentPort::new().await];
    let live = free_address().ip();
    let [api, peer] = silent.each_ref().map(|port| SocketAddr::new(live, port.number));
    let first = Place { api, peer, ..Place::new() };
    let hosts = first.directory.path().join("hosts");
    fs::write(&hosts, format!("127.0.0.1 first.test\n{live} first.test\n")).unwrap();
    if !with_hosts(&hosts, &Command::new("true")).output().is_ok_and(|output| output.status.success()) {
        return skip("members_and_clients_connect_through_the_second_address", "needs a mount namespace");
    }

    let start = |place: &Place, arguments: [&str; 2]| {
        let mut command = place.command("serve");
        Running::start(with_hosts(&hosts, command.args(arguments).env("KENGER_PEER_SECRET", SECRET)))
    };
    let endpoint = format!("first.test:{}", api.port());
    let second = Place::new();
    let _founder = start(&first, ["--advertise", "first.test"]);
    let _joined = start(&second, ["--join", &endpoint]);
    second.wait_for_voters(2).await;

    // The client must not give up on the name in favour of an endpoint that is down.
    let endpoints = format!("{endpoint},{}", free_address());
    let mut list = kenger();
    list.args(["ctl", "member", "list", "--endpoints", &endpoints]).env("KENGER_TOKEN", TOKEN);
    eventually("the client gets a response", async || {
        text(&with_hosts(&hosts, &list).output().unwrap().stdout).contains("first.test")
    })
    .await;
}
