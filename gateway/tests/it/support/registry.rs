//! A fake registry: one leader that sends its feed over SSE. A test can also make it send events that a real
//! member would never send.

mod certificates;
mod resources;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use kenger_testkit::with;
use kenger_types::certificate::CertificateKey;
use kenger_types::cluster::MemberAddress;
use kenger_types::feed::{BookmarkEvent, Change, ChangeEvent, EventName, NodeCause, SnapshotEvent};
use kenger_types::gateway::{GatewayReport, WithDiagnostics};
use kenger_types::resource::{Resource, ResourceKey};
use kenger_types::{ClusterId, FeedDigest, MemberId, Namespace, NamespaceId, Node, Revision, Timestamp};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::own_address;

pub(crate) const CLUSTER: ClusterId = ClusterId(7);

/// The state that all streams share.
struct State {
    cluster_id: ClusterId,
    revision: Revision,
    namespaces: Vec<Namespace>,
    nodes: Vec<Node>,
    silent: Vec<Node>,
    resources: BTreeMap<ResourceKey, Resource>,
    keys: Vec<CertificateKey>,
    denies_keys: bool,
    /// Otherwise, each node has registered a moment ago.
    hears_rivals: bool,
    /// The raw text of each event after the first snapshot, with its revision.
    log: Vec<(Revision, String)>,
    /// If set, `/watch` redirects to this address.
    leader: Option<SocketAddr>,
    watches: u64,
    last_event_ids: Vec<Option<String>>,
    reports: Vec<WithDiagnostics<GatewayReport>>,
}

