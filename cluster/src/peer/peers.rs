//! Calls the other members, over one connection for each purpose.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use kenger_types::MemberId;
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::addresses::AddressBook;
use super::connection::{CallError, Connection, PendingAnswer};
use super::handshake::Purpose;
use super::identity::PeerAddress;
use super::introduction;
use super::local::LocalMember;
use super::message::{Request, Response};
use super::vitals::LinkFault;
use crate::config::StaticMember;

/// Timeout of a whole connection attempt. The first one after a start takes up to eleven round trips and four fsyncs.
/// Both members finish their fsyncs even if it times out, so the next attempt gets further.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Pause after the first failed connection. Each further failure doubles it.
const RECONNECT_PAUSE_MIN: Duration = Duration::from_millis(50);

/// Longest pause between two attempts to connect.
const RECONNECT_PAUSE_MAX: Duration = Duration::from_millis(500);

/// The connections that stay open between all members. A failover then needs no handshake, and a firewall that begins to
/// drop new connections stops nothing.
const STANDING: [Purpose; 5] =
    [Purpose::Control, Purpose::Log, Purpose::Snapshot, Purpose::Client, Purpose::Lease];

/// What must pass in both directions before a link that has stalled counts as working again. It needs full-sized packets.
static PADDING: [u8; 4 << 10] = [0; _];

/// A connection that closes after this much silence has stalled.
const STALLED_BEFORE_CLOSE: Duration = Duration::from_secs(1);

type Links = BTreeMap<(MemberId, Purpose), Arc<Link>>;

/// Connections to the other members. Clones share them.
#[derive(Clone)]
pub(crate) struct Peers {
    local: Arc<LocalMember>,
    addresses: Arc<AddressBook>,
    links: Arc<Mutex<Links>>,
    forwarded_at: Arc<Mutex<BTreeMap<MemberId, Instant>>>,
    /// Runs the connections, even one that a task in the read pool has opened.
    runtime: Handle,
}

impl Peers {
    /// `configured` is the static member list.
    pub(crate) fn new(local: Arc<LocalMember>, configured: Vec<StaticMember>) -> Self {
        Self {
            local,
            addresses: Arc::new(AddressBook::new(configured)),
            links: Arc::default(),
            forwarded_at: Arc::default(),
            runtime: Handle::current(),
        }
    }

    pub(crate) fn addresses(&self) -> &AddressBook {
        &self.addresses
    }

