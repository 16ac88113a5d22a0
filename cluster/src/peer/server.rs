//! Accepts connections of other members, and serves their requests after the handshake.

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kenger_tls::peer::Protocol;
use kenger_types::MemberId;
use kenger_types::log::THROTTLED;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::frame::{self, Arrivals, FrameReader, FrameWriter};
use super::handshake::{self, Denial, Hello};
use super::identity::PeerAddress;
use super::introduction;
use super::join::{self, JoinRequest, JoinResponse};
use super::local::LocalMember;
use super::message::{Request, Response, UNAWAITED_ID};
use super::starts::StartId;
use super::transport::Channel;
use crate::codec::Kind;
use crate::connections::{Activity, ConnectionLimit, Place};
use crate::env::{BoxStream, Listener};
use crate::error::MembershipError;

/// A peer must prove the secret within this time. That takes three round trips.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(4);

/// Timeout of the whole admission. After the proof, this member may probe the peer's address and wait for its disk.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(10);

/// Most connections without a proof of the secret. For a further one, the oldest is closed.
pub(super) const HANDSHAKES_MAX: usize = 128;

/// Most addresses of members that are remembered.
const KNOWN_ADDRESSES_MAX: usize = 16;

/// Most connections of other members. Each member opens one for each purpose.
const CONNECTIONS_MAX: usize = 256;

/// Most requests of one connection under way. Further ones are not read.
const REQUESTS_IN_WORK_MAX: usize = 1024;

/// Most answers that wait to be written to one connection.
const OUTBOX_FRAMES: usize = 64;

/// Pause after the listener failed, for instance because there were no file descriptors left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

pub(crate) type BoxAnswer = BoxFuture<'static, Response>;

/// Decides about a connection: its service, or the reason for a refusal.
pub(crate) type BoxDecision<'a> = BoxFuture<'a, Result<Box<dyn Service>, Denial>>;

/// Decides which members may connect.
pub(crate) trait Admission: Send + Sync + 'static {
    /// Decides about a member that has proved the secret. An error is sent to it.
    fn admit<'a>(&'a self, hello: &'a Hello) -> BoxDecision<'a>;

    /// Returns the address where the other members reach a member.
    fn address_of(&self, member: MemberId) -> Option<String>;

    /// Called if a leader has sent entries that only newer releases can read, so that this member cannot follow it.
    fn cannot_follow(&self, _reason: &str) {}

    /// Responds to a process that has proved the secret and wants to become a member.
    fn join(&self, _request: JoinRequest) -> BoxFuture<'_, JoinResponse> {
        Box::pin(async { JoinResponse::MembersChanged(Err(MembershipError::NotLeader(None))) })
    }
}

/// Serves one connection, and is dropped with it.
pub(crate) trait Service: Send {
    /// Begins with a request. Calls are made in the order of the requests, and each future is polled once
    /// before the next call. So whatever it does before its first wait is done in order.
    fn call(&mut self, request: Request) -> BoxAnswer;
}

enum Admitted {
    /// `valid` is cancelled when the connection is no longer valid.
    Member {
        hello: Hello,
        service: Box<dyn Service>,
        valid: CancellationToken,
    },
    Joiner,
}

/// Accepts connections of other members.
pub(crate) struct Server {
    local: Arc<LocalMember>,
    admission: Arc<dyn Admission>,
    handshakes: ConnectionLimit,
    /// Addresses of the last members that have proved the secret. Connections from other addresses are closed
    /// first, so that a flood of them does not keep members out.
    known_addresses: Mutex<VecDeque<IpAddr>>,
    connections: Arc<Semaphore>,
}

impl Server {
    pub(crate) fn new(local: Arc<LocalMember>, admission: Arc<dyn Admission>) -> Self {
        Self {
            local,
            admission,
            handshakes: ConnectionLimit::new("peers without a proof", HANDSHAKES_MAX),
            known_addresses: Mutex::default(),
            connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
        }
    }

