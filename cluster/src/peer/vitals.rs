//! What members tell each other about their progress. It fits into one small packet, so that it passes a link that drops
//! large ones. Variants and fields are only added at the end.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use kenger_types::MemberId;
use serde::{Deserialize, Serialize};

use super::handshake::OtherSecret;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Vitals {
    pub(crate) uptime: Duration,
    /// How long the member has been waiting for its disk.
    pub(crate) disk_wait: Duration,
    pub(crate) last_sync: Duration,
    /// The members that it has trouble calling.
    pub(crate) links: BTreeMap<MemberId, LinkFault>,
    /// Set while it leads and a majority acknowledges its heartbeats.
    pub(crate) lead: Option<Lead>,
    /// It has recently given up leadership for lack of progress.
    pub(crate) has_yielded: bool,
}

/// A leader's account of its work.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lead {
    pub(crate) commits: bool,
    /// The members whose disks work, and whose links to and from the leader do.
    pub(crate) serves: BTreeSet<MemberId>,
}

/// Why one member cannot call another. Of several faults, the greatest says most about the cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum LinkFault {
    /// Nothing has failed, but nothing has worked lately either.
    Untested,
    /// Only the connections that are already open work.
    NoNewConnections,
    /// The connection was refused or closed, or the host was not found.
    Closed,
    /// An attempt to connect timed out.
    Silent,
    /// Data that was sent over an open connection is not confirmed.
    Stalled,
    /// Another program responds.
    Foreign,
    /// The member has another id, cluster or data directory than expected, or says that of the caller.
    Rejected,
    OtherSecret,
}

impl LinkFault {
    /// Classifies a failed attempt to connect.
    pub(super) fn of(error: &io::Error) -> Self {
        match error.kind() {
            _ if error.get_ref().is_some_and(|inner| inner.is::<OtherSecret>()) => Self::OtherSecret,
            io::ErrorKind::PermissionDenied if error.raw_os_error().is_none() => Self::Rejected,
            io::ErrorKind::InvalidData => Self::Foreign,
            io::ErrorKind::TimedOut => Self::Silent,
            _ => Self::Closed,
        }
    }

    /// Returns true if requests fail now.
    pub(crate) const fn breaks_link(self) -> bool {
        !matches!(self, Self::Untested | Self::NoNewConnections)
    }
}
