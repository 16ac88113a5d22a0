//! An endpoint is an address that requests are sent to. The tables of a namespace and all workers share one value for each
//! address and transport, so that all stop using it as soon as one of them finds it unreachable. Requests in flight remain
//! counted when the transport changes.
//!
//! Namespaces share no endpoint. Otherwise one could register another's address, and take it out with its own short timeouts.

mod counters;
mod set;

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, Ordering};
use std::time::Duration;

use kenger_types::{Host, NamespaceId, Port};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::counters::Padded;
use crate::dial::{DialError, Dialer, Freshness, Transport, check_port, open_stream};
use counters::EndpointCounters;
pub(crate) use counters::InFlight;
pub(in crate::routing) use counters::Responses;
pub(crate) use set::Endpoints;

/// The host and port of a node.
pub(in crate::routing) type Address = (Host, Port);

/// A node, or one address of a node that has a host name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::routing) struct Location {
    pub(in crate::routing) node: Address,
    /// `None` if the host is an IP address, or a name without a known address.
    pub(in crate::routing) ip: Option<IpAddr>,
}

impl From<Address> for Location {
    fn from(node: Address) -> Self {
        Self { node, ip: None }
    }
}

/// An endpoint is unreachable after this many requests in a row without a response. One refused connection
/// has the same effect.
pub(crate) const FAILURES_MAX: u32 = 3;
/// A request waits at most this long for the health check of a node in doubt.
const CHECK_WAIT_MAX: Duration = Duration::from_secs(1);
/// This bit of [`Endpoint::failures`] marks a process that has not responded yet. It may register before it listens.
const STARTING: u32 = 1 << 28;
/// This bit marks an endpoint that has closed a pooled connection.
const CLOSED: u32 = 1 << 29;
/// This bit marks an endpoint that does not respond.
const UNRESPONSIVE: u32 = 1 << 30;
/// These bits mark an endpoint that has refused a connection.
const REFUSING: u32 = 3 << 30;

/// The result of the last requests and checks of an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::routing) enum Reachability {
    /// It responds, or has not been used yet.
    Reachable,
    /// It does not respond. Its process, its machine or the network may recover.
    Unresponsive,
    /// It refuses connections: the process has ended.
    Refusing,
}

/// An endpoint that used to respond has not accepted a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::routing) enum Interruption {
    /// Its container or machine may be gone, or only the network is broken.
    Vanished = 1,
    /// It has refused the connection, or has closed another one just before it vanished.
    Ended,
}

/// Identifies an endpoint. If all nodes at an address are removed and another one is added later, the new
/// endpoint has a new id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct EndpointId(pub(crate) u64);

/// Shared by all endpoints. Each signal wakes only one waiting task.
#[derive(Debug, Default)]
pub(in crate::routing) struct EndpointSignals {
    /// Notified when [`Endpoint::reachability`] changes, or a request asks for a check.
    pub(in crate::routing) reachability_changed: Notify,
    /// Notified at each 5xx response.
    pub(in crate::routing) error_counted: Notify,
}

#[derive(Debug)]
pub(crate) struct Endpoint {
    pub(crate) id: EndpointId,
    pub(in crate::routing) namespace: NamespaceId,
    pub(crate) host: Host,
    pub(crate) port: Port,
    pub(crate) transport: Arc<Transport>,
    /// The host is a name. Each new connection verifies that `address` still belongs to it.
    pub(crate) is_named: bool,
    /// `None` for a name without a known address.
    pub(crate) address: Option<SocketAddr>,
    /// `host:port`, used as the `Host` header if the client has sent none.
    pub(crate) authority: String,
    /// By worker, because a counter has only one writer.
    pub(crate) counters: Arc<[Padded<EndpointCounters>]>,
    /// The number of current tables that contain this endpoint.
    tables: AtomicU32,
    /// Counts the requests without a response and the checks without a connection since the last success.
    /// From [`UNRESPONSIVE`] on, the endpoint gets requests only if no other node can serve.
    failures: AtomicU32,
    /// The worst [`Interruption`] that the router has not seen yet, or 0. Unlike `failures`, no response resets it.
    interruption: AtomicU8,
    /// Its port has closed, and the registry has not heard from its node since.
    has_ended: AtomicBool,
    /// There is evidence that another program has its address.
    is_excluded: AtomicBool,
    /// Its node is in doubt, and the next health check may reveal another program.
    is_unchecked: AtomicBool,
    /// A request waits for that check.
    is_check_requested: AtomicBool,
    check_finished: Notify,
    /// The start of `counters`.
    created_at: Instant,
    signals: Arc<EndpointSignals>,
}

impl Endpoint {
    /// Returns whether a current table contains it. If not, idle connections to it are useless.
    #[inline]
    pub(crate) fn is_live(&self) -> bool {
        self.tables.load(Ordering::Acquire) > 0
    }

