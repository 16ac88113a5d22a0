//! Lets a follower miss 1 MB, which it must then receive at 1 Mbit/s.

use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::condition::{ActiveCondition, Condition, NARROW_BYTES_PER_SECOND};
use super::interface::{Injected, Nemesis};
use super::large_write::large_write;
use super::members::{self, MemberChoice};
use crate::actors::{Recorder, Setup, Testbed};
use crate::harness::{Api, Settings};
use crate::history::{CatchUpRecord, Micros, Record, Timers};

const WRITES: usize = 10;
const WRITE_BYTES: usize = 100_000;
const LINK_TIME: Micros = (WRITES * WRITE_BYTES) as u64 * 1_000_000 / NARROW_BYTES_PER_SECOND;
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct LaggingFollower {
    /// There is one fault in a run. Each one makes the state larger.
    has_written: bool,
    active: Option<(ActiveCondition, DropGuard)>,
}

impl LaggingFollower {
    pub(super) fn boxed() -> Box<dyn Nemesis> {
        Box::<Self>::default()
    }
}

impl Nemesis for LaggingFollower {
    /// Keeps as much of the log as in production. Otherwise the follower may need several snapshots, whose size is unknown.
    fn prepare<'a>(&'a mut self, setup: &'a mut Setup) -> LocalBoxFuture<'a, Result<(), String>> {
        setup.settings.snapshot_keep_entries = Settings::default().snapshot_keep_entries;
        Box::pin(async { Ok(()) })
    }

    /// Longer than the checker `tolerance` allows for catching up.
    fn duration(&self, _timers: &Timers) -> RangeInclusive<Duration> {
        Duration::from_secs(22)..=Duration::from_secs(23)
    }

    fn faults_min(&self, _seconds: u64) -> u64 {
        1
    }

    fn has_steps(&self) -> bool {
        true
    }

    fn is_exclusive(&self) -> bool {
        !self.has_written || self.active.is_some()
    }

    fn begin<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Result<Injected, String>> {
        Box::pin(async {
            if self.has_written {
                return Err("a follower has lagged already".to_owned());
            }
            let leader = testbed.cluster.api(members::check_all_work(testbed).await?);
            let ids = MemberChoice::Follower.choose(testbed).await?;
            self.has_written = true;

            members::kill(testbed, &ids);
            let narrow = Condition::NarrowLinks.begin(testbed, &ids);
            let mut injected = narrow.observe(testbed).await;
            let mut missed = None;
            for _ in 0..WRITES {
                missed = missed.max(large_write(&leader, WRITE_BYTES, &mut testbed.rng).await);
            }
            members::start(testbed, &ids);

            let stop = CancellationToken::new();
            if let Some(revision) = missed {
                tokio::spawn(measure(
                    testbed.cluster.api(ids[0]),
                    revision,
                    testbed.recorder.clone(),
                    stop.clone(),
                ));
            }
            self.active = Some((narrow, stop.drop_guard()));
            injected.evidence = injected
                .evidence
                .zip(missed)
                .map(|(links, revision)| format!("{links}; it missed revision {revision}"));
            Ok(injected)
        })
    }

    fn end<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Option<String>> {
        Box::pin(async { self.active.take()?.0.end(testbed) })
    }
}

/// Notes how long a member takes to apply `revision`, at most until `stop` is cancelled.
async fn measure(api: Api, revision: u64, recorder: Recorder, stop: CancellationToken) {
    let from = recorder.now();
    let catching_up = async {
        while api.status().await.is_none_or(|status| status.revision.0 < revision) {
            sleep(POLL_INTERVAL).await;
        }
    };
    stop.run_until_cancelled(catching_up).await;

    let until = recorder.now();
    recorder.note(Record::CatchUp(CatchUpRecord { member: api.member, from, until, link_time: LINK_TIME }));
}
