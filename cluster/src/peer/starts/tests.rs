//! Tests with members that remember each other, over real sockets, each with its own store.

use std::path::Path;
use std::time::Duration;

use kenger_types::ClusterId;
use tempfile::TempDir;
use tokio::net::TcpListener;

use super::*;
use crate::config::{Compaction, Founding, LeaseTimes, MemberConfig, StaticMember, StoreKind, Timing};
use crate::peer::tests::SECRET;
use crate::peer::{
    Admission, BoxAnswer, BoxDecision, Hello, LocalMember, PeerAddress, Peers, Purpose, Request, Response,
    Server, Service, Transport,
};
use crate::storage::{Opened, open};

/// Returns the memory of a member, for the golden bytes.
pub(crate) fn sample() -> Remembered {
    use crate::codec::tests::golden::{log_id, vote};
    let position = Position { vote: Some(vote(9, 3)), committed: Some(log_id(9, 3, 1_000)) };
    Remembered { start: StartId(7 << 90), position }
}

pub(crate) fn config(member: u64, secret: &[u8], directory: &Path) -> MemberConfig {
    let id = MemberId(member);
    MemberConfig {
        id,
        members: vec![StaticMember { id, peer: "192.0.2.1:5001".into(), api: "192.0.2.1:5000".into() }],
        joins: false,
        founding: Founding::Immediately,
        bound_api: None,
        data_dir: directory.to_owned(),
        store: StoreKind::Redb,
        peer_secret: crate::PeerSecret::new(secret),
        previous_peer_secret: None,
        timing: Timing::default(),
        compaction: Compaction::default(),
        lease: LeaseTimes::default(),
        feed_ring_revisions: 1,
    }
}

/// One process of a member, without Raft.
pub(crate) struct Process {
    pub(crate) local: Arc<LocalMember>,
    fatal: Arc<FirstFatalError>,
    pub(crate) store: Opened,
}

impl Process {
    pub(crate) fn start(member: u64, secret: &[u8], directory: &Path) -> Self {
        let config = config(member, secret, directory);
        let env = Env::system();
        let identity = Arc::new(LocalIdentity::open(&config, &env).unwrap());
        let store = open(directory, StoreKind::Redb, env.disk_io()).unwrap();
        let (fatal, stop) = (Arc::new(FirstFatalError::default()), CancellationToken::new());
        let (log, peers) = (store.log_store.clone(), store.peers.as_deref());
        let starts = Starts::begin(&identity, &env, log, peers, Arc::clone(&fatal), stop.clone()).unwrap();
        let transport = Transport::new(&env, &config).unwrap();
        let local = LocalMember { env, transport, identity, starts: Arc::new(starts), stop };
        Self { local: Arc::new(local), fatal, store }
    }

    pub(crate) fn peers(&self) -> Peers {
        Peers::new(Arc::clone(&self.local), Vec::new())
    }

    fn position(&self) -> Position {
        self.local.starts.position()
    }

    async fn end(self) {
        self.local.stop.cancel();
        self.store.log_store.close().await;
    }
}

/// Accepts every connection.
struct AcceptAll {
    /// The address of the calling member.
    caller: Option<PeerAddress>,
}

impl Admission for AcceptAll {
    fn admit<'a>(&'a self, _hello: &'a Hello) -> BoxDecision<'a> {
        Box::pin(async { Ok(Box::new(NoteAll) as Box<dyn Service>) })
    }

    fn address_of(&self, _: MemberId) -> Option<String> {
        self.caller.as_ref().map(|caller| caller.address.clone())
    }
}

struct NoteAll;

impl Service for NoteAll {
    fn call(&mut self, _request: Request) -> BoxAnswer {
        Box::pin(async { Response::Noted })
    }
}

/// Serves a member that finds calling members at the address of `caller`.
async fn serve(process: &Process, caller: Option<PeerAddress>) -> PeerAddress {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = Server::new(Arc::clone(&process.local), Arc::new(AcceptAll { caller }));
    tokio::spawn(server.run(Box::new(listener)));
    let identity = process.local.identity.peer_identity();
    PeerAddress { member: identity.member, address, incarnation: Some(identity.incarnation) }
}

async fn greet(from: &Process, to: &PeerAddress) -> Result<(), String> {
    let request = Request::Position(from.position(), nowhere());
    let answer = from.peers().call(to, Purpose::Client, &request, Duration::from_secs(20)).await;
    answer.map(drop).map_err(|error| error.to_string())
}