    pub(crate) fn connect(
        &self,
        dialer: &Dialer,
        timeout: Duration,
    ) -> impl Future<Output = Result<TcpStream, DialError>> {
        self.dial(dialer, timeout, open_stream)
    }

    /// Only finds out whether it accepts connections.
    pub(crate) async fn check_port(&self, dialer: &Dialer, timeout: Duration) -> Result<(), DialError> {
        self.dial(dialer, timeout, check_port).await
    }

    async fn dial<T, F: Future<Output = std::io::Result<T>>>(
        &self,
        dialer: &Dialer,
        timeout: Duration,
        open: impl FnOnce(SocketAddr) -> F,
    ) -> Result<T, DialError> {
        if let Some(address) = self.address.filter(|_| !self.is_named) {
            return dialer.connect(address, timeout, open).await;
        }

        let freshness =
            if self.failures.load(Ordering::Relaxed) == 0 { Freshness::Current } else { Freshness::New };
        // Boxed, so that the future of every connection does not grow by it.
        Box::pin(dialer.connect_by_name(&self.host, self.address, freshness, timeout, open)).await
    }

    /// Returns whether both are addresses of one node's host name.
    pub(in crate::routing) fn shares_name_with(&self, other: &Self) -> bool {
        self.is_named && self.authority == other.authority
    }

    pub(in crate::routing) fn is_ipv6(&self) -> bool {
        self.address.is_some_and(|address| address.is_ipv6())
    }

    /// Must be called before a table that contains this endpoint becomes current.
    pub(in crate::routing) fn enter_table(&self) {
        self.tables.fetch_add(1, Ordering::AcqRel);
    }

    /// Must be called after a table with this endpoint was replaced. Returns whether it was the last one.
    pub(in crate::routing) fn leave_table(&self) -> bool {
        self.tables.fetch_sub(1, Ordering::AcqRel) == 1
    }

    /// Returns whether it refuses connections, breaks them or does not respond.
    #[inline]
    pub(crate) fn is_unreachable(&self) -> bool {
        self.failures.load(Ordering::Relaxed) >= UNRESPONSIVE
    }

    pub(in crate::routing) fn reachability(&self) -> Reachability {
        match self.failures.load(Ordering::Relaxed) {
            REFUSING.. => Reachability::Refusing,
            UNRESPONSIVE.. => Reachability::Unresponsive,
            _ => Reachability::Reachable,
        }
    }

    /// Records a response. Makes an unreachable endpoint reachable only if the connection was new: a process
    /// that is shutting down still responds over its open connections, but refuses new ones.
    #[inline]
    pub(crate) fn record_success(&self, over_new_connection: bool) {
        let failures = self.failures.load(Ordering::Relaxed);
        if failures != 0 && (over_new_connection || failures < UNRESPONSIVE) {
            self.reset_failures();
        }
    }

    #[cold]
    fn reset_failures(&self) {
        if self.failures.swap(0, Ordering::Relaxed) >= UNRESPONSIVE {
            self.signals.reachability_changed.notify_one();
        }
    }

    /// Records a request without a response, or a check without a connection. After `limit` failures in a
    /// row, the endpoint is unreachable.
    #[cold]
    pub(crate) fn record_failure(&self, limit: u32) {
        if !self.is_unreachable() && self.failures.fetch_add(1, Ordering::Relaxed) % STARTING + 1 >= limit {
            self.mark(UNRESPONSIVE);
        }
    }

    /// Records that no connection could be made. Ignores errors of this machine, such as a lack of file
    /// descriptors or free ports.
    #[cold]
    pub(crate) fn record_connect_error(&self, why: ErrorKind) {
        match why {
            ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset => self.mark(REFUSING),
            // `NotFound`: the name has no address.
            ErrorKind::TimedOut | ErrorKind::NotFound => self.record_failure(FAILURES_MAX),
            _ if is_remote_error(why) => self.mark(UNRESPONSIVE),
            _ => {}
        }
        if is_remote_error(why) && self.is_unreachable() {
            self.record_interruption();
        }
    }

    /// Records that the node has closed a pooled connection. That is normal, unless it then accepts no new one.
    #[cold]
    pub(crate) fn record_closed(&self) {
        self.failures.fetch_or(CLOSED, Ordering::Relaxed);
    }

    /// Must be called after the failure of a connection was recorded.
    pub(in crate::routing) fn record_interruption(&self) {
        let failures = self.failures.load(Ordering::Relaxed);
        if failures & STARTING != 0 {
            return;
        }

        let has_ended = failures >= REFUSING || (failures >= UNRESPONSIVE && failures & CLOSED != 0);
        let interruption = if has_ended { Interruption::Ended } else { Interruption::Vanished } as u8;
        self.interruption.fetch_max(interruption, Ordering::Relaxed);
    }

