//! Puts given members into a bad condition, for the nemeses whose faults have several steps.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;

use super::disk::{fsync_delay, prepare_fsync_delay};
use super::interface::Injected;
use super::members::{self, dead_links, format_ids};
use crate::actors::{Impaired, Setup, Testbed};
use crate::harness::{Cut, Impairment, LinkFault, LinkFaultsId, LinkId, MemberId, Traffic, links_between};

/// 1 Mbit/s.
pub(super) const NARROW_BYTES_PER_SECOND: u64 = 125_000;
/// Far more than a narrow link carries during a probe.
const NARROW_PROBE_PACKETS: u32 = 300;
const SLOW_SYNC: Duration = Duration::from_millis(1_500);
/// A sync that takes this long counts as evidence of a hung disk.
const HUNG_AFTER: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    Killed,
    Frozen,
    /// No packet passes its links.
    Isolated,
    /// New connections from other members are dropped.
    NoIncoming,
    /// New connections to other members are dropped.
    NoOutgoing,
    /// New connections are dropped in both directions.
    NoConnections,
    NoLargePackets,
    NarrowLinks,
    HungDisk,
    /// Slows down the disks of all members, whichever are given.
    SlowDisks,
}

/// A condition that lasts until [`ActiveCondition::end`].
pub(super) struct ActiveCondition {
    condition: Condition,
    pub(super) members: Vec<MemberId>,
    links: Vec<LinkId>,
    link_faults: Option<LinkFaultsId>,
    /// Evidence that killed processes are gone.
    killed: Option<String>,
    _impaired: Impaired,
}

impl Condition {
    /// # Errors
    /// The machine or the network of this run does not support the condition.
    pub(super) fn prepare(self, setup: &mut Setup) -> Result<(), String> {
        match (self, self.link_fault()) {
            (Self::HungDisk | Self::SlowDisks, _) => prepare_fsync_delay(setup),
            (_, Some(LinkFault::Drops(_))) if !setup.network.can_filter() => {
                Err("only network namespaces can filter packets; use `--backend netns`".to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Takes effect immediately. Members to be killed or frozen must run.
    pub(super) fn begin(self, testbed: &mut Testbed, ids: &[MemberId]) -> ActiveCondition {
        let impaired = testbed.recorder.impair(ids);
        testbed.sick.extend(ids);

        let mut killed = None;
        match self {
            Self::Killed => killed = members::kill(testbed, ids),
            Self::Frozen => ids.iter().for_each(|id| testbed.cluster.pause(*id)),
            Self::HungDisk => ids.iter().for_each(|id| fsync_delay(testbed).hang(*id)),
            Self::SlowDisks => fsync_delay(testbed).set(SLOW_SYNC),
            _ => {}
        }

        let links = self.links(ids, &testbed.ids());
        let inject = |fault| testbed.network.inject(links.iter().map(|link| (*link, fault)).collect());
        let link_faults = self.link_fault().map(inject);
        ActiveCondition {
            condition: self,
            members: ids.to_vec(),
            links,
            link_faults,
            killed,
            _impaired: impaired,
        }
    }

    fn link_fault(self) -> Option<LinkFault> {
        Some(match self {
            Self::Killed | Self::Frozen | Self::HungDisk | Self::SlowDisks => return None,
            Self::Isolated => LinkFault::Cut(Cut::Silent),
            Self::NoIncoming | Self::NoOutgoing | Self::NoConnections => {
                LinkFault::Drops(Traffic::NewConnections)
            }
            Self::NoLargePackets => LinkFault::Drops(Traffic::LargePackets),
            Self::NarrowLinks => LinkFault::Impaired(Impairment {
                bytes_per_second: Some(NARROW_BYTES_PER_SECOND),
                ..Impairment::default()
            }),
        })
    }

    fn links(self, ids: &[MemberId], all: &[MemberId]) -> Vec<LinkId> {
        let links = match self {
            Self::NoIncoming => links_between(all, ids),
            Self::NoOutgoing => links_between(ids, all),
            _ => &links_between(all, ids) | &links_between(ids, all),
        };
        links.into_iter().collect()
    }
}

impl ActiveCondition {
    /// Observes whether the condition has taken effect, and describes it as a fault.
    pub(super) async fn observe(&self, testbed: &Testbed) -> Injected {
        let detail = format!("{:?}: {}", self.condition, format_ids(&self.members));
        Injected { members: self.members.clone(), evidence: self.evidence(testbed).await, detail }
    }

    async fn evidence(&self, testbed: &Testbed) -> Option<String> {
        match self.condition {
            Condition::Killed => self.killed.clone(),
            Condition::Frozen => {
                members::wait_for_process_states(testbed, &self.members, |state| state == 'T').await
            }
            Condition::HungDisk => {
                let syncs =
                    self.members.iter().map(|id| timeout(HUNG_AFTER, fsync_delay(testbed).measure(*id)));
                let all_hang = join_all(syncs).await.iter().all(Result::is_err);
                all_hang.then(|| format!("an fsync did not return within {HUNG_AFTER:?}"))
            }
            Condition::SlowDisks => {
                let measured = fsync_delay(testbed).measure(self.members[0]).await;
                (measured >= SLOW_SYNC).then(|| format!("an fsync took {measured:.0?}"))
            }
            _ => self.link_evidence(testbed).await,
        }
    }

    async fn link_evidence(&self, testbed: &Testbed) -> Option<String> {
        let network = &*testbed.network;
        let count = self.links.len();
        match self.condition.link_fault()? {
            LinkFault::Cut(_) => {
                let are_cut = dead_links(network, &self.links).await.len() == count;
                are_cut.then(|| format!("no packet arrives over the {count} links"))
            }
            LinkFault::Drops(traffic) => {
                let passed = join_all(self.links.iter().map(|link| network.passes(*link, traffic))).await;
                (!passed.contains(&true)).then(|| format!("{traffic:?} pass none of the {count} links"))
            }
            LinkFault::Impaired(_) => {
                // One link only, because the probe congests it.
                let (from, to) = *self.links.first()?;
                let arrived = network.probe(from, to, NARROW_PROBE_PACKETS).await.arrived;
                (arrived < NARROW_PROBE_PACKETS)
                    .then(|| format!("{arrived} of {NARROW_PROBE_PACKETS} packets arrived in time"))
            }
        }
    }

    /// Returns evidence that the condition is over.
    pub(super) fn end(self, testbed: &mut Testbed) -> Option<String> {
        testbed.sick.retain(|id| !self.members.contains(id));
        if let Some(faults) = self.link_faults {
            testbed.network.remove(faults);
        }
        match self.condition {
            Condition::Killed => return members::start(testbed, &self.members),
            Condition::Frozen => self.members.iter().for_each(|id| testbed.cluster.resume(*id)),
            Condition::HungDisk => self.members.iter().for_each(|id| fsync_delay(testbed).release(*id)),
            Condition::SlowDisks => fsync_delay(testbed).set(Duration::ZERO),
            _ => {}
        }
        Some(format!("{:?} was removed", self.condition))
    }
}
