//! The configuration of one listening address.

use std::net::SocketAddr;

use kenger_types::NamespaceName;

/// A listening address, and what it serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenerConfig {
    /// Port 0 takes any free port.
    pub address: SocketAddr,
    /// The address is `0.0.0.0`, and includes IPv6 if the machine has it. Users write `:PORT`.
    pub dual_stack: bool,
    pub kind: ListenerKind,
    /// Each connection must come from a trusted proxy, and begin with a PROXY header.
    pub proxy_protocol: bool,
}

impl ListenerConfig {
    /// Returns a listener without options.
    pub fn new(address: SocketAddr, kind: ListenerKind) -> Self {
        Self { address, dual_stack: false, kind, proxy_protocol: false }
    }
}

/// The protocol of a listener, and how it finds the namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListenerKind {
    /// HTTP, to one namespace.
    Namespace(NamespaceName),
    /// HTTP, by routes.
    Http,
    /// HTTPS, by routes.
    Https,
    /// TCP, to one namespace.
    Tcp(NamespaceName),
}

impl ListenerKind {
    /// Returns `None` if routes select the namespace.
    pub fn namespace(&self) -> Option<&NamespaceName> {
        match self {
            Self::Namespace(namespace) | Self::Tcp(namespace) => Some(namespace),
            Self::Http | Self::Https => None,
        }
    }

    /// Returns whether routes select the namespace.
    pub fn is_routed(&self) -> bool {
        self.namespace().is_none()
    }

    /// Returns the name of the setting that configures such a listener.
    pub fn setting(&self) -> &'static str {
        match self {
            Self::Namespace(_) => "listen",
            Self::Http => "http",
            Self::Https => "https",
            Self::Tcp(_) => "tcp",
        }
    }
}
