//! Requests and responses of `/api/tls/`.

use std::fmt;
use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::trust::Pin;
use crate::{MemberId, Timestamp};

pub(crate) mod paths {
    /// `GET`: the certificates of the cluster's CAs as PEM. Needs no token.
    pub const TLS_CA: &str = "/api/tls/ca";
    /// `GET`: a [`TlsStatus`](super::TlsStatus).
    pub const TLS_STATUS: &str = "/api/tls/status";
    /// `POST` a [`TlsChange`](super::TlsChange): rejects plaintext clients.
    pub const TLS_REQUIRE: &str = "/api/tls/require";
    /// `POST`: accepts plaintext clients.
    pub const TLS_ALLOW_PLAINTEXT: &str = "/api/tls/allow-plaintext";
    /// `POST` a [`TlsChange`](super::TlsChange): adds a second CA, and returns its pin.
    pub const TLS_ROTATE: &str = "/api/tls/rotate";
    /// `POST` a [`TlsChange`](super::TlsChange): removes the older CA, and returns its pin.
    pub const TLS_RETIRE: &str = "/api/tls/retire";
    /// `GET`, without a token: the member's peer address, for members that join.
    pub const TLS_JOIN: &str = "/api/tls/join";
}

/// A client is listed while it is connected, and for this long afterwards.
pub const CLIENT_MEMORY_SECONDS: u64 = 300;
/// Maximum number of clients that a member names in one list. One more entry stands for all others.
pub const CLIENTS_LISTED_MAX: usize = 256;

/// The state of TLS in a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TlsStatus {
    /// True if members reject plaintext, except from loopback and for probes.
    pub required: bool,
    /// The pins of the cluster's CAs, newest first. There are two during a rotation.
    pub pins: Vec<Pin>,
    /// All members.
    pub members: Vec<MemberTls>,
    /// What an operator should attend to.
    pub warnings: Vec<String>,
}

/// The state of TLS on one member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MemberTls {
    /// The member's id.
    pub id: MemberId,
    /// False if the member has sent no report. The other fields are then empty.
    pub reported: bool,
    /// True if it serves a certificate from the cluster's CA.
    pub has_ca: bool,
    /// When the operator's certificate expires, if the member serves one.
    pub certificate_expires_at: Option<Timestamp>,
    /// Why the operator's certificate could not be reloaded.
    pub certificate_error: Option<String>,
    /// Recent clients that `require` rejects.
    pub plaintext_clients: Vec<RecentClient>,
    /// During a rotation, recent clients that asked for the older CA by its pin.
    pub old_pin_clients: Vec<RecentClient>,
}

impl MemberTls {
    /// Returns the entry of a member that has sent no report.
    pub fn unreported(id: MemberId) -> Self {
        Self {
            id,
            reported: false,
            has_ca: false,
            certificate_expires_at: None,
            certificate_error: None,
            plaintext_clients: Vec::new(),
            old_pin_clients: Vec::new(),
        }
    }
}

/// The authenticated connections from one address with one token.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RecentClient {
    /// Null for the entry that stands for all clients beyond the limit of the list.
    pub address: Option<IpAddr>,
    /// The name of the token.
    pub token: Option<String>,
    /// The start of the latest `User-Agent`.
    pub user_agent: Option<String>,
    /// Seconds since its last connection ended; null while one is open.
    pub disconnected_seconds: Option<u64>,
}

impl fmt::Display for RecentClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.address, &self.token) {
            (Some(address), Some(token)) => write!(f, "{address} (token {token:?})"),
            (Some(address), None) => write!(f, "{address}"),
            (None, _) => f.write_str("unlisted clients"),
        }
    }
}

/// The request for a change of the mode or of the CAs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct TlsChange {
    /// Makes the change even if it may lock out clients.
    pub force: bool,
}

impl TlsChange {
    /// Returns a request.
    pub fn new(force: bool) -> Self {
        Self { force }
    }
}