/// Ends when it is dropped.
pub(crate) struct Registry {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
    /// Wakes the streams. Its value counts the calls of [`Registry::disconnect`], which end all earlier
    /// streams.
    wake: watch::Sender<u64>,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for Registry {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Registry {
    /// Starts a registry with the namespace `demo` and these nodes.
    pub(crate) async fn start(nodes: Vec<Node>) -> Self {
        Self::at(own_address(), nodes).await
    }

    /// The same at this address.
    pub(crate) async fn at(address: SocketAddr, nodes: Vec<Node>) -> Self {
        let listener = TcpListener::bind(address).await.unwrap();
        let address = listener.local_addr().unwrap();
        let state = Arc::new(Mutex::new(State {
            cluster_id: CLUSTER,
            revision: Revision(10),
            namespaces: vec![namespace("demo")],
            nodes,
            silent: Vec::new(),
            resources: BTreeMap::new(),
            keys: Vec::new(),
            denies_keys: false,
            hears_rivals: false,
            log: Vec::new(),
            leader: None,
            watches: 0,
            last_event_ids: Vec::new(),
            reports: Vec::new(),
        }));
        let wake = watch::Sender::new(0);
        let (shared, waker) = (Arc::clone(&state), wake.clone());
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let (state, waker) = (Arc::clone(&shared), waker.clone());
                connections.spawn(async move {
                    let _ = serve(stream, address, &state, &waker).await;
                });
            }
        });
        Self { address, state, wake, task }
    }

    /// Returns once the port is closed. After a drop, it stays open until a worker gets to the task.
    pub(crate) async fn kill(mut self) {
        self.task.abort();
        let _ = (&mut self.task).await;
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn revision(&self) -> Revision {
        self.state.lock().unwrap().revision
    }

    /// Returns the number of requests for the feed.
    pub(crate) fn watches(&self) -> u64 {
        self.state.lock().unwrap().watches
    }

    /// Asks for a report of the gateway, and returns the first report with all changes up to now.
    pub(crate) async fn report(&self) -> GatewayReport {
        self.report_with_diagnostics().await.inner
    }

    pub(crate) async fn report_with_diagnostics(&self) -> WithDiagnostics<GatewayReport> {
        let mut wake = self.wake.subscribe();
        let (revision, already) = {
            let mut state = self.state.lock().unwrap();
            let revision = state.revision;
            let mut bookmark = bookmark(&state, self.address);
            bookmark["wants_report"] = true.into();
            state.log.push((revision, encode(EventName::Bookmark, revision, &bookmark)));
            (revision, state.reports.len())
        };
        self.wake.send_modify(|_| ());
        loop {
            let found = {
                let state = self.state.lock().unwrap();
                state.reports.iter().skip(already).find(|report| report.revision >= revision).cloned()
            };
            match found {
                Some(report) => return report,
                None => wake.changed().await.unwrap(),
            }
        }
    }

    /// Waits for the last report of a gateway that stops.
    pub(crate) async fn last_report(&self) -> GatewayReport {
        let mut wake = self.wake.subscribe();
        loop {
            let last = self.state.lock().unwrap().reports.last().cloned();
            match last.filter(|report| report.stopped) {
                Some(report) => return report.inner,
                None => wake.changed().await.unwrap(),
            }
        }
    }

    /// Returns the `Last-Event-ID` of each request for the feed.
    pub(crate) fn last_event_ids(&self) -> Vec<Option<String>> {
        self.state.lock().unwrap().last_event_ids.clone()
    }

    /// Registers or updates a node.
    pub(crate) fn put(&self, node: Node) {
        self.change(|state| {
            state.nodes.retain(|other| (&other.host, other.port) != (&node.host, node.port));
            state.nodes.push(node.clone());
            vec![Change::NodePut { cause: NodeCause::Updated, node }]
        });
    }

    /// Replaces the namespace `demo`. Only this event has the options of its rollout; later snapshots do not.
    pub(crate) fn put_namespace(&self, namespace: Namespace, options: &Value) {
        let mut state = self.state.lock().unwrap();
        let revision = state.revision.next();
        state.revision = revision;
        state.namespaces[0] = namespace.clone();

        let mut event = json!(ChangeEvent::new(revision, vec![Change::NamespacePut { namespace }]));
        event["namespace_extensions"]["demo"]["rollout_options"] = options.clone();
        state.log.push((revision, encode(EventName::Change, revision, &event)));
        drop(state);
        self.wake.send_modify(|_| ());
    }

    /// Creates another namespace. Set `Node::ns` to register a node in it.
    pub(crate) fn add_namespace(&self, name: &str) {
        self.change(|state| {
            let namespace = with!(namespace(name), id = NamespaceId(state.revision.0));
            state.namespaces.push(namespace.clone());
            vec![Change::NamespacePut { namespace }]
        });
    }

    /// Registers a node, and loses the event.
    pub(crate) fn put_silently(&self, node: Node) {
        let mut state = self.state.lock().unwrap();
        state.nodes.push(node);
        state.revision = state.revision.next();
    }

    /// From now on, other services register the addresses of all nodes, and the nodes themselves are not heard.
    pub(crate) fn hear_rivals(&self) {
        self.state.lock().unwrap().hears_rivals = true;
    }

    /// Deregisters a node.
    pub(crate) fn delete(&self, node: &Node) {
        self.remove(node, NodeCause::Deregistered);
    }

    /// Deletes a node because its heartbeats have stopped. Snapshots then contain it as a silent node.
    pub(crate) fn expire(&self, node: &Node) {
        self.state.lock().unwrap().silent.push(node.clone());
        self.remove(node, NodeCause::Expired);
    }

    fn remove(&self, node: &Node, cause: NodeCause) {
        self.change(|state| {
            state.nodes.retain(|other| other.id != node.id);
            let (id, ns, host, port) = (node.id, node.ns.clone(), node.host.clone(), node.port);
            vec![Change::NodeDeleted { cause, id, ns, host, port }]
        });
    }

    /// Sends raw text on all streams.
    pub(crate) fn send_raw(&self, text: impl Into<String>) {
        let mut state = self.state.lock().unwrap();
        let revision = state.revision;
        state.log.push((revision, text.into()));
        drop(state);
        self.wake.send_modify(|_| ());
    }

    /// Ends all streams.
    pub(crate) fn disconnect(&self) {
        self.wake.send_modify(|cuts| *cuts += 1);
    }

    /// Changes into another, empty cluster, and ends all streams.
    pub(crate) fn become_other_cluster(&self) {
        let mut state = self.state.lock().unwrap();
        (state.cluster_id, state.revision) = (ClusterId(99), Revision(1_000));
        (state.nodes, state.log) = (Vec::new(), Vec::new());
        drop(state);
        self.disconnect();
    }

    /// Changes back into the own cluster, and ends all streams.
    pub(crate) fn become_own_cluster(&self, nodes: Vec<Node>, revision: Revision) {
        let mut state = self.state.lock().unwrap();
        (state.cluster_id, state.revision, state.nodes) = (CLUSTER, revision, nodes);
        drop(state);
        self.disconnect();
    }

    /// Redirects all further requests for the feed to this member.
    pub(crate) fn redirect_to(&self, leader: SocketAddr) {
        self.state.lock().unwrap().leader = Some(leader);
        self.disconnect();
    }

    /// Returns the text of a snapshot event.
    pub(crate) fn snapshot_at(&self, cluster_id: ClusterId, revision: Revision, nodes: Vec<Node>) -> String {
        let namespaces = self.state.lock().unwrap().namespaces.clone();
        encode(EventName::Snapshot, revision, &SnapshotEvent::new(cluster_id, revision, namespaces, nodes))
    }

    /// Returns the text of a change event.
    pub(crate) fn change_at(revision: Revision, changes: Vec<Change>) -> String {
        encode(EventName::Change, revision, &ChangeEvent::new(revision, changes))
    }

    fn change(&self, change: impl FnOnce(&mut State) -> Vec<Change>) {
        let mut state = self.state.lock().unwrap();
        let changes = change(&mut state);
        state.revision = Revision(state.revision.0 + 1);
        let revision = state.revision;
        state.log.push((revision, encode(EventName::Change, revision, &ChangeEvent::new(revision, changes))));
        drop(state);
        self.wake.send_modify(|_| ());
    }
}

