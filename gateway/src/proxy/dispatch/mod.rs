//! Decides where a request goes: to the nodes of a namespace, or back to the client with a local response.

use std::rc::Rc;
use std::time::Duration;

use super::error::ProxyError;
use super::message::{LocalResponse, Request};
use crate::config::{ListenerConfig, ListenerKind};
use crate::routing::{NoNodeReason, SharedTable};

/// A listener, as one worker sees it.
#[derive(Debug)]
pub(crate) struct Listener {
    /// The position in the configuration, and of the listener's counters.
    pub(crate) index: usize,
    pub(crate) port: u16,
    pub(crate) kind: ListenerKind,
    pub(crate) proxy_protocol: bool,
    destination: Option<Rc<Destination>>,
}

/// The nodes for a request, and the options of its route.
#[derive(Debug)]
pub(crate) struct Destination {
    pub(crate) table: SharedTable,
    pub(crate) buffer: bool,
    pub(crate) compress: bool,
    pub(crate) body_max: Option<u64>,
    pub(crate) timeout: ResponseTimeout,
}

/// The longest pause of a request or its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResponseTimeout {
    /// That of the namespace.
    Inherit,
    After(Duration),
    Off,
}

impl Listener {
    pub(crate) fn new(
        index: usize,
        port: u16,
        config: ListenerConfig,
        table: Option<SharedTable>,
        buffer: bool,
    ) -> Self {
        let timeout = ResponseTimeout::Inherit;
        let destination = table
            .map(|table| Rc::new(Destination { table, buffer, compress: false, body_max: None, timeout }));
        Self { index, port, kind: config.kind, proxy_protocol: config.proxy_protocol, destination }
    }

    /// Returns the destination of a listener without routes.
    pub(crate) fn destination(&self) -> Option<&Rc<Destination>> {
        self.destination.as_ref()
    }
}

/// Returns the destination of a new request.
pub(crate) fn dispatch(listener: &Listener, _: &mut Request) -> Result<Rc<Destination>, LocalResponse> {
    listener.destination.clone().ok_or_else(|| ProxyError::NoNode(NoNodeReason::NothingKnown).into())
}

/// Looks the destination up again, after buffering and before retries (invariant 25).
pub(crate) fn refresh(
    _: &Listener,
    _: &Request,
    current: &Rc<Destination>,
) -> Result<Rc<Destination>, LocalResponse> {
    Ok(Rc::clone(current))
}
