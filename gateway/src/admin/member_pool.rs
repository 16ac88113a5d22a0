//! Keeps connections to members open between forwarded requests.

use std::collections::VecDeque;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http_body_util::Full;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use kenger_sdk::{Client, Endpoint};
use kenger_types::api::header::{API_TOKEN, PLAINTEXT_CLIENT};
use parking_lot::{Mutex, MutexGuard};
use sha2::{Digest, Sha256};
use tokio::time::{Instant, sleep};

/// Longer than the usual interval of heartbeats, and shorter than the 75 seconds after which a member closes.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Without requests, an expired connection stays open for at most this long.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Where the API, the dashboard and the adapters look for a client's identity.
const IDENTITY_HEADERS: [&str; 6] =
    ["authorization", API_TOKEN, "cookie", "x-consul-token", "accesstoken", PLAINTEXT_CLIENT];
const IDENTITY_PARAMETERS: [&[u8]; 3] = [b"token=", b"accessToken=", b"password="];

/// A hash of a client's address and credentials.
///
/// Callers never share a connection. A member authenticates each request, but it lists a connection in `tls status`
/// under its first caller, and closes it on `tls require` if it has ever carried a remote client's request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Caller([u8; 32]);

impl Caller {
    pub(super) fn new(address: IpAddr, head: &Parts, body: &[u8]) -> Self {
        let headers = IDENTITY_HEADERS.iter().flat_map(|name| head.headers.get_all(*name));
        let query = head.uri.query().unwrap_or_default().as_bytes();
        let parameters = [query, body].into_iter().flat_map(|form| form.split(|byte| *byte == b'&'));
        let parameters =
            parameters.filter(|pair| IDENTITY_PARAMETERS.iter().any(|name| pair.starts_with(name)));

        let mut hash = Sha256::new_with_prefix(address.to_string());
        for credential in headers.map(|value| value.as_bytes()).chain(parameters) {
            hash.update(b"\n");
            hash.update(credential);
        }
        Self(hash.finalize().into())
    }
}

#[derive(Debug)]
pub(super) struct MemberConnection {
    pub(super) sender: SendRequest<Full<Bytes>>,
    member: Endpoint,
    caller: Caller,
    /// Identifies the pins and CAs that have verified the member.
    credentials_generation: u64,
}

#[derive(Debug)]
pub(super) struct MemberPool {
    client: Client,
    /// With the time at which each expires, the earliest first.
    idle: Mutex<VecDeque<(MemberConnection, Instant)>>,
    idle_max: usize,
}

impl MemberPool {
    pub(super) fn start(client: Client, idle_max: usize) -> Arc<Self> {
        let pool = Arc::new(Self { client, idle: Mutex::default(), idle_max });
        tokio::spawn(sweep(Arc::downgrade(&pool)));
        pool
    }

    pub(super) async fn connect(&self, member: &Endpoint, caller: Caller) -> io::Result<MemberConnection> {
        let credentials_generation = self.client.credentials_generation().await;
        let stream = self.client.connect(member).await?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        // Ends when the sender is dropped, or a response is dropped before its end.
        tokio::spawn(connection);
        Ok(MemberConnection { sender, member: member.clone(), caller, credentials_generation })
    }

    /// Returns the caller's most recently used connection to a member.
    pub(super) async fn take(&self, member: &Endpoint, caller: Caller) -> Option<MemberConnection> {
        self.close_unusable().await;
        let mut idle = self.idle();
        let index = idle.iter().rposition(|(open, _)| open.caller == caller && open.member == *member)?;
        idle.remove(index).map(|(connection, _)| connection)
    }

    /// Keeps a connection whose response has been read to its end. At the limit, closes the longest idle one.
    pub(super) fn put(&self, connection: MemberConnection) {
        let mut idle = self.idle();
        idle.push_back((connection, Instant::now() + IDLE_TIMEOUT));
        if idle.len() > self.idle_max {
            idle.pop_front();
        }
    }

    pub(super) fn close_idle(&self, member: &Endpoint) {
        self.idle().retain(|(connection, _)| connection.member != *member);
    }

    async fn close_unusable(&self) {
        let generation = self.client.credentials_generation().await;
        let now = Instant::now();
        self.idle().retain(|(connection, expires_at)| {
            now < *expires_at
                && connection.credentials_generation == generation
                && !connection.sender.is_closed()
        });
    }

    fn idle(&self) -> MutexGuard<'_, VecDeque<(MemberConnection, Instant)>> {
        self.idle.lock()
    }
}

async fn sweep(pool: Weak<MemberPool>) {
    loop {
        sleep(SWEEP_INTERVAL).await;
        let Some(pool) = pool.upgrade() else { return };
        pool.close_unusable().await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn callers_differ_by_address_and_credentials_only() {
        let caller = |last_octet, target, (name, value), body: &str| {
            let (head, ()) = http::Request::get(target).header(name, value).body(()).unwrap().into_parts();
            Caller::new([127, 0, 0, last_octet].into(), &head, body.as_bytes())
        };
        let other = ("accept", "*/*");
        let anonymous = caller(1, "/a", other, "");

        assert_eq!(anonymous, caller(1, "/b?index=7", ("accept", "text/html"), "ip=127.0.0.1"));
        assert_ne!(anonymous, caller(2, "/a", other, ""));
        assert_ne!(anonymous, caller(1, "/a", ("X-Consul-Token", "a"), ""));
        assert_ne!(anonymous, caller(1, "/a?index=7&token=a", other, ""));
        assert_ne!(anonymous, caller(1, "/a", other, "ip=127.0.0.1&accessToken=a"));
    }

    #[tokio::test]
    async fn idle_connections_are_closed_at_the_limit_and_after_the_timeout() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let pool = MemberPool::start(Client::builder().endpoints([&url]).build().unwrap(), 2);
        let mut accepted = Vec::new();
        for _ in 0..3 {
            pool.put(pool.connect(&url.parse().unwrap(), Caller([0; 32])).await.unwrap());
            accepted.push(listener.accept().await.unwrap().0);
        }
        assert_eq!(pool.idle().len(), 2);
        assert_eq!(accepted[0].read(&mut [0]).await.unwrap(), 0);

        tokio::time::pause();
        sleep(IDLE_TIMEOUT / 2).await;
        assert_eq!(pool.idle().len(), 2);
        sleep(IDLE_TIMEOUT).await;
        assert!(pool.idle().is_empty());
        assert_eq!(accepted[2].read(&mut [0]).await.unwrap(), 0);
    }
}