pub(crate) fn namespace(name: &str) -> Namespace {
    Namespace::new(NamespaceId(1), name.parse().unwrap(), Timestamp::from_unix_ms(0), Revision(1))
}

fn encode<T: serde::Serialize>(name: EventName, revision: Revision, body: &T) -> String {
    let data = serde_json::to_string(body).unwrap();
    format!("event: {}\nid: {revision}\ndata: {data}\n\n", name.as_str())
}

/// Serves one request: for the feed, for keys, or a report.
async fn serve(
    stream: TcpStream,
    own: SocketAddr,
    state: &Mutex<State>,
    waker: &watch::Sender<u64>,
) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut last_event_id = None;
    let mut is_for_webhook = false;
    let mut is_for_heard = false;
    let (mut is_post, mut is_for_keys, mut length) = (false, false, 0);
    loop {
        let mut line = String::new();
        if stream.read_line(&mut line).await? == 0 {
            return Ok(());
        }
        if line.trim().is_empty() {
            break;
        }
        is_for_webhook |= line.contains(kenger_types::api::path::WEBHOOK_SETTINGS);
        is_for_heard |= line.contains(kenger_types::api::path::NODE_HEARD);
        is_post |= line.starts_with("POST");
        is_for_keys |= line.contains(kenger_types::api::path::CERT_KEYS);
        let line = line.to_ascii_lowercase();
        if let Some(id) = line.strip_prefix("last-event-id:") {
            last_event_id = Some(id.trim().to_owned());
        }
        if let Some(bytes) = line.strip_prefix("content-length:") {
            length = bytes.trim().parse().unwrap();
        }
    }
    if is_post || is_for_webhook {
        let mut body = vec![0; length];
        stream.read_exact(&mut body).await?;
        let (status, answer) = if is_for_keys {
            state.lock().unwrap().key_response(&body)
        } else if is_for_heard {
            let state = state.lock().unwrap();
            let age = if state.hears_rivals { "claimed_ms_ago" } else { "registered_ms_ago" };
            let heard = |node: &Node| json!({"id": node.id, age: 0, "static": false});
            (
                200,
                json!({"code": 0, "message": "ok", "data": Value::from_iter(state.nodes.iter().map(heard))}),
            )
        } else if is_for_webhook {
            (200, json!({"code": 0, "message": "ok", "data": null}))
        } else {
            state.lock().unwrap().reports.push(serde_json::from_slice(&body).unwrap());
            waker.send_modify(|_| ());
            (200, json!({"code": 0, "message": "ok", "data": null}))
        };
        let head = format!("HTTP/1.1 {status} -\r\nContent-Type: application/json\r\nConnection: close");
        let answer = format!("{head}\r\nContent-Length: {}\r\n\r\n{answer}", answer.to_string().len());
        return stream.write_all(answer.as_bytes()).await;
    }
    let mut wake = waker.subscribe();
    let cuts = *wake.borrow_and_update();
    let (beginning, mut told) = {
        let mut state = state.lock().unwrap();
        state.watches += 1;
        state.last_event_ids.push(last_event_id.clone());
        if let Some(leader) = state.leader {
            let answer = format!(
                "HTTP/1.1 307 Temporary Redirect\r\nLocation: http://{leader}/api/upstream/watch?from=leader\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
            );
            (answer, None)
        } else {
            let (text, told) = beginning(&state, own, last_event_id.as_deref());
            (text, Some(told))
        }
    };
    stream.write_all(beginning.as_bytes()).await?;
    while let Some(from) = told {
        let (news, length) = {
            let state = state.lock().unwrap();
            let news: String = state.log.iter().skip(from).map(|(_, text)| text.as_str()).collect();
            (news, state.log.len())
        };
        told = Some(length.max(from));
        stream.write_all(news.as_bytes()).await?;
        if wake.changed().await.is_err() || *wake.borrow() != cuts {
            return Ok(());
        }
    }
    Ok(())
}

