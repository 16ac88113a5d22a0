//! Makes every fsync slow, like a throttled cloud volume, and kills the leader.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;

use crate::actors::{Setup, Testbed};
use crate::harness::{FsyncDelay, MemberId};
use crate::history::Timers;
use crate::nemesis::interface::{Injected, Nemesis};
use crate::nemesis::members::{self, MemberChoice, format_ids};

/// The delays of successive faults.
const DELAYS: [Duration; 2] = [Duration::from_secs(1), Duration::from_millis(250)];

#[derive(Default)]
pub(crate) struct SlowFsync {
    faults: usize,
    killed: Vec<MemberId>,
}

impl SlowFsync {
    pub(crate) fn boxed() -> Box<dyn Nemesis> {
        Box::<Self>::default()
    }
}

impl Nemesis for SlowFsync {
    fn prepare<'a>(&'a mut self, setup: &'a mut Setup) -> LocalBoxFuture<'a, Result<(), String>> {
        Box::pin(async { prepare_fsync_delay(setup) })
    }

    /// Longer than the checker `tolerance` allows for the election.
    fn duration(&self, _timers: &Timers) -> RangeInclusive<Duration> {
        Duration::from_secs(11)..=Duration::from_secs(12)
    }

    fn impaired(&self, testbed: &Testbed, _fault: &Injected) -> Vec<MemberId> {
        testbed.ids()
    }

    fn begin<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Result<Injected, String>> {
        Box::pin(async {
            self.killed = MemberChoice::Leader.choose(testbed).await?;
            let delay = DELAYS[self.faults % DELAYS.len()];
            self.faults += 1;

            fsync_delay(testbed).set(delay);
            let measured = fsync_delay(testbed).measure(self.killed[0]).await;
            let gone = members::kill(testbed, &self.killed).filter(|_| measured >= delay);

            Ok(Injected {
                members: self.killed.clone(),
                evidence: gone.map(|gone| format!("an fsync took {measured:.0?}; {gone}")),
                detail: format!("{delay:?} per fsync, leader {} killed", format_ids(&self.killed)),
            })
        })
    }

    fn end<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Option<String>> {
        Box::pin(async {
            fsync_delay(testbed).set(Duration::ZERO);
            members::start(testbed, &std::mem::take(&mut self.killed))
        })
    }
}

/// Builds the library that delays syncs, unless another nemesis of the run has done so.
pub(crate) fn prepare_fsync_delay(setup: &mut Setup) -> Result<(), String> {
    if setup.settings.fsync_delay.is_none() {
        setup.settings.fsync_delay = Some(Arc::new(FsyncDelay::new(&setup.directory)?));
    }
    Ok(())
}

pub(crate) fn fsync_delay(testbed: &Testbed) -> &FsyncDelay {
    testbed.cluster.settings().fsync_delay.as_ref().expect("`prepare` built the library")
}
