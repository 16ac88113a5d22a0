//! Keeps members in a bad condition for longer than the cluster may take to work around it, or to report it.

use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio::time::sleep;

use super::condition::{ActiveCondition, Condition};
use super::interface::{Injected, Nemesis};
use super::large_write::large_write;
use super::members::{self, MemberChoice, available};
use crate::actors::{Setup, Testbed};
use crate::history::Timers;

/// Longer than the checker `majority` allows for a restart and an outage together.
pub(super) const LONG_FAULT: RangeInclusive<Duration> = Duration::from_secs(14)..=Duration::from_secs(15);
/// After a long fault that stops all writes, the workloads need time to reach their floors.
pub(super) const PAUSE_AFTER_OUTAGE: Duration = Duration::from_secs(8);
const RESTART_AFTER: Duration = Duration::from_secs(1);
/// A write that needs packets of the full size.
const SEVERAL_PACKETS_BYTES: usize = 3_000;
/// A write that occupies a narrow link for two seconds.
const CONGESTING_BYTES: usize = 250_000;

pub(super) struct SickMembers {
    choice: MemberChoice,
    /// The conditions of successive faults.
    conditions: &'static [Condition],
    faults: usize,
    active: Option<ActiveCondition>,
}

impl SickMembers {
    pub(super) fn boxed(choice: MemberChoice, conditions: &'static [Condition]) -> Box<dyn Nemesis> {
        Box::new(Self { choice, conditions, faults: 0, active: None })
    }
}

impl Nemesis for SickMembers {
    fn prepare<'a>(&'a mut self, setup: &'a mut Setup) -> LocalBoxFuture<'a, Result<(), String>> {
        Box::pin(async { self.conditions.iter().try_for_each(|condition| condition.prepare(setup)) })
    }

    fn duration(&self, _timers: &Timers) -> RangeInclusive<Duration> {
        LONG_FAULT
    }

    fn extra_pause(&self) -> Duration {
        if matches!(self.choice, MemberChoice::Majority | MemberChoice::All) {
            PAUSE_AFTER_OUTAGE
        } else {
            Duration::ZERO
        }
    }

    fn faults_min(&self, _seconds: u64) -> u64 {
        1
    }

    fn has_steps(&self) -> bool {
        true
    }

    /// Other faults would hide whether leadership is stable while all members are equally slow.
    fn is_exclusive(&self) -> bool {
        self.choice == MemberChoice::All
    }

    fn begin<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Result<Injected, String>> {
        Box::pin(async {
            members::check_none_is_sick(testbed)?;
            let leader = members::leader(testbed).await.ok_or("there is no leader")?;
            let ids = self.choice.choose(testbed).await?;
            let condition = self.conditions[self.faults % self.conditions.len()];
            let may_restart = self.faults.is_multiple_of(2) && ids.len() == 1;
            self.faults += 1;

            let mut injected = self.active.insert(condition.begin(testbed, &ids)).observe(testbed).await;
            let write_bytes = match condition {
                Condition::NoLargePackets => Some(SEVERAL_PACKETS_BYTES),
                Condition::NarrowLinks => Some(CONGESTING_BYTES),
                _ => None,
            };
            if let Some(bytes) = write_bytes {
                let revision = large_write(&testbed.cluster.api(leader), bytes, &mut testbed.rng).await;
                let outcome = if revision.is_some() { "acknowledged" } else { "not acknowledged" };
                injected.detail += &format!("; a write of {bytes} bytes was {outcome}");
            } else if may_restart {
                // The follower loses its connections, and the cluster may need the sick member meanwhile.
                sleep(RESTART_AFTER).await;
                let followers: Vec<_> = available(testbed).into_iter().filter(|id| *id != leader).collect();
                for id in testbed.choose(&followers, 1) {
                    testbed.kill(id);
                    testbed.start(id);
                    injected.detail += &format!("; then member {id} restarted");
                }
            }
            Ok(injected)
        })
    }

    fn end<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Option<String>> {
        Box::pin(async { self.active.take()?.end(testbed) })
    }
}
