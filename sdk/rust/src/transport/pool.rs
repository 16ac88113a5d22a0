//! The connections of a client, and the credentials that they were opened with.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, Uri};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpInfo;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use kenger_types::Invalid;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::connector::{Connection, Connector};
use super::error::SendError;
use super::resolver::Resolver;
use super::tls::Verification;
use crate::credentials::{Credentials, Loaded};

/// Idle connections are closed after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of idle connections that are kept for each endpoint.
const IDLE_MAX: usize = 32;
/// A request rereads the files of the credentials if that was last done this long ago.
const REREAD_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
pub(crate) struct PoolOptions {
    pub(crate) connect_timeout: Duration,
    /// Requires TLS even without a pin or a CA file.
    pub(crate) is_https: bool,
}

/// Credentials and connections are replaced together, so a token never travels over a connection that its pin
/// has not verified.
pub(super) struct Pool {
    pub(super) credentials: Loaded,
    /// The number of pools before this one.
    pub(super) generation: u64,
    resolver: Resolver,
    connector: Connector,
    http: Client<Connector, Full<Bytes>>,
}

impl Pool {
    fn new(credentials: Loaded, options: PoolOptions) -> Result<Self, Invalid> {
        let resolver = Resolver::default();
        let verifications = Verification::all(&credentials, options.is_https)?;
        let connector = Connector::new(resolver.clone(), options.connect_timeout, verifications);
        let http = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(IDLE_MAX)
            .build(connector.clone());
        Ok(Self { credentials, generation: 0, resolver, connector, http })
    }

    pub(super) fn handshakes_max(&self) -> u32 {
        self.connector.handshakes_max()
    }

    pub(super) async fn send(&self, request: Request<Bytes>) -> Result<Response<Incoming>, SendError> {
        let uri = request.uri().clone();
        let response = self.http.request(request.map(Full::new)).await?;
        if let Some((host, info)) = uri.host().zip(response.extensions().get::<HttpInfo>()) {
            self.resolver.prefer(host, info.remote_addr().ip());
        }
        Ok(response)
    }

    /// Opens a connection that belongs to the caller.
    pub(super) async fn connect(&self, uri: &Uri) -> Result<Connection, SendError> {
        let connection = self.connector.connect(uri).await?;
        if let Some((host, address)) = uri.host().zip(connection.tcp().peer_addr().ok()) {
            self.resolver.prefer(host, address.ip());
        }
        Ok(connection)
    }
}

/// The pool for the latest content of the credentials' files.
pub(super) struct ReloadingPool {
    files: Credentials,
    options: PoolOptions,
    state: Mutex<State>,
}

struct State {
    pool: Arc<Pool>,
    /// `None` without files, and while they are being read.
    reread_at: Option<Instant>,
    /// The error of the last read, which is logged once.
    error: Option<Invalid>,
}

impl ReloadingPool {
    pub(super) fn new(credentials: &Credentials, options: PoolOptions) -> Result<Self, Invalid> {
        let pool = Arc::new(Pool::new(credentials.load()?, options)?);
        let files = credentials.without_pipes();
        let reread_at = files.has_files().then(|| Instant::now() + REREAD_INTERVAL);
        Ok(Self { files, options, state: Mutex::new(State { pool, reread_at, error: None }) })
    }

    pub(super) fn current(&self) -> Arc<Pool> {
        Arc::clone(&self.state().pool)
    }

    /// Rereads the files first if that is due. A file system that hangs delays only one request.
    pub(super) async fn refreshed(self: &Arc<Self>) -> Arc<Pool> {
        let is_due = self.state().reread_at.take_if(|at| *at <= Instant::now()).is_some();
        if is_due {
            let this = Arc::clone(self);
            // Fails only if the runtime shuts down.
            let _ = tokio::task::spawn_blocking(move || this.reread()).await;
        }
        self.current()
    }

    fn reread(&self) {
        let mut pool = self.current();
        let mut credentials = pool.credentials.clone();
        let mut error = self.files.read_files(&mut credentials).err();
        if credentials != pool.credentials {
            match Pool::new(credentials, self.options) {
                Ok(next) => pool = Arc::new(Pool { generation: pool.generation + 1, ..next }),
                Err(cause) => error = Some(cause),
            }
        }

        let mut state = self.state();
        if let Some(error) = error.as_ref().filter(|_| error != state.error) {
            tracing::warn!("{error}; the last valid content stays in effect");
        }
        *state = State { pool, reread_at: Some(Instant::now() + REREAD_INTERVAL), error };
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}