    /// Returns when each member last forwarded a write to this one.
    pub(crate) fn forwarded_at(&self) -> MutexGuard<'_, BTreeMap<MemberId, Instant>> {
        self.forwarded_at.lock()
    }

    /// Sends a request and waits for the answer, for at most `limit` in total.
    pub(crate) async fn call(
        &self,
        to: &PeerAddress,
        purpose: Purpose,
        request: &Request,
        limit: Duration,
    ) -> Result<Response, CallError> {
        self.call_until(to, purpose, request, sleep(limit).map(|()| limit)).await
    }

    /// Sends a request and waits for the response, until `give_up` returns how long that has taken.
    pub(crate) async fn call_until(
        &self,
        to: &PeerAddress,
        purpose: Purpose,
        request: &Request,
        give_up: impl Future<Output = Duration>,
    ) -> Result<Response, CallError> {
        let mut give_up = std::pin::pin!(give_up);
        let mut answer = tokio::select! {
            biased;
            sent = self.send(to, purpose, request) => sent?,
            _ = &mut give_up => {
                let reason = format!("member {} at {}: no connection in time", to.member, to.address);
                return Err(CallError::NotSent(reason));
            }
        };
        tokio::select! {
            biased;
            answer = answer.wait() => answer,
            waited = give_up => Err(CallError::TimedOut(waited)),
        }
    }

    /// Sends a request without waiting for the answer.
    pub(crate) async fn send(
        &self,
        to: &PeerAddress,
        purpose: Purpose,
        request: &Request,
    ) -> Result<PendingAnswer, CallError> {
        debug_assert!(request.fits(purpose), "{} on a {purpose:?} connection", request.name());
        let connection = self.link(to, purpose).connection().await.map_err(CallError::NotSent)?;
        connection.send(request).await
    }

    /// Opens a connection, unless there is one.
    ///
    /// # Errors
    /// The reason why it could not be opened.
    pub(crate) async fn connect(&self, to: &PeerAddress, purpose: Purpose) -> Result<(), String> {
        self.link(to, purpose).connection().await.map(drop)
    }

    /// Starts to open a connection, unless there is one.
    pub(crate) fn connect_in_background(&self, to: &PeerAddress, purpose: Purpose) {
        self.link(to, purpose).open();
    }

    /// Returns true if full-sized packets pass to a member and back. If not, the link has a [fault](Self::fault) afterwards.
    pub(crate) async fn test_link(&self, to: &PeerAddress, limit: Duration) -> bool {
        self.call(to, Purpose::Snapshot, &Request::Ping(Bytes::from_static(&PADDING)), limit).await.is_ok()
    }

    /// Starts to open the [`STANDING`] connections that are missing.
    pub(crate) fn keep_connected(&self, to: &PeerAddress) {
        for purpose in STANDING {
            self.connect_in_background(to, purpose);
        }
    }

    /// Returns why a connection does not work, if it has failed or has been silent for `stall_limit`.
    pub(crate) fn fault_of(
        &self,
        to: &PeerAddress,
        purpose: Purpose,
        stall_limit: Duration,
    ) -> Option<LinkFault> {
        self.link(to, purpose).lock().fault(stall_limit)
    }

    /// Returns the greatest fault of the [`STANDING`] connections to a member.
    pub(crate) fn fault(&self, to: &PeerAddress, stall_limit: Duration) -> Option<LinkFault> {
        // The others are reopened only while this one works, so their faults may be outdated.
        let of = |purpose| self.fault_of(to, purpose, stall_limit);
        of(Purpose::Control).or_else(|| STANDING.into_iter().filter_map(of).max())
    }

    /// Closes a connection that no longer answers, so that the next request opens a new one.
    pub(crate) fn close(&self, to: &PeerAddress, purpose: Purpose) {
        let link = self.link(to, purpose);
        let mut state = link.lock();
        if matches!(*state, State::Up(_)) {
            *state = State::Idle;
        }
    }

    fn link(&self, to: &PeerAddress, purpose: Purpose) -> Arc<Link> {
        let mut links = self.links.lock();
        let link = links.get(&(to.member, purpose)).filter(|link| link.to == *to);
        if let Some(link) = link {
            return Arc::clone(link);
        }
        let link = Arc::new(Link {
            to: to.clone(),
            purpose,
            local: Arc::clone(&self.local),
            addresses: Arc::clone(&self.addresses),
            runtime: self.runtime.clone(),
            state: Mutex::new(State::Idle),
        });
        links.insert((to.member, purpose), Arc::clone(&link));
        link
    }
}

/// Holds the connection to one member for one purpose, if it is open.
struct Link {
    to: PeerAddress,
    purpose: Purpose,
    local: Arc<LocalMember>,
    addresses: Arc<AddressBook>,
    runtime: Handle,
    state: Mutex<State>,
}

#[derive(Clone)]
enum State {
    Idle,
    Down {
        failures: u32,
        not_before: Instant,
        reason: String,
        fault: LinkFault,
    },
    /// An earlier fault lasts until the attempt succeeds.
    Connecting {
        attempt: watch::Receiver<Option<Outcome>>,
        fault: Option<LinkFault>,
    },
    Up(Arc<Connection>),
}

impl State {
    fn fault(&self, stall_limit: Duration) -> Option<LinkFault> {
        match self {
            State::Idle => None,
            State::Down { fault, .. } => Some(*fault),
            State::Connecting { fault, .. } => *fault,
            State::Up(connection) if connection.stalled_for() >= stall_limit => Some(LinkFault::Stalled),
            State::Up(connection) => connection.is_closed().then_some(LinkFault::Closed),
        }
    }
}

type Outcome = Result<Arc<Connection>, String>;

impl Link {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns the connection, and opens it if necessary. All callers share one attempt, which continues
    /// after they have given up, because some requests wait for less time than a handshake may take.
    async fn connection(self: &Arc<Self>) -> Outcome {
        let mut attempt = match self.open() {
            State::Up(connection) => return Ok(connection),
            State::Connecting { attempt, .. } => attempt,
            State::Down { reason, .. } => return Err(reason),
            State::Idle => return Err("the connection is closed".to_owned()),
        };
        match attempt.wait_for(Option::is_some).await.as_deref() {
            Ok(Some(outcome)) => outcome.clone(),
            Ok(None) | Err(_) => Err("the member is stopping".to_owned()),
        }
    }

