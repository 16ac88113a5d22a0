//! Measures the CPU time that a gateway spends on the health checks of 50,000 nodes.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::process::Command;
use std::time::Duration;

use nix::sys::socket::{self, AddressFamily, Backlog, Shutdown, SockFlag, SockType, SockaddrIn, sockopt};

use crate::Plan;
use crate::clock::{now, pause};
use crate::http::Server;
use crate::lab::{Lab, free_addresses};
use crate::load::bench;
use crate::members::Members;
use crate::saturation::cpu_ns;
use crate::table::Row;
use crate::usage::resident_mb;

const NAMESPACE: &str = "checked";
/// The port of all nodes of `kengerctl bench load`. Their hosts differ.
const NODE_PORT: u16 = 20_000;
/// Of the warm-up and of the measurement: the interval of 50,000 healthy nodes at the default `health_rate_max`.
const WINDOW: Duration = Duration::from_secs(25);
const TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok";

pub(crate) fn run(lab: &Lab, members: &Members<'_>, plan: &Plan) -> Result<Vec<Row>, String> {
    let nodes = (plan.nodes / 2).to_string();
    bench(lab, &members.endpoints(), &[], &["load", "--ns", NAMESPACE, "--nodes", &nodes])?;

    let listener = listen_on_loopback().map_err(|error| format!("port {NODE_PORT}: {error}"))?;
    let row = std::thread::scope(|scope| {
        scope.spawn(|| listener.incoming().map_while(Result::ok).for_each(|stream| drop(respond(stream))));
        let row = measure(lab, members, &nodes);
        // Makes `accept` fail, which ends the thread.
        let _ = socket::shutdown(listener.as_raw_fd(), Shutdown::Both);
        row
    })?;

    bench(lab, &members.endpoints(), &[], &["load", "--ns", NAMESPACE, "--cleanup"])?;
    Ok(vec![row])
}

fn measure(lab: &Lab, members: &Members<'_>, nodes: &str) -> Result<Row, String> {
    let [listen, admin] = free_addresses()?;
    let mut command = Command::new(&lab.kenger);
    command.args(["gateway", "--listen", &format!("{listen}={NAMESPACE}")]);
    let gateway = members.start_gateway_with_admin("checking-gateway", command, listen, admin)?;

    let admin = Server { address: admin, token: None };
    let read = || -> Result<(f64, f64), String> {
        let checks = admin.metric("kenger_gateway_health_checks_total", TIMEOUT)?;
        Ok((checks, cpu_ns(gateway.pid()).map_err(|error| error.to_string())? as f64 / 1e9))
    };
    pause(WINDOW);
    let (checks_before, cpu_seconds_before) = read()?;
    let began = now();
    pause(WINDOW);
    let (checks, cpu_seconds) = read()?;

    let seconds = began.elapsed().as_secs_f64();
    let checks = checks - checks_before;
    let cpu_seconds = cpu_seconds - cpu_seconds_before;
    let ours = format!("{:.2} cores, {:.0} checks/s", cpu_seconds / seconds, checks / seconds);
    let conditions = format!(
        "a new connection per check; {:.0} MB resident; {cpu_seconds_before:.1} s of CPU time in the first {} s",
        resident_mb(gateway.pid())?,
        WINDOW.as_secs()
    );
    Ok(Row::new(format!("health checks of {nodes} nodes"), ours)
        .cpu(format!("{:.0} µs per check", cpu_seconds * 1e6 / checks))
        .conditions(conditions))
}

/// Listens on all loopback addresses, and on no others.
fn listen_on_loopback() -> nix::Result<TcpListener> {
    let listener = socket::socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)?;
    socket::setsockopt(&listener, sockopt::BindToDevice, &"lo".into())?;
    socket::setsockopt(&listener, sockopt::ReuseAddr, &true)?;
    socket::bind(
        listener.as_raw_fd(),
        &SockaddrIn::from(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, NODE_PORT)),
    )?;
    socket::listen(&listener, Backlog::MAXCONN)?;
    Ok(listener.into())
}

fn respond(mut stream: TcpStream) -> io::Result<()> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    // A check's request arrives in one segment.
    if stream.read(&mut [0; 1_024])? > 0 {
        stream.write_all(RESPONSE)?;
    }
    Ok(())
}
