//! Starts the adapters of a member, together with its API.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use axum::response::Response;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, OptionFuture};
use kenger_api::Api;
use kenger_api::adapter::{HttpAdapter, Registry, Request, Result};
use kenger_types::{ApiError, ErrorCode, Invalid, parse};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::consul::Consul;
use crate::nacos::{self, Nacos};
use crate::polled::Polled;
use crate::{balance, checks, dns};

/// The file descriptors that adapters need besides the connections of the API's clients.
pub const OPEN_FILES_MAX: usize = checks::PROBES_MAX + checks::orphans::PROBES_MAX + dns::CONNECTIONS_MAX;

/// A protocol on the API's port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Adapter {
    Consul,
    Envoy,
    Nacos,
    Prometheus,
    Traefik,
}

impl Adapter {
    const ALL: [Self; 5] = [Self::Consul, Self::Envoy, Self::Nacos, Self::Prometheus, Self::Traefik];

    const fn name(self) -> &'static str {
        match self {
            Self::Consul => "consul",
            Self::Envoy => "envoy",
            Self::Nacos => "nacos",
            Self::Prometheus => "prometheus",
            Self::Traefik => "traefik",
        }
    }

    fn handler(self, registry: &Registry, datacenter: Option<String>) -> Arc<dyn HttpAdapter> {
        match self {
            Self::Consul => Arc::new(Consul::new(registry.clone(), datacenter)),
            Self::Envoy => Arc::new(Polled::Envoy),
            Self::Nacos => Arc::new(Nacos::new(registry.clone())),
            Self::Prometheus => Arc::new(Polled::Prometheus),
            Self::Traefik => Arc::new(Polled::Traefik),
        }
    }
}

impl FromStr for Adapter {
    type Err = Invalid;

    fn from_str(text: &str) -> std::result::Result<Self, Invalid> {
        parse::keyword(text, &Self::ALL.map(|adapter| (adapter.name(), adapter)))
    }
}

impl fmt::Display for Adapter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The ports of a member's clients.
#[derive(Debug)]
pub struct Listeners {
    pub api: TcpListener,
    pub nacos_grpc: Option<TcpListener>,
    pub dns: Option<dns::Server>,
}

/// Serves the API and the `enabled` adapters until the member is stopping and all connections are closed.
/// `datacenter` is the only one that Consul's clients may name.
pub fn serve(
    listeners: Listeners,
    api: Api,
    enabled: BTreeSet<Adapter>,
    datacenter: Option<String>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let registry = Registry::new(api.clone());
        let handlers = Adapter::ALL.map(|adapter| {
            let handler = adapter.handler(&registry, datacenter.clone());
            if enabled.contains(&adapter) { handler } else { Arc::new(Disabled { adapter, handler }) }
        });

        let mut background = JoinSet::new();
        if !enabled.is_empty() || listeners.dns.is_some() {
            let registry = registry.clone();
            background.spawn(async move { registry.catch_up().await }.boxed());
        }
        if enabled.contains(&Adapter::Consul) || enabled.contains(&Adapter::Nacos) {
            background.spawn(checks::run(registry.clone()).boxed());
            background.spawn(balance::run(registry.clone()).boxed());
        }
        if enabled.contains(&Adapter::Nacos) {
            background.spawn(checks::orphans::run(registry.clone()).boxed());
        }
        if let Some(server) = listeners.dns {
            background.spawn_on(server.run(registry.clone()), &registry.read_pool().handle());
        }

        let grpc = listeners.nacos_grpc.map(|listener| nacos::serve_grpc(listener, api.clone()));
        tokio::join!(
            kenger_api::serve_with_adapters(listeners.api, api, handlers.into()),
            OptionFuture::from(grpc)
        );
    })
}

/// Tells the clients of an adapter, in their protocol, that it is not enabled.
struct Disabled {
    adapter: Adapter,
    handler: Arc<dyn HttpAdapter>,
}

impl HttpAdapter for Disabled {
    fn path(&self) -> &'static str {
        self.handler.path()
    }

    fn handle(&self, _: Request) -> BoxFuture<'_, Result<Response>> {
        let message = format!("this adapter is off; start the members with `--adapters {}`", self.adapter);
        Box::pin(async { Err(ApiError::new(ErrorCode::NotImplemented, message)) })
    }

    fn render(&self, error: ApiError) -> Response {
        self.handler.render(error)
    }
}
