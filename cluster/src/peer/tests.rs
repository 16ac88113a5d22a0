//! Tests connections over real sockets.

pub(super) mod golden;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kenger_types::{Incarnation, MemberId};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::starts::tests::Process;
use super::{
    Admission, BoxAnswer, BoxDecision, CallError, Hello, PeerAddress, Peers, Purpose, Request, Response,
    Server, Service,
};
use crate::error::ReadError;
use crate::storage::LogStore;

pub(crate) const SECRET: &[u8] = &[b'5'; 64];
const LIMIT: Duration = Duration::from_secs(20);

/// Answers each request with the number of earlier ones. The test can delay answers.
#[derive(Default)]
struct Counting {
    calls: AtomicU64,
    names: Mutex<Vec<&'static str>>,
    /// Requests with these numbers wait for a notification.
    held: Mutex<BTreeMap<u64, Arc<Notify>>>,
}

struct Admitting(Arc<Counting>);
struct Serving(Arc<Counting>);

impl Admission for Admitting {
    fn address_of(&self, _: MemberId) -> Option<String> {
        None
    }

    fn admit<'a>(&'a self, hello: &'a Hello) -> BoxDecision<'a> {
        Box::pin(async move {
            match hello.from.member {
                MemberId(9) => Err("member 9 is not wanted".to_owned().into()),
                _ => Ok(Box::new(Serving(Arc::clone(&self.0))) as Box<dyn Service>),
            }
        })
    }
}

impl Service for Serving {
    fn call(&mut self, request: Request) -> BoxAnswer {
        let counting = Arc::clone(&self.0);
        Box::pin(async move {
            counting.names.lock().unwrap().push(request.name());
            let number = counting.calls.fetch_add(1, Ordering::SeqCst);
            let held = counting.held.lock().unwrap().get(&number).cloned();
            if let Some(held) = held {
                held.notified().await;
            }
            Response::ReadIndex(Ok(number))
        })
    }
}

/// A member that calls others.
pub(crate) struct Side {
    pub(crate) peers: Peers,
    pub(crate) log: LogStore,
    _directory: TempDir,
}

pub(crate) fn caller(member: u64, secret: &[u8]) -> Side {
    let directory = tempfile::tempdir().unwrap();
    let process = Process::start(member, secret, directory.path());
    Side { peers: process.peers(), log: process.store.log_store, _directory: directory }
}

/// Serves member 2 until the token is cancelled.
pub(crate) async fn serve(admission: Arc<dyn Admission>) -> (PeerAddress, CancellationToken) {
    let directory = tempfile::tempdir().unwrap();
    let local = Process::start(2, SECRET, directory.path()).local;
    let (identity, stop) = (local.identity.peer_identity(), local.stop.clone());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        Server::new(local, admission).run(Box::new(listener)).await;
        drop(directory);
    });
    (PeerAddress { member: identity.member, address, incarnation: Some(identity.incarnation) }, stop)
}

async fn serving() -> (PeerAddress, Arc<Counting>, CancellationToken) {
    let counting = Arc::new(Counting::default());
    let (to, stop) = serve(Arc::new(Admitting(Arc::clone(&counting)))).await;
    (to, counting, stop)
}

async fn index(side: &Side, to: &PeerAddress, limit: Duration) -> Result<u64, CallError> {
    match side.peers.call(to, Purpose::Client, &Request::ReadIndex, limit).await? {
        Response::ReadIndex(Ok(number)) => Ok(number),
        other => panic!("{other:?}"),
    }
}

fn hold(counting: &Counting, numbers: impl IntoIterator<Item = u64>) -> Vec<Arc<Notify>> {
    let mut held = counting.held.lock().unwrap();
    numbers.into_iter().map(|number| Arc::clone(held.entry(number).or_default())).collect()
}

