//! Finds out whether the program serves.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use kenger_net::port_check;
use kenger_outbound::check::{Connection, Reply, scheme};
use kenger_types::policy::Protocol;
use kenger_types::{Host, Port};
use tokio::net::lookup_host;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::health_check::{DEFAULT_TIMEOUT, HealthCheck, HealthCheckSource};
use super::listeners::OtherListeners;
use super::readiness::Readiness;
use super::recheck::Recheck;
use super::traffic::Traffic;
use crate::process::http::node_url;

/// A port that takes longer to refuse a connection is not tried between the checks.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(50);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// The log says what a program lacks that does not serve for this long.
const REPORT_AFTER: Duration = Duration::from_secs(3);
/// The time until the log repeats the same problem.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// Time from one look at the port of a running program to the next.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);
const HANG_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// A sidecar checks its server at this interval, and sends no heartbeats after this many failures in a row.
const SIDECAR_CHECK_INTERVAL: Duration = Duration::from_secs(2);
const SIDECAR_FAILURES_MAX: u32 = 3;

/// Waits until the program passes its health check at one of the `candidates`, and returns how. `report` gets the
/// problem of a program that takes long, and the addresses that were tried.
pub(super) async fn until_serving(
    candidates: impl AsyncFn() -> Vec<Probe>,
    source: &mut HealthCheckSource,
    others: &OtherListeners,
    readiness: &Readiness,
    report: impl Fn(&str, &[Probe]),
) -> Probe {
    let mut recheck = Recheck::start();
    let mut report_at = Instant::now() + REPORT_AFTER;
    let mut repeat_at = report_at;
    let mut reported = None;
    loop {
        // Each time, because a name may not resolve yet at boot.
        let candidates = &candidates().await;
        let was_closed = are_closed(candidates).await;
        let found = match source.get().await {
            Ok(check) => find_serving(candidates, &check, others).await,
            Err(problem) => {
                if readiness.is_awaited()
                    && find_serving(candidates, &source.last_known(), others).await.is_ok()
                {
                    readiness.healthy_but_unregistered(&problem);
                }
                Err(problem)
            }
        };
        if let Err(problem) = &found
            && source.is_guess()
        {
            readiness.failed_guess(problem, others);
        }

        match found {
            Ok(probe) => return probe.clone(),
            Err(problem) if Instant::now() >= report_at => {
                let is_new = reported.as_ref() != Some(&problem);
                if is_new || Instant::now() >= repeat_at {
                    report(&problem, candidates);
                    reported = Some(problem);
                    repeat_at = Instant::now() + REPORT_INTERVAL;
                }
                report_at = Instant::now() + REPORT_AFTER;
            }
            Err(_) => {}
        }
        recheck.wait(was_closed, || are_closed(candidates)).await;
    }
}

async fn are_closed(candidates: &[Probe]) -> bool {
    for probe in candidates {
        if timeout(REFUSAL_TIMEOUT, probe.is_refused()).await != Ok(true) {
            return false;
        }
    }
    true
}

/// Waits until a sidecar's server fails its health checks, and returns the problem. A registry outage is no failure.
pub(super) async fn until_unhealthy(host: &Host, port: Port, mut source: HealthCheckSource) -> String {
    let mut failures = 0;
    loop {
        sleep(SIDECAR_CHECK_INTERVAL).await;
        let check = source.get().await.unwrap_or_else(|_| source.last_known());
        match find_serving(&Probe::remote(host, port).await, &check, &OtherListeners::none(port)).await {
            Ok(_) => failures = 0,
            Err(problem) if failures + 1 == SIDECAR_FAILURES_MAX => return problem,
            Err(_) => failures += 1,
        }
    }
}

pub(super) async fn find_serving<'a>(
    candidates: &'a [Probe],
    check: &HealthCheck,
    others: &OtherListeners,
) -> Result<&'a Probe, String> {
    if candidates.is_empty() {
        return Err("the server's host name does not resolve".to_owned());
    }

    // The preferred candidate is checked last, so that it also wins if the program becomes ready between two checks.
    let mut serving = None;
    let mut problems = Vec::new();
    for probe in candidates.iter().rev() {
        match probe.check(check, others).await {
            Ok(()) => serving = Some(probe),
            Err(problem) => problems.insert(0, problem),
        }
    }
    problems.dedup();
    serving.ok_or_else(|| problems.join("; "))
}

async fn resolve(host: &Host, port: Port) -> impl Iterator<Item = SocketAddr> {
    let resolved = timeout(LOOKUP_TIMEOUT, lookup_host((host.as_str(), port.get()))).await;
    resolved.ok().and_then(Result::ok).into_iter().flatten()
}

/// Why a health check has no reply.
enum Failure {
    NotConnected,
    Timeout,
    Protocol(String),
}

#[derive(Clone)]
pub(crate) struct Probe {
    /// The host to register if this probe succeeds.
    pub(super) host: Host,
    address: SocketAddr,
    /// Whether `Host` has the name instead of the address, as in the gateways' checks.
    sends_name: bool,
}