    /// Starts an attempt to connect if one is due, and returns the state after that.
    fn open(self: &Arc<Self>) -> State {
        let mut state = self.lock();
        let failures = match &*state {
            State::Idle => 0,
            State::Up(connection) if connection.is_closed() => 0,
            State::Down { failures, not_before, .. } if self.local.env.now() >= *not_before => *failures,
            State::Up(_) | State::Down { .. } | State::Connecting { .. } => return state.clone(),
        };

        let fault = state.fault(STALLED_BEFORE_CLOSE);
        let (sender, attempt) = watch::channel(None);
        *state = State::Connecting { attempt, fault };
        self.runtime.spawn(Arc::clone(self).attempt(failures, fault == Some(LinkFault::Stalled), sender));
        state.clone()
    }

    async fn attempt(
        self: Arc<Self>,
        failures: u32,
        has_stalled: bool,
        result: watch::Sender<Option<Outcome>>,
    ) {
        let to = PeerAddress { address: self.addresses.next(&self.to, failures), ..self.to.clone() };
        let connected = tokio::select! {
            () = self.local.stop.cancelled() => Err(io::Error::other("this member is stopping")),
            connected = timeout(CONNECT_TIMEOUT, self.connect(&to, has_stalled)) => {
                connected.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut)))
            }
        };
        let outcome = {
            let mut state = self.lock();
            match connected {
                Ok(connection) => {
                    let connection = Arc::new(connection);
                    *state = State::Up(Arc::clone(&connection));
                    Ok(connection)
                }
                Err(error) => {
                    let reason = format!("member {} at {}: {error}", to.member, to.address);
                    self.report(failures, &reason, &error);
                    let not_before = self.local.env.now() + self.pause_after(failures);
                    let fault = match LinkFault::of(&error) {
                        LinkFault::Silent if has_stalled => LinkFault::Stalled,
                        fault => fault,
                    };
                    *state = State::Down {
                        failures: failures.saturating_add(1),
                        not_before,
                        reason: reason.clone(),
                        fault,
                    };
                    Err(reason)
                }
            }
        };
        let _ = result.send(Some(outcome));
    }

    /// Logs the first failure. Repeats refusals as warnings, because they come from wrong configurations.
    fn report(&self, failures: u32, reason: &str, error: &io::Error) {
        if error.kind() == io::ErrorKind::PermissionDenied && failures.is_multiple_of(16) {
            tracing::warn!(purpose = ?self.purpose, "no connection to {reason}");
        } else if failures == 0 {
            tracing::info!(purpose = ?self.purpose, "no connection to {reason}");
        }
    }

    async fn connect(&self, to: &PeerAddress, has_stalled: bool) -> io::Result<Connection> {
        let (mut reader, mut writer, remote) = self.local.connect(to, self.purpose).await?;
        let stop = if self.purpose == Purpose::Probe {
            introduction::ask_for_start(&mut reader).await?;
            self.local.stop.clone()
        } else {
            introduction::ask(&self.local.starts, &remote, (&mut reader, &mut writer)).await?
        };
        let connection = Connection::start((reader, writer), self.purpose, &stop);

        // Votes, heartbeats and vitals are small, and must pass wherever they can.
        if has_stalled && self.purpose != Purpose::Control {
            let echoed =
                async { connection.send(&Request::Ping(Bytes::from_static(&PADDING))).await?.wait().await };
            echoed
                .await
                .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "large messages get no response"))?;
        }
        Ok(connection)
    }

    /// Doubles the pause with each failure. A quarter of it is random, so that members do not retry at the
    /// same time.
    fn pause_after(&self, failures: u32) -> Duration {
        let pause = RECONNECT_PAUSE_MIN.saturating_mul(1 << failures.min(10)).min(RECONNECT_PAUSE_MAX);
        pause.mul_f64(0.75 + (self.local.env.random_u64() % 256) as f64 / 1024.0)
    }
}
