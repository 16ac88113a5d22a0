//! Starts members in this process, with their API on a free port, and sends requests to them.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use kenger_api::token::{Role, Token, TokenHash};
use kenger_api::{Api, ApiConfig};
use kenger_cluster::config::{Compaction, Founding, LeaseTimes, StaticMember, Timing};
use kenger_cluster::env::WallClock;
use kenger_cluster::state::{Actor, Command, Schema};
use kenger_cluster::{Env, Member, MemberConfig, StoreKind};
use kenger_testkit::Poller;
use kenger_types::MemberId;
use reqwest::{Method, RequestBuilder};
use serde_json::Value;
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// Limit for waiting for an event. A test fails after it.
pub(crate) const SOON: Duration = Duration::from_secs(20);
/// The largest requests, and those behind a full queue, compute for longer than `SOON` on a busy machine.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);

/// The token with the role `admin`.
pub(crate) const ADMIN: &str = "admin-token";

/// Members see connections from this loopback address as coming from 192.0.2.7.
pub(crate) const REMOTE: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 7));
/// Members see connections from this loopback address as coming from the address that they listen on.
pub(crate) const SAME_MACHINE: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 9));
/// Members have a small send buffer for connections from this loopback address.
pub(crate) const NARROW: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 77));
const MEMBER_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 9));

struct WithRemoteClient(TcpListener);

impl kenger_api::Listener for WithRemoteClient {
    type Stream = TcpStream;

    async fn accept(&mut self) -> std::io::Result<(TcpStream, SocketAddr)> {
        let (stream, mut address) = kenger_api::Listener::accept(&mut self.0).await?;
        if address.ip() == REMOTE {
            address.set_ip([192, 0, 2, 7].into());
        } else if address.ip() == SAME_MACHINE {
            address.set_ip(MEMBER_IP);
        } else if address.ip() == NARROW {
            socket2::SockRef::from(&stream).set_send_buffer_size(16 << 10)?;
        }
        Ok((stream, address))
    }

    fn is_local(&self) -> bool {
        self.0.is_local()
    }

    fn local_ip(&self, _: &TcpStream) -> Option<IpAddr> {
        Some(MEMBER_IP)
    }
}

/// Returns a token whose text is its name.
pub(crate) fn token(text: &str, role: Role, namespaces: &[&str]) -> Arc<Token> {
    Arc::new(Token {
        name: text.to_owned(),
        role,
        namespaces: namespaces.iter().map(|ns| ns.parse().unwrap()).collect::<BTreeSet<_>>(),
        allows_config: false,
        allows_keys: false,
        hash: TokenHash::of(text.as_bytes()),
    })
}

pub(crate) struct Options {
    pub(crate) tokens: Vec<Arc<Token>>,
    pub(crate) auto_create_namespace: bool,
    pub(crate) metrics_without_token: bool,
    pub(crate) invite_members: bool,
    pub(crate) lease: LeaseTimes,
    pub(crate) leader_wait: Duration,
    /// The shortest one. The longest is twice as long.
    pub(crate) election_timeout: Duration,
    pub(crate) feed_ring_revisions: usize,
    pub(crate) connections_max: usize,
}

impl Options {
    /// Returns options with which a member soon notices that it has no quorum, and soon fails its requests.
    pub(crate) fn for_lost_quorum() -> Self {
        Self {
            leader_wait: Duration::from_millis(500),
            election_timeout: Timing::default().election_timeout_min,
            ..Self::default()
        }
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            tokens: vec![token(ADMIN, Role::Admin, &[])],
            auto_create_namespace: true,
            metrics_without_token: false,
            invite_members: false,
            lease: LeaseTimes::default(),
            // A stall of the machine neither deposes the leader nor fails a request. No test waits for these
            // timers: the first election begins immediately, and a leader that stops transfers leadership.
            leader_wait: SOON / 2,
            election_timeout: Duration::from_secs(4),
            feed_ring_revisions: 1_000,
            connections_max: ApiConfig::default().connections_max,
        }
    }
}

/// A member's wall clock, which a test can set apart from the system's.
#[derive(Default)]
pub(crate) struct Clock {
    offset_ms: AtomicI64,
}

impl Clock {
    pub(crate) fn set_offset_ms(&self, ms: i64) {
        self.offset_ms.store(ms, Ordering::SeqCst);
    }
}

impl WallClock for Clock {
    fn unix_ms(&self) -> u64 {
        Env::system().unix_ms().saturating_add_signed(self.offset_ms.load(Ordering::SeqCst))
    }
}

/// A running member with its API.
pub(crate) struct Server {
    pub(crate) member: Member,
    pub(crate) clock: Arc<Clock>,
    pub(crate) address: SocketAddr,
    pub(crate) peer_address: SocketAddr,
    pub(crate) stop: CancellationToken,
    serving: Option<JoinHandle<()>>,
    client: reqwest::Client,
    _data_dir: TempDir,
}