fn nowhere() -> StaticMember {
    StaticMember { id: MemberId(3), peer: String::new(), api: String::new() }
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

struct World {
    directory: TempDir,
    one: Process,
}

impl World {
    /// Member 1 runs; member 3 has run, and a copy of its directory was made after it had stopped.
    async fn with_copy() -> Self {
        let directory = TempDir::new().unwrap();
        let one = Process::start(1, SECRET, &directory.path().join("one"));
        one.local.identity.adopt(ClusterId(5)).await.unwrap();
        let three = Process::start(3, SECRET, &directory.path().join("three"));
        let to = serve(&one, None).await;
        greet(&three, &to).await.unwrap();
        three.end().await;
        copy(&directory.path().join("three"), &directory.path().join("copy"));
        Self { directory, one }
    }

    fn three(&self) -> Process {
        Process::start(3, SECRET, &self.directory.path().join("three"))
    }

    fn copy(&self) -> Process {
        Process::start(3, SECRET, &self.directory.path().join("copy"))
    }
}

#[tokio::test]
async fn a_copy_from_before_a_later_start_is_refused_whichever_side_calls() {
    for copy_calls in [true, false] {
        let world = World::with_copy().await;
        let three = world.three();
        greet(&three, &serve(&world.one, None).await).await.unwrap();
        three.end().await;
        let copy = world.copy();
        let error = if copy_calls {
            greet(&copy, &serve(&world.one, None).await).await
        } else {
            greet(&world.one, &serve(&copy, None).await).await
        };
        assert!(
            error.unwrap_err().contains("went back in time: member 1 has since worked with a later start")
        );
        let fatal = copy.fatal.wait().await;
        assert!(matches!(&fatal, crate::error::FatalError::DataDir(why) if why.contains("replace 3")));
        // Member 1 still remembers the latest start.
        copy.end().await;
        greet(&world.three(), &serve(&world.one, None).await).await.unwrap();
    }
}

#[tokio::test]
async fn restarts_are_accepted_after_starts_that_no_other_member_saw() {
    let world = World::with_copy().await;
    for _ in 0..3 {
        world.three().end().await;
    }
    let three = world.three();
    greet(&three, &serve(&world.one, None).await).await.unwrap();
    greet(&world.one, &serve(&three, None).await).await.unwrap();
}

#[tokio::test]
async fn a_restarted_member_still_refuses_old_copies() {
    let World { directory, one } = World::with_copy().await;
    let three = Process::start(3, SECRET, &directory.path().join("three"));
    greet(&three, &serve(&one, None).await).await.unwrap();
    one.end().await;
    let one = Process::start(1, SECRET, &directory.path().join("one"));
    let copy = Process::start(3, SECRET, &directory.path().join("copy"));
    assert!(greet(&copy, &serve(&one, None).await).await.is_err());
}

#[tokio::test]
async fn a_copy_without_the_last_vote_is_refused() {
    use openraft::storage::RaftLogStorage;
    use openraft::vote::RaftVote;

    let World { directory, one } = World::with_copy().await;
    let mut three = Process::start(3, SECRET, &directory.path().join("three"));
    let to = serve(&one, None).await;
    greet(&three, &to).await.unwrap();
    // The copy was made while the member ran, so it has this start.
    std::fs::copy(directory.path().join("three/starts"), directory.path().join("copy/starts")).unwrap();
    let leader = openraft::impls::leader_id_adv::LeaderId { term: 4.into(), node_id: 1 };
    three
        .store
        .log_store
        .save_vote(&openraft::alias::VoteOf::<TypeConfig>::from_leader_id(leader, true))
        .await
        .unwrap();
    one.local.starts.note(&three.local.identity.peer_identity(), three.position());
    three.end().await;
    let copy = Process::start(3, SECRET, &directory.path().join("copy"));
    let error = greet(&copy, &to).await.unwrap_err();
    assert!(error.contains("votes or entries of it that are missing here"), "{error}");
}

#[tokio::test]
async fn of_two_processes_with_one_identity_the_one_at_the_members_address_stays() {
    let world = World::with_copy().await;
    let three = world.three();
    greet(&three, &serve(&world.one, None).await).await.unwrap();
    // A copy of the running member, before anything was written.
    copy(&world.directory.path().join("three"), &world.directory.path().join("clone"));
    let clone = Process::start(3, SECRET, &world.directory.path().join("clone"));
    let original = Some(serve(&three, None).await);
    let error = greet(&clone, &serve(&world.one, original.clone()).await).await.unwrap_err();
    assert!(error.contains("another process runs as member 3"), "{error}");
    clone.fatal.wait().await;
    greet(&three, &serve(&world.one, original).await).await.unwrap();
    clone.end().await;

    // Without the original, the clone is accepted, and connections of the original are closed.
    let clone = Process::start(3, SECRET, &world.directory.path().join("clone"));
    let to = serve(&world.one, None).await;
    let peers = three.peers();
    let position = Request::Position(three.position(), nowhere());
    peers.call(&to, Purpose::Client, &position, Duration::from_secs(20)).await.unwrap();
    greet(&clone, &to).await.unwrap();
    let again = peers.call(&to, Purpose::Client, &position, Duration::from_secs(20)).await;
    assert!(again.is_err(), "the original does not have the clone's start");
    three.fatal.wait().await;
}
