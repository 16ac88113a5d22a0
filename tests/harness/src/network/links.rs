//! Faults of the links between members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::member::MemberId;

/// The direction from one member to another. The opposite direction is a link of its own.
pub type LinkId = (MemberId, MemberId);

/// Slows a link down, and loses some of its packets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Impairment {
    pub delay: Duration,
    /// A random delay up to this long is added to `delay`.
    pub jitter: Duration,
    pub bytes_per_second: Option<u64>,
    /// Of 1,000 packets this many are lost. A proxy cannot lose packets of a TCP connection; it breaks the
    /// connection instead, with the same probability for each chunk.
    pub loss_per_mille: u16,
}

impl Impairment {
    /// Removes the delay, for networks that cannot delay packets.
    #[must_use]
    pub fn without_delay(self) -> Self {
        Self { delay: Duration::ZERO, jitter: Duration::ZERO, ..self }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cut {
    /// Packets are dropped. Connections stay open, and continue when the link works again.
    Silent,
    /// Connections are reset. Only a proxy can do that.
    Reset,
}

/// The result of sending test packets over a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeResult {
    pub sent: u32,
    /// The packets that arrived within [`PROBE_LIMIT`].
    pub arrived: u32,
    /// The time until the last of these arrived; zero if none did.
    pub slowest: Duration,
}

impl ProbeResult {
    pub fn any_arrived(&self) -> bool {
        self.arrived > 0
    }
}

/// A test packet that takes longer counts as lost.
pub const PROBE_LIMIT: Duration = Duration::from_millis(400);
pub(super) const PROBE_BYTES: usize = 1_000;

/// Returns the links from each member to each other one.
pub fn all_links(members: &[MemberId]) -> BTreeSet<LinkId> {
    links_between(members, members)
}

/// Returns the links from each member of `from` to each member of `to`.
pub fn links_between(from: &[MemberId], to: &[MemberId]) -> BTreeSet<LinkId> {
    from.iter().flat_map(|from| to.iter().map(|to| (*from, *to))).filter(|(from, to)| from != to).collect()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkFault {
    Cut(Cut),
    Impaired(Impairment),
    /// Only network namespaces can do that.
    Drops(Traffic),
}

/// A kind of packets that a link can drop while all others pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Traffic {
    /// The first packet of a TCP connection, as a new firewall rule drops it. Existing connections keep working.
    NewConnections,
    /// Packets above 1,400 bytes, as a tunnel with a wrong MTU drops them. The sender gets no ICMP error.
    LargePackets,
}

/// The largest IP packet that is not one of [`Traffic::LargePackets`].
pub(super) const SMALL_PACKET_BYTES_MAX: usize = 1_400;

/// Identifies link faults that were injected together, and are removed together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkFaultsId(u32);

/// All link faults in force. Several may affect the same link.
#[derive(Debug, Default)]
pub(super) struct ActiveFaults {
    next: u32,
    faults: BTreeMap<LinkFaultsId, BTreeMap<LinkId, LinkFault>>,
}

impl ActiveFaults {
    pub(super) fn add(&mut self, faults: BTreeMap<LinkId, LinkFault>) -> LinkFaultsId {
        let id = LinkFaultsId(self.next);
        self.next += 1;
        self.faults.insert(id, faults);
        id
    }

    pub(super) fn remove(&mut self, id: LinkFaultsId) {
        self.faults.remove(&id);
    }

    /// Returns the links that are cut. A reset takes precedence over a silent cut.
    pub(super) fn cuts(&self) -> BTreeMap<LinkId, Cut> {
        let mut cuts = BTreeMap::new();
        for (link, fault) in self.faults.values().flatten() {
            if let LinkFault::Cut(cut) = fault {
                let known = cuts.entry(*link).or_insert(*cut);
                *known = (*known).max(*cut);
            }
        }
        cuts
    }

    pub(super) fn dropped_traffic(&self) -> impl Iterator<Item = (LinkId, Traffic)> {
        self.faults.values().flatten().filter_map(|(link, fault)| match fault {
            LinkFault::Drops(traffic) => Some((*link, *traffic)),
            _ => None,
        })
    }

    /// Returns the impaired links. Where two faults overlap, the worse value of each field counts.
    pub(super) fn impairments(&self) -> BTreeMap<LinkId, Impairment> {
        let mut impairments: BTreeMap<LinkId, Impairment> = BTreeMap::new();
        for (link, fault) in self.faults.values().flatten() {
            if let LinkFault::Impaired(impairment) = fault {
                let known = impairments.entry(*link).or_default();
                *known = Impairment {
                    delay: known.delay.max(impairment.delay),
                    jitter: known.jitter.max(impairment.jitter),
                    bytes_per_second: [known.bytes_per_second, impairment.bytes_per_second]
                        .into_iter()
                        .flatten()
                        .min(),
                    loss_per_mille: known.loss_per_mille.max(impairment.loss_per_mille),
                };
            }
        }
        impairments
    }
}
