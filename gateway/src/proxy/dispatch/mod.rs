//! Decides where a request goes: to the nodes of a namespace, or back to the client with a local response.

use std::rc::Rc;
use std::time::Duration;

use super::message::{LocalResponse, Request};
use crate::routing::SharedTable;

/// A listener, as one worker sees it.
#[derive(Debug)]
pub(crate) struct Listener {
    /// The position in the configuration, and of the listener's counters.
    pub(crate) index: usize,
    pub(crate) port: u16,
    destination: Rc<Destination>,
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
    pub(crate) fn new(index: usize, port: u16, table: SharedTable, buffer: bool) -> Self {
        let timeout = ResponseTimeout::Inherit;
        let destination = Destination { table, buffer, compress: false, body_max: None, timeout };
        Self { index, port, destination: Rc::new(destination) }
    }

    /// Returns the destination of a listener without routes.
    pub(crate) fn destination(&self) -> Option<&Rc<Destination>> {
        Some(&self.destination)
    }
}

/// Returns the destination of a new request.
pub(crate) fn dispatch(listener: &Listener, _: &mut Request) -> Result<Rc<Destination>, LocalResponse> {
    Ok(Rc::clone(&listener.destination))
}

/// Looks the destination up again, after buffering and before retries (invariant 25).
pub(crate) fn refresh(
    _: &Listener,
    _: &Request,
    current: &Rc<Destination>,
) -> Result<Rc<Destination>, LocalResponse> {
    Ok(Rc::clone(current))
}