#[tokio::test]
async fn answers_reach_their_callers_in_any_order() {
    let (to, counting, _stop) = serving().await;
    let side = Arc::new(caller(1, SECRET));
    let held = hold(&counting, 0..3);
    let mut asked = Vec::new();
    for expected in 0..3 {
        let (side, to) = (Arc::clone(&side), to.clone());
        asked.push(tokio::spawn(async move { index(&side, &to, LIMIT).await.unwrap() }));
        while counting.calls.load(Ordering::SeqCst) == expected {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
    for (number, task) in asked.into_iter().enumerate().rev() {
        held[number].notify_one();
        assert_eq!(task.await.unwrap(), number as u64);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn requests_are_begun_in_the_order_in_which_they_were_sent() {
    let (to, counting, _stop) = serving().await;
    let side = caller(1, SECRET);
    let mut answers = Vec::new();
    for number in 0..500 {
        let request = if number % 2 == 0 { Request::ReadIndex } else { Request::Status };
        answers.push(side.peers.send(&to, Purpose::Client, &request).await.unwrap());
    }
    for (mut answer, number) in answers.into_iter().zip(0..) {
        let Response::ReadIndex(Ok(found)) = answer.wait().await.unwrap() else { panic!("another answer") };
        assert_eq!(found, number);
    }
    let names = counting.names.lock().unwrap();
    assert!(names.chunks(2).all(|pair| pair == ["read index", "status"]));
}

#[tokio::test]
async fn a_late_answer_to_a_caller_that_gave_up_reaches_no_other_caller() {
    let (to, counting, _stop) = serving().await;
    let side = caller(1, SECRET);
    side.peers.connect(&to, Purpose::Client).await.unwrap();
    let held = hold(&counting, [0]);
    let limit = Duration::from_millis(50);
    assert_eq!(index(&side, &to, limit).await, Err(CallError::TimedOut(limit)));
    assert!(!CallError::TimedOut(limit).nothing_happened());
    held[0].notify_one();
    for number in 1..100 {
        assert_eq!(index(&side, &to, LIMIT).await, Ok(number));
    }
}

#[tokio::test]
async fn errors_distinguish_unsent_requests_from_unanswered_ones() {
    let (to, counting, stop) = serving().await;
    let side = Arc::new(caller(1, SECRET));
    let _held = hold(&counting, [0]);
    let asked = {
        let (side, to) = (Arc::clone(&side), to.clone());
        tokio::spawn(async move { index(&side, &to, LIMIT).await })
    };
    while counting.calls.load(Ordering::SeqCst) == 0 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    stop.cancel();
    let lost = asked.await.unwrap().unwrap_err();
    assert!(matches!(lost, CallError::Lost(_)) && !lost.nothing_happened(), "{lost:?}");
    let unsent = index(&side, &to, LIMIT).await.unwrap_err();
    assert!(matches!(unsent, CallError::NotSent(_)) && unsent.nothing_happened(), "{unsent:?}");
}

#[tokio::test]
async fn a_peer_without_the_secret_is_refused() {
    let (to, counting, _stop) = serving().await;
    let error = index(&caller(1, &[b'6'; 64]), &to, LIMIT).await.unwrap_err().to_string();
    assert!(error.contains("does not know the peer secret"), "{error}");
    assert_eq!(counting.calls.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn the_caller_refuses_another_member_or_directory_than_expected() {
    let (to, counting, _stop) = serving().await;
    let side = caller(1, SECRET);
    let other = PeerAddress { member: MemberId(3), ..to.clone() };
    let error = index(&side, &other, LIMIT).await.unwrap_err().to_string();
    assert!(error.contains("member 2 responds where member 3 is expected"), "{error}");
    let other = PeerAddress { incarnation: Some(Incarnation(7)), ..to.clone() };
    let error = index(&side, &other, LIMIT).await.unwrap_err().to_string();
    assert!(error.contains("another data directory"), "{error}");
    assert_eq!(counting.calls.load(Ordering::SeqCst), 0);
    assert_eq!(index(&side, &to, LIMIT).await, Ok(0));
}

#[tokio::test]
async fn a_refused_caller_gets_the_reason() {
    let (to, _counting, _stop) = serving().await;
    let error = index(&caller(9, SECRET), &to, LIMIT).await.unwrap_err();
    assert!(error.nothing_happened() && error.to_string().contains("member 9 is not wanted"), "{error:?}");
}

#[tokio::test]
async fn a_peer_without_a_proof_cannot_send_large_frames() {
    let (to, _counting, _stop) = serving().await;
    // Announces a frame of 1 MiB.
    let mut large = TcpStream::connect(&to.address).await.unwrap();
    large.write_all(&(1_u32 << 20).to_be_bytes()).await.unwrap();
    let mut rest = Vec::new();
    // Shorter than the timeout of a handshake.
    let closed = tokio::time::timeout(Duration::from_millis(3_500), large.read_to_end(&mut rest)).await;
    assert!(matches!(closed, Ok(Ok(0) | Err(_))), "{closed:?}");
}

#[tokio::test]
async fn random_frames_reach_no_service_and_keep_no_member_out() {
    let (to, counting, _stop) = serving().await;
    let mut random = fastrand::Rng::with_seed(5);
    // The heads of a plaintext frame and of a TLS record. The first bad frame ends a connection.
    let heads: [&[u8]; 2] = [&[0, 0, 0, 64], &[0x16, 3, 1, 0, 64]];
    for head in heads.iter().cycle().take(1_000) {
        let mut body = [0; 64];
        random.fill(&mut body);
        let mut stream = TcpStream::connect(&to.address).await.unwrap();
        let _ = stream.write_all(&[*head, &body].concat().repeat(1_000)).await;
        let _ = stream.shutdown().await;

        let mut response = Vec::new();
        let _ = stream.read_to_end(&mut response).await;
        assert!(response.len() <= 7, "more than a TLS alert: {response:?}");
    }

    assert_eq!(counting.calls.load(Ordering::SeqCst), 0);
    assert_eq!(index(&caller(1, SECRET), &to, LIMIT).await, Ok(0));
}

#[tokio::test]
async fn silent_connections_do_not_keep_a_member_out() {
    let (to, _counting, _stop) = serving().await;
    // Three times as many as there are places. Each new connection takes the place of the oldest.
    let mut silent = Vec::new();
    for _ in 0..3 * super::server::HANDSHAKES_MAX {
        silent.push(TcpStream::connect(&to.address).await.unwrap());
    }
    // Shorter than the time limit of a handshake.
    assert_eq!(index(&caller(1, SECRET), &to, Duration::from_secs(2)).await, Ok(0));
    let closed = tokio::time::timeout(LIMIT, silent[0].read(&mut [0])).await;
    assert!(matches!(closed, Ok(Ok(0) | Err(_))), "{closed:?}");
}

#[tokio::test]
async fn a_connection_carries_only_requests_of_its_purpose() {
    for purpose in [Purpose::Probe, Purpose::Control, Purpose::Log, Purpose::Snapshot, Purpose::Lease] {
        assert!(!Request::ReadIndex.fits(purpose), "{purpose:?}");
    }
    assert!(Request::ReadIndex.fits(Purpose::Client));
    assert!(!Request::Status.fits(Purpose::Probe), "a member without a cluster may only probe");
}

#[tokio::test]
async fn read_errors_keep_their_values_between_members() {
    for error in
        [ReadError::NoLeader("why".into()), ReadError::Behind(5), ReadError::TooMany(7), ReadError::Stopping]
    {
        let sent = super::frame::seal(
            crate::codec::Kind::PeerResponse,
            &(1_u64, Response::ReadIndex(Err(error.clone()))),
        );
        let (id, response): (u64, Response) =
            super::frame::unseal(crate::codec::Kind::PeerResponse, &sent.unwrap()).unwrap();
        assert_eq!(id, 1);
        assert!(matches!(response, Response::ReadIndex(Err(found)) if found == error));
    }
}