    /// Runs until `stop` is cancelled.
    pub(crate) async fn run(self, mut listener: Box<dyn Listener>) {
        let server = Arc::new(self);
        loop {
            let next = async {
                let accepted = listener.accept().await?;
                Ok::<_, io::Error>((accepted, server.handshakes.place().await))
            };
            let next = tokio::select! {
                () = server.local.stop.cancelled() => return,
                next = next => next,
            };
            match next {
                Ok(((stream, address), place)) => {
                    tokio::spawn(Arc::clone(&server).serve(stream, address, place));
                }
                Err(error) => {
                    tracing::warn!(target: THROTTLED, "a peer connection could not be accepted: {error}");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn serve(self: Arc<Self>, stream: BoxStream, address: SocketAddr, place: Place) {
        let Some((channel, admitted)) = Box::pin(self.handshake(stream, address, place)).await else {
            return;
        };
        let Ok(_place) = Arc::clone(&self.connections).try_acquire_owned() else {
            return tracing::warn!(
                target: THROTTLED,
                "{address} is rejected: members have {CONNECTIONS_MAX} connections already"
            );
        };

        let Admitted::Member { hello, service, valid } = admitted else {
            let serving = join::serve(channel, |request| self.admission.join(request));
            if let Some(Err(error)) = self.local.stop.run_until_cancelled(serving).await {
                tracing::debug!("the request of {address} to join has failed: {error}");
            }
            return;
        };

        let ended = tokio::select! {
            () = self.local.stop.cancelled() => Ok(()),
            () = valid.cancelled() => Ok(()),
            ended = serve_requests(&hello, service, channel.reader, channel.writer) => ended,
        };
        if let Err(error) = ended {
            let (member, purpose) = (hello.from.member, hello.purpose);
            tracing::debug!("connection of member {member} for {purpose:?} ended: {error}");
            if purpose == handshake::Purpose::Log && error.kind() == io::ErrorKind::Unsupported {
                self.admission.cannot_follow(&format!("entries of member {member}: {error}"));
            }
        }
    }

    /// Returns the connection if the peer is accepted. Logs why a peer is refused.
    async fn handshake(
        &self,
        stream: BoxStream,
        address: SocketAddr,
        place: Place,
    ) -> Option<(Channel, Admitted)> {
        let newcomer = place.open();
        if self.known_addresses().contains(&address.ip()) {
            newcomer.activity.recognize();
        }
        let admitted = tokio::select! {
            admitted = timeout(ADMISSION_TIMEOUT, self.admit(stream, address, &newcomer.activity)) => admitted,
            () = newcomer.activity.closing() => return None,
        };
        match admitted.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(admitted) => return Some(admitted),
            // The cause is probably a wrong configuration.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                tracing::warn!(target: THROTTLED, "{address} was rejected: {error}");
            }
            // TCP health checks close the connection at once.
            Err(error) if is_end(&error) => tracing::debug!("{address} has left: {error}"),
            Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                tracing::warn!(target: THROTTLED, "{address} did not finish its handshake in time");
            }
            Err(error) => {
                tracing::warn!(target: THROTTLED, "{address} does not speak the protocol of members: {error}");
            }
        }
        None
    }

    async fn admit(
        &self,
        stream: BoxStream,
        address: SocketAddr,
        activity: &Arc<Activity>,
    ) -> io::Result<(Channel, Admitted)> {
        let deadline = self.local.env.now() + HANDSHAKE_TIMEOUT;
        let accepting = self.local.transport.accept(stream);
        let mut channel = timeout_at(deadline, accepting).await??;

        let admitted = match channel.protocol {
            Protocol::Peer => self.admit_member(&mut channel, deadline, address, activity).await?,
            Protocol::Join => Admitted::Joiner,
        };
        Ok((channel, admitted))
    }

    async fn admit_member(
        &self,
        Channel { reader, writer, key, .. }: &mut Channel,
        deadline: Instant,
        address: SocketAddr,
        activity: &Arc<Activity>,
    ) -> io::Result<Admitted> {
        let LocalMember { env, identity, starts, .. } = &*self.local;
        let answering = handshake::answer(env, key, identity.peer_identity(), (&mut *reader, &mut *writer));
        let answering = timeout_at(deadline, answering).await??;
        let _proved = activity.in_use();
        self.remember(address.ip());
        let admitted = self.admission.admit(&answering.hello).await;
        let (hello, service) = match admitted {
            Ok(service) => (answering.accept().await?, service),
            Err(denial) => {
                answering.refuse(denial.clone()).await?;
                return Err(denial.into());
            }
        };
        let at_address = self.start_at_address(hello.from.member);
        let valid = introduction::answer(starts, &hello, at_address, (reader, writer)).await?;
        Ok(Admitted::Member { hello, service, valid: valid.unwrap_or_else(|| self.local.stop.child_token()) })
    }

    async fn start_at_address(&self, member: MemberId) -> Option<StartId> {
        let address = self.admission.address_of(member)?;
        self.local.start_at(&PeerAddress { member, address, incarnation: None }).await
    }

    fn known_addresses(&self) -> MutexGuard<'_, VecDeque<IpAddr>> {
        self.known_addresses.lock()
    }