/// Starts this many members of one cluster and waits until each has a leader and has caught up.
pub(crate) async fn cluster(members: usize, options: Options) -> Vec<Server> {
    let servers = launch(members, members, options).await;
    for server in &servers {
        until("every member is ready", || async { server.get("/readyz").await.status == 200 }).await;
    }
    servers
}

/// Starts one of three members, so that the cluster never starts.
pub(crate) async fn member_without_cluster(options: Options) -> Server {
    launch(3, 1, options).await.remove(0)
}

/// Starts the first `started` of the members of a cluster.
pub(crate) async fn launch(members: usize, started: usize, options: Options) -> Vec<Server> {
    let mut sockets = Vec::new();
    for _ in 0..members {
        let peer = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let api = TcpListener::bind("127.0.0.1:0").await.unwrap();
        sockets.push((peer, api));
    }
    let list: Vec<StaticMember> = (1..)
        .zip(&sockets)
        .map(|(id, (peer, api))| StaticMember {
            id: MemberId(id),
            peer: peer.local_addr().unwrap().to_string(),
            api: api.local_addr().unwrap().to_string(),
        })
        .collect();
    let starting = list.clone().into_iter().zip(sockets).take(started).map(|(own, (peer, api))| {
        let data_dir = TempDir::new().unwrap();
        let config = MemberConfig {
            id: own.id,
            members: list.clone(),
            joins: false,
            founding: Founding::Immediately,
            bound_api: None,
            data_dir: data_dir.path().to_owned(),
            store: StoreKind::Sled,
            peer_secret: kenger_cluster::PeerSecret::new(&[b'5'; 64]),
            previous_peer_secret: None,
            timing: Timing {
                leader_wait: options.leader_wait,
                election_timeout_min: options.election_timeout,
                election_timeout_max: 2 * options.election_timeout,
                ..Timing::default()
            },
            compaction: Compaction::default(),
            lease: options.lease,
            feed_ring_revisions: options.feed_ring_revisions,
        };
        let api_config = ApiConfig {
            tokens: options.tokens.clone(),
            auto_create_namespace: options.auto_create_namespace,
            metrics_without_token: options.metrics_without_token,
            invite_members: options.invite_members,
            connections_max: options.connections_max,
            ..ApiConfig::default()
        };
        Server::start(config, api_config, peer, api, data_dir)
    });
    let servers = futures_util::future::join_all(starting.map(tokio::spawn)).await;
    servers.into_iter().map(Result::unwrap).collect()
}

/// Starts a cluster of one.
pub(crate) async fn one(options: Options) -> Server {
    cluster(1, options).await.remove(0)
}

/// Starts a cluster of one with the newest schema.
pub(crate) async fn upgraded(options: Options) -> Server {
    let server = one(options).await;
    // As a leader does once all members run this release.
    server.member.propose(Command::Upgrade { schema: Schema::NEWEST }, Actor::Leader).await.unwrap();
    server
}

pub(crate) async fn until<F: Future<Output = bool>>(what: &str, mut condition: impl FnMut() -> F) {
    Poller::new(SOON).every_ms(20).until(what, async || condition().await).await;
}

/// A response of a member.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) headers: reqwest::header::HeaderMap,
    pub(crate) text: String,
    /// Null if the body is not JSON.
    pub(crate) json: Value,
}

impl Answer {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().unwrap())
    }

    pub(crate) fn data(&self) -> &Value {
        assert_eq!((self.status, &self.json["code"]), (200, &Value::from(0)), "{}", self.text);
        &self.json["data"]
    }

    /// Returns the error's code, after a check of the whole envelope.
    pub(crate) fn error(&self) -> &str {
        assert_eq!(self.json["code"], self.status, "{}", self.text);
        assert_eq!(self.json["data"], Value::Null);
        assert!(self.json.as_object().unwrap().contains_key("data"), "{}", self.text);
        assert!(!self.json["message"].as_str().unwrap().is_empty());
        self.json["error"].as_str().unwrap()
    }

    pub(crate) fn field(&self) -> &str {
        assert_eq!((self.status, self.error()), (400, "invalid_argument"), "{}", self.text);
        self.json["field"].as_str().unwrap_or_else(|| panic!("no field: {}", self.text))
    }
}

impl Server {
    async fn start(
        config: MemberConfig,
        api: ApiConfig,
        peer: TcpListener,
        listener: TcpListener,
        data_dir: TempDir,
    ) -> Self {
        let (address, peer_address) = (listener.local_addr().unwrap(), peer.local_addr().unwrap());
        let clock = Arc::new(Clock::default());
        let env = Env::system().with_wall_clock(clock.clone());
        let member = Member::start(config, env, Box::new(peer)).await.unwrap();
        let stop = CancellationToken::new();
        let serving = tokio::spawn(kenger_api::serve(
            WithRemoteClient(listener),
            Api::new(member.clone(), api, stop.clone()),
        ));
        let client = reqwest::Client::builder()
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy()
            .build()
            .unwrap();
        Self {
            member,
            clock,
            address,
            peer_address,
            stop,
            serving: Some(serving),
            client,
            _data_dir: data_dir,
        }
    }