impl Probe {
    /// If a host is an address of this machine, the program must respond there, because gateways use it. Behind address
    /// translation, it must respond at 127.0.0.1. A name may be either, depending on where it is resolved.
    pub(super) async fn candidates(hosts: &[Host], port: Port) -> Vec<Self> {
        let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, port.get()));
        let mut candidates = Vec::new();
        for host in hosts {
            let resolved = resolve(host, port).await;
            let mut own: Vec<_> =
                resolved.filter(|address| UdpSocket::bind((address.ip(), 0)).is_ok()).collect();

            let is_name = host.as_str().parse::<IpAddr>().is_err();
            if own.is_empty() || (is_name && !own.contains(&loopback)) {
                own.push(loopback);
            }
            let probe = |address| Self { host: host.clone(), address, sends_name: false };
            candidates.extend(own.into_iter().map(probe));
        }
        candidates
    }

    /// Returns the current addresses of a sidecar's server. A container that is recreated may get another one.
    pub(super) async fn remote(host: &Host, port: Port) -> Vec<Self> {
        resolve(host, port).await.map(|address| Self::at(host.clone(), address)).collect()
    }

    /// Returns the probe of a server that is not this process's program.
    pub(crate) fn at(host: Host, address: SocketAddr) -> Self {
        Self { sends_name: host.address().is_none(), host, address }
    }

    /// Checks only that the server accepts a connection.
    pub(crate) async fn connect(&self) -> Result<(), String> {
        let address = self.address;
        match timeout(DEFAULT_TIMEOUT, port_check::check(address)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {
                Err(format!("{address} refuses connections; the program must not listen on 127.0.0.1 only"))
            }
            _ => Err(format!("{address} is unreachable")),
        }
    }

    pub(crate) async fn check_remote(&self, check: &HealthCheck) -> Result<(), String> {
        self.check(check, &OtherListeners::none(Port::new(self.address.port())?)).await
    }

    /// Returns whether a socket that listens on this address gets the probe's connections.
    pub(super) fn reaches(&self, listener: SocketAddr) -> bool {
        let ip = listener.ip().to_canonical();
        listener.port() == self.address.port() && (ip == self.address.ip() || ip.is_unspecified())
    }

    async fn check(&self, check: &HealthCheck, others: &OtherListeners) -> Result<(), String> {
        let address = self.address;
        let url = format!("{}://{address}{}", scheme(&check.policy.upstream), check.path);
        let timeout = check.timeout();

        match self.request(check, timeout).await {
            Ok(_) if others.are_alone() => {
                Err(format!("port {} belongs to another program that was started earlier", address.port()))
            }
            Ok(reply) => match reply.and_then(|reply| check.problem(reply)) {
                Some(problem) => Err(format!("{url} {problem}")),
                None => Ok(()),
            },
            Err(Failure::Timeout) => Err(format!(
                "{url} does not respond within {timeout:?}; choose a faster page with --health-path, or allow more time with \
                 `kengerctl policy set NAMESPACE --health-timeout 10s`"
            )),
            // On this machine, the report says where the program listens, once it does.
            Err(Failure::NotConnected)
                if address.ip().is_loopback() || UdpSocket::bind((address.ip(), 0)).is_ok() =>
            {
                Err(format!("{address} refuses connections"))
            }
            Err(Failure::NotConnected) => {
                Err(format!("{address} refuses connections; the program must not listen on 127.0.0.1 only"))
            }
            Err(Failure::Protocol(cause)) => Err(match check.policy.upstream.protocol.unwrap_or_default() {
                Protocol::Http => format!(
                    "{url} does not respond in HTTP; for gRPC or TLS, run `kengerctl policy set NAMESPACE --protocol h2c` or \
                     `--protocol https`, after `kengerctl ns add NAMESPACE` if that is new"
                ),
                protocol => format!("{url} does not respond in the policy's protocol {protocol}: {cause}"),
            }),
        }
    }

    /// Returns `None` if the protocol is TCP, for which a connection is enough.
    async fn request(&self, check: &HealthCheck, limit: Duration) -> Result<Option<Reply>, Failure> {
        let HealthCheck { path, policy } = check;
        let authority = match &policy.health.host {
            Some(host) => host.as_str().to_owned(),
            None if self.sends_name => format!("{}:{}", self.host, self.address.port()),
            None => self.address.to_string(),
        };
        let exchange = async |stream| {
            let url = node_url(&policy.upstream, &authority, path.as_str())?;
            Connection::to_node(stream, &self.host, &policy.upstream).await?.check(&url, policy).await
        };

        let request = async {
            if policy.upstream.protocol == Some(Protocol::Tcp) {
                return port_check::check(self.address)
                    .await
                    .map(|()| None)
                    .map_err(|_| Failure::NotConnected);
            }
            let stream = kenger_net::connect_to(self.address).await.map_err(|_| Failure::NotConnected)?;
            exchange(stream).await.map(Some).map_err(|error| Failure::Protocol(error.to_string()))
        };
        timeout(limit, request).await.unwrap_or(Err(Failure::Timeout))
    }

    /// Waits until two checks in a row have had no response, each for half of `limit`. Any status is a response: a restart does not
    /// repair a database that is down. A program that moves bytes meanwhile is busy, as with a long export.
    pub(super) async fn until_hung(&self, check: &HealthCheck, limit: Duration) {
        let patience = (limit / 2).max(check.timeout());
        let responds = async || {
            let deadline = Instant::now() + patience;
            let response = self.request(check, patience).await;
            if response.is_err() {
                sleep_until(deadline).await;
            }
            response.is_ok()
        };

        loop {
            sleep(HANG_CHECK_INTERVAL.min(patience)).await;
            let before = Traffic::on(self.address.port());
            if !responds().await
                && !responds().await
                && !Traffic::on(self.address.port()).has_flowed_since(&before)
            {
                return;
            }
        }
    }

    /// Waits until nothing listens on the port any more. Only a refused connection shows that: gateways check the health, and
    /// if no node is healthy, they use all that have heartbeats.
    pub(super) async fn until_refused(&self) {
        loop {
            sleep(LOOK_INTERVAL).await;
            if self.is_refused().await {
                return;
            }
        }
    }

    pub(super) async fn is_refused(&self) -> bool {
        let connected = kenger_net::connect_to(self.address).await;
        connected.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    }
}