    /// Returns the worst interruption since the last call.
    pub(in crate::routing) fn take_interruption(&self) -> Option<Interruption> {
        let taken = self.interruption.swap(0, Ordering::Relaxed);
        [Interruption::Vanished, Interruption::Ended].into_iter().find(|known| *known as u8 == taken)
    }

    /// Returns whether a connection that was just accepted must get no request, whatever table that request has read.
    pub(crate) fn is_excluded(&self, dialer: &Dialer) -> bool {
        self.is_excluded.load(Ordering::Relaxed)
            || (self.is_named && self.has_ended() && dialer.is_stopped_container(&self.host))
    }

    pub(in crate::routing) fn set_excluded(&self, is_excluded: bool) {
        self.is_excluded.store(is_excluded, Ordering::Relaxed);
    }

    /// Returns whether a request must call [`Endpoint::await_check`] if the address accepts a connection.
    pub(crate) fn is_unchecked(&self) -> bool {
        self.is_unchecked.load(Ordering::Acquire)
    }

    pub(in crate::routing) fn set_unchecked(&self, is_unchecked: bool) {
        self.is_unchecked.store(is_unchecked, Ordering::Release);
    }

    /// Asks for an immediate health check, and waits for its result, at most for [`CHECK_WAIT_MAX`].
    #[cold]
    pub(crate) async fn await_check(&self) {
        let finished = self.check_finished.notified();
        if self.is_unchecked() {
            self.is_check_requested.store(true, Ordering::Relaxed);
            self.signals.reachability_changed.notify_one();
            let _ = tokio::time::timeout(CHECK_WAIT_MAX, finished).await;
        }
    }

    pub(in crate::routing) fn take_check_request(&self) -> bool {
        self.is_check_requested.swap(false, Ordering::Relaxed)
    }

    /// Wakes the requests that wait for a check.
    pub(in crate::routing) fn finish_check(&self) {
        self.check_finished.notify_waiters();
    }

    pub(in crate::routing) fn has_ended(&self) -> bool {
        self.interruption.load(Ordering::Relaxed) == Interruption::Ended as u8
            || self.has_ended.load(Ordering::Relaxed)
    }

    pub(in crate::routing) fn set_ended(&self, has_ended: bool) {
        self.has_ended.store(has_ended, Ordering::Relaxed);
    }

    /// Must be called when a new process has registered. Until it has responded, failed connections are no interruption.
    pub(in crate::routing) fn expect_start(&self) {
        self.failures.fetch_or(STARTING, Ordering::Relaxed);
        self.take_interruption();
    }

    fn mark(&self, mark: u32) {
        if self.failures.fetch_or(mark, Ordering::Relaxed) < mark {
            self.signals.reachability_changed.notify_one();
        }
    }
}

/// Returns whether the node or the network is the cause of a failed connection, and not this machine.
pub(super) fn is_remote_error(why: ErrorKind) -> bool {
    matches!(
        why,
        ErrorKind::ConnectionRefused
            | ErrorKind::ConnectionReset
            | ErrorKind::HostUnreachable
            | ErrorKind::NetworkUnreachable
            | ErrorKind::TimedOut
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::node;

    fn endpoint() -> Arc<Endpoint> {
        let node = node("demo", 1, 1);
        Endpoints::new(1).acquire(NamespaceId(1), &(node.host, node.port).into(), &Arc::default())
    }

    #[test]
    fn one_refused_connection_or_several_failures_in_a_row_make_an_endpoint_unreachable() {
        let refused = endpoint();
        refused.record_connect_error(ErrorKind::ConnectionRefused);
        assert!(refused.is_unreachable());
        let broken = endpoint();
        for _ in 0..10 {
            (1..FAILURES_MAX).for_each(|_| broken.record_failure(FAILURES_MAX));
            assert!(!broken.is_unreachable());
            broken.record_success(false);
        }
        (0..FAILURES_MAX).for_each(|_| broken.record_failure(FAILURES_MAX));
        assert!(broken.is_unreachable());
    }

    #[test]
    fn errors_of_this_machine_do_not_make_an_endpoint_unreachable() {
        let endpoint = endpoint();
        for why in [ErrorKind::AddrNotAvailable, ErrorKind::PermissionDenied, ErrorKind::Other] {
            (0..10).for_each(|_| endpoint.record_connect_error(why));
        }
        assert!(!endpoint.is_unreachable());
    }

    #[test]
    fn responses_over_old_connections_do_not_make_an_endpoint_reachable() {
        let endpoint = endpoint();
        endpoint.record_connect_error(ErrorKind::ConnectionRefused);
        endpoint.record_success(false);
        assert!(endpoint.is_unreachable());
        endpoint.record_success(true);
        assert!(!endpoint.is_unreachable());
    }
}
