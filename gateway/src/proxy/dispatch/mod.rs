//! Decides where a request goes: to the nodes of a namespace, or back to the client with a local response.
//!
//! The modules form a strict order: a [`Listener`] asks the [`worker_routes`], which apply [`access`] rules, with their
//! [`allow_list`], and the [`rate_limit`], and return a [`destination`].

mod access;
mod allow_list;
mod destination;
mod rate_limit;
mod worker_routes;

use std::rc::Rc;
use std::sync::Arc;

use tokio::time::Instant;

pub(crate) use self::destination::{Destination, Dispatched, ResponseTimeout};
pub(crate) use self::worker_routes::{SharedRoutes, WorkerRoutes};
use super::message::{LocalResponse, Request};
use super::stream::Buffers;
use crate::config::{ListenerConfig, ListenerKind};
use crate::routing::NamedRoute;

/// A listener, as one worker sees it.
pub(crate) struct Listener {
    /// The position in the configuration, and of the listener's counters.
    pub(crate) index: usize,
    pub(crate) port: u16,
    pub(crate) kind: ListenerKind,
    pub(crate) proxy_protocol: bool,
    selector: Selector,
}

/// Selects the destination of each request.
pub(crate) enum Selector {
    Fixed(Rc<Destination>),
    Routes(Rc<WorkerRoutes>),
}

impl Listener {
    pub(crate) fn new(index: usize, port: u16, config: ListenerConfig, selector: Selector) -> Self {
        Self { index, port, kind: config.kind, proxy_protocol: config.proxy_protocol, selector }
    }

    /// Returns the destination of a listener without routes.
    pub(crate) fn destination(&self) -> Option<&Rc<Destination>> {
        match &self.selector {
            Selector::Fixed(destination) => Some(destination),
            Selector::Routes(_) => None,
        }
    }

    /// Returns the destination of a new request. `matched` also learns it if the gateway then responds itself.
    #[inline]
    pub(crate) fn dispatch(
        &self,
        request: &Request,
        now: Instant,
        matched: impl FnOnce(&Rc<Destination>),
    ) -> Result<Dispatched, LocalResponse> {
        match &self.selector {
            Selector::Fixed(destination) => {
                matched(destination);
                Ok(Dispatched::open(destination))
            }
            Selector::Routes(routes) => routes.dispatch(request, self.port, now, matched),
        }
    }

    /// Checks the password of a request. Without this, [`Listener::refresh`] rejects it if its route has passwords.
    pub(crate) async fn authenticate(
        &self,
        request: &mut Request,
        route: &Arc<NamedRoute>,
    ) -> Result<(), LocalResponse> {
        if let Selector::Routes(routes) = &self.selector {
            let hash = routes.passwords().check(request, route).await?;
            request.passwords.push(hash);
        }
        Ok(())
    }

    /// Returns whether the listener serves some path of this host.
    pub(crate) fn serves_host(&self, host: &[u8]) -> bool {
        match &self.selector {
            Selector::Fixed(_) => true,
            Selector::Routes(routes) => routes.has_host(host),
        }
    }

    /// Looks the destination up again, and applies its edits to the request. Must be called after buffering and before
    /// retries (invariant 25). An error leaves the request as it was.
    pub(crate) fn refresh(
        &self,
        request: &mut Request,
        buffers: &Buffers,
    ) -> Result<Rc<Destination>, LocalResponse> {
        match &self.selector {
            Selector::Fixed(destination) => Ok(Rc::clone(destination)),
            Selector::Routes(routes) => routes.refresh(request, self.port, buffers),
        }
    }
}