    fn remember(&self, address: IpAddr) {
        let mut known = self.known_addresses();
        known.retain(|other| *other != address);
        known.push_front(address);
        known.truncate(KNOWN_ADDRESSES_MAX);
    }
}

/// Returns true if the peer has closed the connection.
fn is_end(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe
    )
}

async fn serve_requests(
    hello: &Hello,
    mut service: Box<dyn Service>,
    reader: FrameReader,
    writer: FrameWriter,
) -> io::Result<()> {
    let (outbox, frames) = mpsc::channel(OUTBOX_FRAMES);
    let in_work = Arc::new(Semaphore::new(REQUESTS_IN_WORK_MAX));
    let mut writing = std::pin::pin!(frame::write_all(writer, frames));
    let reading = async {
        let mut arrivals = Arrivals::new(reader);
        let mut wants_receipts = false;
        loop {
            let Some(frame) = arrivals.next().await? else {
                if wants_receipts {
                    let receipt = Response::Receipt { bytes: arrivals.bytes(), echo: Bytes::new() };
                    answer(&outbox, UNAWAITED_ID, receipt).await;
                }
                continue;
            };

            let (id, request): (u64, Request) = frame::unseal(Kind::PeerRequest, &frame)?;
            if let Request::Ping(echo) = request {
                wants_receipts = true;
                answer(&outbox, id, Response::Receipt { bytes: arrivals.bytes(), echo }).await;
                continue;
            }

            let Ok(place) = Arc::clone(&in_work).acquire_owned().await else { return Ok(()) };
            if !request.fits(hello.purpose) {
                let reason =
                    format!("{} does not belong on a {:?} connection", request.name(), hello.purpose);
                answer(&outbox, id, Response::Refused(reason)).await;
                continue;
            }
            let mut work = service.call(request);
            // Polled once here, so that entries reach Raft in the order of the requests.
            match first_step(&mut work) {
                Poll::Ready(response) => answer(&outbox, id, response).await,
                Poll::Pending => {
                    let outbox = outbox.clone();
                    tokio::spawn(async move {
                        let response = work.await;
                        drop(place);
                        answer(&outbox, id, response).await;
                    });
                }
            }
        }
    };
    tokio::select! {
        ended = &mut writing => ended,
        ended = reading => ended,
    }
}

/// Polls without a waker. If the work is not done, another task polls it again.
fn first_step(work: &mut BoxAnswer) -> Poll<Response> {
    work.as_mut().poll(&mut Context::from_waker(Waker::noop()))
}

async fn answer(outbox: &mpsc::Sender<Bytes>, id: u64, response: Response) {
    let frame = frame::seal(Kind::PeerResponse, &(id, &response)).or_else(|error| {
        let reason = format!("the response ({}) is too large: {error}", response.name());
        frame::seal(Kind::PeerResponse, &(id, &Response::Refused(reason)))
    });
    match frame {
        Ok(frame) => {
            let _ = outbox.send(frame).await;
        }
        Err(error) => tracing::error!("a response could not be encoded: {error}"),
    }
}