fn bookmark(state: &State, own: SocketAddr) -> Value {
    let mut event = json!(with!(
        BookmarkEvent::new(
            state.cluster_id,
            state.revision,
            MemberId(1),
            Some(MemberAddress { id: MemberId(1), api: own.to_string() })
        ),
        digest = Some(digest(state))
    ));
    let resources = state.resources.iter().map(|(key, it)| FeedDigest::of_resource(key, it.mod_revision));
    event["resource_digest"] = json!(resources.fold(FeedDigest::default(), FeedDigest::plus));
    event
}

/// Returns the digest of everything that a gateway must have.
fn digest(state: &State) -> FeedDigest {
    let namespaces = state.namespaces.iter().map(|it| FeedDigest::of_namespace(it.id, it.mod_revision));
    let nodes = state.nodes.iter().map(|it| FeedDigest::of_node(it.id, it.mod_revision));
    namespaces.chain(nodes).fold(FeedDigest::default(), FeedDigest::plus)
}

/// Returns the head of the response with the first events, and the position in the log from which the stream
/// continues. If the feed cannot be resumed, the first event is a snapshot.
fn beginning(state: &State, own: SocketAddr, last_event_id: Option<&str>) -> (String, usize) {
    let bookmark = bookmark(state, own);
    let mut text =
        "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nConnection: close\r\n\r\n".to_owned();
    let bookmark = encode(EventName::Bookmark, state.revision, &bookmark);
    let known =
        last_event_id.and_then(|id| id.parse().ok()).map(Revision).filter(|known| *known <= state.revision);
    let oldest = state.log.first().map_or(state.revision.0, |(revision, _)| revision.0 - 1);
    match known {
        Some(known) if known.0 >= oldest => {
            let told = state.log.iter().take_while(|(revision, _)| *revision <= known).count();
            (text + &bookmark, told)
        }
        _ => {
            let mut snapshot = SnapshotEvent::new(
                state.cluster_id,
                state.revision,
                state.namespaces.clone(),
                state.nodes.clone(),
            );
            snapshot.silent.clone_from(&state.silent);
            let mut snapshot = json!(snapshot);
            snapshot["resources"] = json!(state.resources.values().collect::<Vec<_>>());
            text += &encode(EventName::Snapshot, state.revision, &snapshot);
            (text + &bookmark, state.log.len())
        }
    }
}
