//! The state that all handlers share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::response::Response;
use kenger_cluster::connections::ConnectionLimit;
use kenger_cluster::read_pool::LOOKUP_MAX_ITEMS;
use kenger_cluster::{FeedFilter, Member};
use kenger_types::{ClusterId, ErrorCode, Network};
use tokio::sync::Mutex;
use tokio::sync::watch::{Receiver, Sender};
use tokio_util::sync::CancellationToken;

use crate::access::{Authenticator, RequestLimits};
use crate::error::HttpError;
use crate::failing_nodes::FailingNodes;
use crate::figures::LatestFigures;
use crate::metrics::{Metrics, WebhookMetrics};
use crate::registration::RegistrationLimits;
use crate::renderings::Renderings;
use crate::tls::{CertificateFiles, Tls};
use crate::token::Token;
use crate::wire::response;
use crate::wire::unsent::{UNSENT_MAX_BYTES, Unsent};

/// Default limit of open connections. The limit of open files may lower it.
const CONNECTIONS_MAX: usize = 65_536;

/// Settings of the API. All but `connections_max` can change while it runs.
#[derive(Debug, Clone)]
pub struct ApiConfig {
    pub connections_max: usize,
    /// Without any token, every client has the role `admin`.
    pub tokens: Vec<Arc<Token>>,
    /// Creates the namespace of a new node if it does not exist.
    pub auto_create_namespace: bool,
    /// Serves `/metrics` to clients without a token.
    pub metrics_without_token: bool,
    /// Adds `process_*` to `/metrics`. Off in simulations, because no seed determines them.
    pub process_metrics: bool,
    /// Gives the peer secret to machines that are invited as members.
    pub invite_members: bool,
    pub anonymous: Option<AnonymousAccess>,
    pub registration: RegistrationLimits,
    /// The certificate for clients without a pin.
    pub certificate: Option<CertificateFiles>,
}

/// The rights of adapters' clients that send no credentials.
#[derive(Debug, Clone)]
pub struct AnonymousAccess {
    pub token_name: String,
    pub networks: Vec<Network>,
}

impl Default for ApiConfig {
    /// Without tokens and without limits for registrations.
    fn default() -> Self {
        Self {
            connections_max: CONNECTIONS_MAX,
            tokens: Vec::new(),
            auto_create_namespace: true,
            metrics_without_token: false,
            process_metrics: false,
            invite_members: false,
            anonymous: None,
            registration: RegistrationLimits::default(),
            certificate: None,
        }
    }
}

/// The API of one member. Clones share their state.
#[derive(Clone, derive_more::Deref)]
pub struct Api(Arc<Shared>);

/// The parts of an [`Api`].
pub struct Shared {
    member: Member,
    config: Sender<Arc<ApiConfig>>,
    /// For all ports of clients together, because they share the limit of open files.
    pub(crate) connections: ConnectionLimit,
    pub(crate) limits: RequestLimits,
    pub(crate) metrics: Metrics,
    pub(crate) tls: Arc<Tls>,
    pub(crate) stopping: CancellationToken,
    pub(crate) authenticator: Arc<Authenticator>,
    pub(crate) latest_figures: LatestFigures,
    pub(crate) renderings: Renderings,
    pub(crate) unsent: Arc<Unsent>,
    pub(crate) failing_nodes: FailingNodes,
    /// Held from the review of a change of routes until it is applied. So a burst waits here and not in the leader's queue, and
    /// during an upgrade, two changes at this member cannot open a path together.
    pub(crate) route_turn: Mutex<()>,
    /// Before, the state may be empty or far behind. Only tracked for adapters.
    has_been_ready: AtomicBool,
}

impl Api {
    /// Creates the API of `member`. When `stopping` is cancelled, the member reports that it is not ready, and event
    /// streams end.
    pub fn new(member: Member, config: ApiConfig, stopping: CancellationToken) -> Self {
        let connections = ConnectionLimit::new("the API", config.connections_max);
        let limits = RequestLimits::new(config.connections_max);
        let tls = Tls::new(&member);
        let metrics = Metrics::new(member.clone(), limits.watch_streams(), &tls.metrics);
        let authenticator = Arc::new(Authenticator::new(member.clone(), config.tokens.clone()));
        let config = Sender::new(Arc::new(config));
        let latest_figures = LatestFigures::default();
        Self(Arc::new(Shared {
            member,
            config,
            connections,
            limits,
            metrics,
            tls,
            stopping,
            authenticator,
            latest_figures,
            renderings: Renderings::default(),
            unsent: Unsent::new(UNSENT_MAX_BYTES),
            failing_nodes: FailingNodes::default(),
            route_turn: Mutex::default(),
            has_been_ready: AtomicBool::new(false),
        }))
    }

    /// Replaces the settings. Event streams end if their token is not among the new ones.
    pub fn reconfigure(&self, config: ApiConfig) {
        self.0.authenticator.reconfigure(config.tokens.clone());
        self.0.config.send_replace(Arc::new(config));
    }

    /// Returns the webhook counters that `/metrics` exposes.
    pub fn webhook_metrics(&self) -> WebhookMetrics {
        self.0.metrics.webhook.clone()
    }

    /// Returns the member that this API serves.
    pub fn member(&self) -> &Member {
        &self.0.member
    }

    pub(crate) fn config(&self) -> Arc<ApiConfig> {
        Arc::clone(&self.0.config.borrow())
    }

    /// Notifies after each [`reconfigure`](Self::reconfigure).
    pub(crate) fn reconfigurations(&self) -> Receiver<Arc<ApiConfig>> {
        self.0.config.subscribe()
    }

    pub(crate) fn has_been_ready(&self) -> bool {
        self.0.has_been_ready.load(Ordering::Relaxed)
    }

    pub(crate) fn set_has_been_ready(&self) {
        self.0.has_been_ready.store(true, Ordering::Relaxed);
    }

    /// Prepares a read. Unless it may be `stale`, waits until this member has applied every write that was
    /// acknowledged before. Fails if the member belongs to no cluster yet: an empty list would be wrong.
    pub(crate) async fn prepare_read(&self, stale: bool) -> Result<(), HttpError> {
        if !stale {
            self.member().read_barrier().await?;
        }
        self.cluster_id().map(|_| ())
    }

    /// Continues in the read pool unless the namespaces are small. Must directly precede the work on their nodes.
    pub(crate) async fn admit_lookup(&self, filter: &FeedFilter) {
        let items = {
            let state = self.member().state();
            let namespaces = || filter.namespaces_in(&state).take(LOOKUP_MAX_ITEMS + 1);
            let live: u64 = namespaces().map(|namespace| 1 + state.counts(namespace.id).0).sum();
            let expired = namespaces().flat_map(|namespace| state.expired_nodes_of(namespace.id));
            live as usize + expired.take(LOOKUP_MAX_ITEMS).count()
        };
        self.member().read_pool().admit_lookup(items).await;
    }

    /// Adds to the response of a stale read how long ago this member heard from a leader.
    pub(crate) fn mark_stale(&self, stale: bool, response: Response) -> Response {
        if stale { response::with_leader_lag(response, self.member().leadership().lag) } else { response }
    }

    pub(crate) fn cluster_id(&self) -> Result<ClusterId, HttpError> {
        self.member().cluster_id().ok_or_else(|| {
            let waits = self.member().waits_for_operator();
            let reason = waits.unwrap_or_else(|| "this member belongs to no cluster yet".to_owned());
            HttpError::new(ErrorCode::NotReady, reason)
        })
    }
}