    /// Starts a request without a token.
    pub(crate) fn bare(&self, method: Method, path: &str) -> RequestBuilder {
        self.client.request(method, format!("http://{}{path}", self.address))
    }

    /// Starts a request with the token [`ADMIN`].
    pub(crate) fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.bare(method, path).bearer_auth(ADMIN)
    }

    pub(crate) async fn get(&self, path: &str) -> Answer {
        answer(self.request(Method::GET, path)).await
    }

    pub(crate) async fn post(&self, path: &str, body: Value) -> Answer {
        answer(self.request(Method::POST, path).json(&body)).await
    }

    /// Sends a long poll, and returns when it waits for a change.
    pub(crate) async fn waiting_poll(&self, request: RequestBuilder) -> JoinHandle<Answer> {
        let before = self.member.stats().feed.subscribers;
        let waiting = tokio::spawn(answer(request));
        until("the poll waits", || async { self.member.stats().feed.subscribers > before }).await;
        waiting
    }

    /// Stops the API, then the member, as `kenger serve` does.
    pub(crate) async fn stop(mut self) {
        self.stop.cancel();
        let serving = self.serving.take().unwrap();
        tokio::time::timeout(SOON, serving).await.expect("the API should end").unwrap();
        tokio::time::timeout(SOON, self.member.shutdown()).await.expect("the member should end");
    }
}

pub(crate) async fn answer(request: RequestBuilder) -> Answer {
    let response = request.timeout(RESPONSE_TIMEOUT).send().await.unwrap();
    let (status, headers) = (response.status().as_u16(), response.headers().clone());
    let text = response.text().await.unwrap();
    let json = serde_json::from_str(&text).unwrap_or(Value::Null);
    Answer { status, headers, text, json }
}

pub(crate) mod events {
    //! Reads server-sent events.

    use std::collections::VecDeque;

    use reqwest::{RequestBuilder, Response};
    use serde_json::Value;

    use super::SOON;

    #[derive(Debug, Clone, PartialEq)]
    pub(crate) struct Event {
        pub(crate) name: String,
        pub(crate) id: Option<u64>,
        pub(crate) data: Value,
    }

    pub(crate) struct Events {
        response: Response,
        buffer: Vec<u8>,
        ready: VecDeque<Event>,
    }

    impl Events {
        pub(crate) async fn open(request: RequestBuilder) -> Self {
            let response = request.send().await.unwrap();
            assert_eq!(response.status(), 200);
            assert_eq!(response.headers()["content-type"], "text/event-stream");
            Self { response, buffer: Vec::new(), ready: VecDeque::new() }
        }

        /// Returns the next event; `None` at the end of the stream.
        pub(crate) async fn next(&mut self) -> Option<Event> {
            tokio::time::timeout(SOON, self.read()).await.expect("an event or the end should arrive")
        }

        /// Waits for the end of the stream, and returns its last event.
        pub(crate) async fn last(mut self) -> Option<Event> {
            let mut last = None;
            let reading = async {
                while let Some(event) = self.read().await {
                    last = Some(event);
                }
            };
            tokio::time::timeout(SOON, reading).await.expect("the stream should end");
            last
        }

        /// Returns the next event, which must have this name.
        pub(crate) async fn expect(&mut self, name: &str) -> Event {
            let event = self.next().await.unwrap_or_else(|| panic!("the stream ended without {name}"));
            assert_eq!(event.name, name, "{event:?}");
            event
        }

        /// Reads the beginning of a new stream: a snapshot and its bookmark. Returns the snapshot.
        pub(crate) async fn snapshot(&mut self) -> Event {
            let snapshot = self.expect("snapshot").await;
            let bookmark = self.expect("bookmark").await;
            assert_eq!((bookmark.id, &bookmark.data["revision"]), (snapshot.id, &snapshot.data["revision"]));
            assert_eq!(bookmark.data["cluster_id"], snapshot.data["cluster_id"]);
            assert!(bookmark.data["member_id"].is_u64(), "{bookmark:?}");
            snapshot
        }

        async fn read(&mut self) -> Option<Event> {
            loop {
                if let Some(event) = self.ready.pop_front() {
                    return Some(event);
                }
                let chunk = self.response.chunk().await.unwrap()?;
                self.buffer.extend_from_slice(&chunk);
                while let Some(end) = self.buffer.windows(2).position(|two| two == b"\n\n") {
                    let event: Vec<u8> = self.buffer.drain(..end + 2).collect();
                    self.ready.push_back(parse(std::str::from_utf8(&event).unwrap()));
                }
            }
        }
    }

    fn parse(text: &str) -> Event {
        let mut event = Event { name: String::new(), id: None, data: Value::Null };
        for line in text.trim_end().lines() {
            match line.split_once(": ").unwrap() {
                ("event", name) => event.name = name.to_owned(),
                ("id", id) => event.id = Some(id.parse().unwrap()),
                ("data", data) => event.data = serde_json::from_str(data).unwrap(),
                ("retry", _) => {}
                other => panic!("{other:?}"),
            }
        }
        event
    }
}
