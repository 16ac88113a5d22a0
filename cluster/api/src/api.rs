//! The state that all handlers share.

use std::sync::{Arc, Mutex, PoisonError};

use axum::response::Response;
use kenger_cluster::Member;
use kenger_cluster::state::ConfigRecord;
use kenger_types::config::API_TOKENS;
use kenger_types::{ClusterId, ErrorCode};
use tokio::sync::watch::{Receiver, Sender};
use tokio_util::sync::CancellationToken;

use crate::access::{Caller, RequestLimits, api_tokens};
use crate::error::HttpError;
use crate::figures::LatestFigures;
use crate::metrics::{Metrics, WebhookMetrics};
use crate::registration::RegistrationLimits;
use crate::tls::{CertificateFiles, Tls};
use crate::token::Token;
use crate::wire::response;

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
    pub registration: RegistrationLimits,
    /// The certificate for clients without a pin.
    pub certificate: Option<CertificateFiles>,
}

impl Default for ApiConfig {
    /// Without tokens and without limits for registrations.
    fn default() -> Self {
        Self {
            connections_max: CONNECTIONS_MAX,
            tokens: Vec::new(),
            auto_create_namespace: true,
            metrics_without_token: false,
            registration: RegistrationLimits::default(),
            certificate: None,
        }
    }
}

/// The API of one member. Clones share their state.
#[derive(Clone)]
pub struct Api(Arc<Shared>);

struct Shared {
    member: Member,
    config: Sender<Arc<ApiConfig>>,
    limits: RequestLimits,
    metrics: Metrics,
    tls: Arc<Tls>,
    stopping: CancellationToken,
    tokens: Mutex<AcceptedTokens>,
    latest_figures: LatestFigures,
}

/// The accepted tokens, with the settings and the configuration entry that they were read from.
struct AcceptedTokens {
    config: Arc<ApiConfig>,
    entry: Option<Arc<ConfigRecord>>,
    tokens: Arc<[Arc<Token>]>,
}

impl Api {
    /// Creates the API of `member`. When `stopping` is cancelled, the member reports that it is not ready, and event
    /// streams end.
    pub fn new(member: Member, config: ApiConfig, stopping: CancellationToken) -> Self {
        let limits = RequestLimits::new(config.connections_max);
        let tls = Tls::new(&member);
        let metrics = Metrics::new(member.clone(), limits.watch_streams(), &tls.metrics);
        let config = Arc::new(config);
        let tokens = api_tokens::accepted(&config.tokens, None);
        let tokens = Mutex::new(AcceptedTokens { config: Arc::clone(&config), entry: None, tokens });
        let config = Sender::new(config);
        let latest_figures = LatestFigures::default();
        Self(Arc::new(Shared { member, config, limits, metrics, tls, stopping, tokens, latest_figures }))
    }

    /// Replaces the settings. Event streams end if their token is not among the new ones.
    pub fn reconfigure(&self, config: ApiConfig) {
        self.0.config.send_replace(Arc::new(config));
    }

    /// Returns the webhook counters that `/metrics` exposes.
    pub fn webhook_metrics(&self) -> WebhookMetrics {
        self.0.metrics.webhook.clone()
    }

    pub(crate) fn member(&self) -> &Member {
        &self.0.member
    }

    pub(crate) fn config(&self) -> Arc<ApiConfig> {
        Arc::clone(&self.0.config.borrow())
    }

    pub(crate) fn token_changes(&self) -> TokenChanges {
        let mut settings = self.0.config.subscribe();
        // The tokens may have changed since the caller was authenticated.
        settings.mark_changed();
        TokenChanges { settings, config: self.member().config_changes() }
    }

    /// Returns all tokens that this member accepts; none if every client is allowed everything.
    pub(crate) fn tokens(&self) -> Arc<[Arc<Token>]> {
        let (config, state) = (self.config(), self.member().state());
        let entry = state.config_entry(API_TOKENS);
        let mut known = self.0.tokens.lock().unwrap_or_else(PoisonError::into_inner);
        if !Arc::ptr_eq(&known.config, &config) || known.entry.as_ref() != entry {
            let tokens = api_tokens::accepted(&config.tokens, entry.map(|entry| &**entry));
            *known = AcceptedTokens { config, entry: entry.cloned(), tokens };
        }
        Arc::clone(&known.tokens)
    }

    pub(crate) fn tls(&self) -> &Tls {
        &self.0.tls
    }

    /// Notifies after each [`reconfigure`](Self::reconfigure).
    pub(crate) fn reconfigurations(&self) -> Receiver<Arc<ApiConfig>> {
        self.0.config.subscribe()
    }

    pub(crate) fn limits(&self) -> &RequestLimits {
        &self.0.limits
    }

    pub(crate) fn metrics(&self) -> &Metrics {
        &self.0.metrics
    }

    /// Returns the figures that the web page shows.
    pub(crate) fn latest_figures(&self) -> &LatestFigures {
        &self.0.latest_figures
    }

    pub(crate) fn stopping(&self) -> &CancellationToken {
        &self.0.stopping
    }

    /// Prepares a read. Unless it may be `stale`, waits until this member has applied every write that was
    /// acknowledged before. Fails if the member belongs to no cluster yet: an empty list would be wrong.
    pub(crate) async fn prepare_read(&self, stale: bool) -> Result<(), HttpError> {
        if !stale {
            self.member().read_barrier().await?;
        }
        self.cluster_id().map(|_| ())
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

/// Notifies when the accepted tokens may have changed.
pub(crate) struct TokenChanges {
    settings: Receiver<Arc<ApiConfig>>,
    config: Receiver<()>,
}

impl TokenChanges {
    /// Waits until the caller's token is not accepted any more. Cancel-safe.
    pub(crate) async fn removed(&mut self, api: &Api, caller: &Caller) {
        loop {
            let changed = tokio::select! {
                changed = self.settings.changed() => changed,
                changed = self.config.changed() => changed,
            };
            match changed {
                Ok(()) if caller.is_among(&api.tokens()) => {}
                Ok(()) => return,
                // The member has ended. The stream ends, too.
                Err(_) => std::future::pending().await,
            }
        }
    }
}
